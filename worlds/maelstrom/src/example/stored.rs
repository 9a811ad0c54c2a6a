//! Nodes without state: everything is in the service `lin-kv`, which compares and sets one key at a time.

use tribunal_maelstrom::{Body, ErrorCode, Map, Value, from_value, json};

use super::{Node, not_supported};

/// Largest number of attempts to change a value that other nodes change too.
const ATTEMPTS: usize = 20;

/// Returns the value of a key; null if there is none.
fn read(node: &mut Node, key: &str) -> Result<Value, Body> {
    match node.call_service("lin-kv", Body::of_type("read").with("key", key)) {
        Ok(answer) => Ok(answer.get("value").cloned().unwrap_or_default()),
        Err(error) if has_code(&error, ErrorCode::KEY_DOES_NOT_EXIST) => Ok(Value::Null),
        Err(error) => Err(error),
    }
}

fn has_code(error: &Body, wanted: ErrorCode) -> bool {
    error.as_error().is_some_and(|(code, _)| code == wanted)
}

/// Changes the value of a key, and returns the result of `change`, which may be called several times. A wrong update
/// writes without checking whether another node has written meanwhile.
fn update<T>(
    node: &mut Node,
    key: &str,
    is_wrong: bool,
    mut change: impl FnMut(&mut Value) -> Result<T, Body>,
) -> Result<T, Body> {
    for _ in 0..ATTEMPTS {
        let before = read(node, key)?;
        let mut after = before.clone();
        let result = change(&mut after)?;
        if after == before {
            return Ok(result);
        }
        let request = match is_wrong {
            true => Body::of_type("write").with("key", key).with("value", after),
            false => Body::of_type("cas")
                .with("key", key)
                .with("from", before)
                .with("to", after)
                .with("create_if_not_exists", true),
        };
        match node.call_service("lin-kv", request) {
            Ok(_) => return Ok(result),
            Err(error) if has_code(&error, ErrorCode::PRECONDITION_FAILED) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Body::error(ErrorCode::TXN_CONFLICT, "others were faster"))
}

/// Passes a request on to a key-value store. The buggy variant uses a store that may return old values.
pub(crate) fn handle_register(node: &mut Node, request: &Body, is_wrong: bool) -> Result<Body, Body> {
    node.call_service(if is_wrong { "seq-kv" } else { "lin-kv" }, request.clone())
}

/// Runs a transaction over lists and registers, all of which are stored as one value.
pub(crate) fn handle_transaction(node: &mut Node, request: &Body, is_wrong: bool) -> Result<Body, Body> {
    let steps = request.get("txn").and_then(Value::as_array).ok_or_else(not_supported)?;
    let done = update(node, "database", is_wrong, |database| {
        let done: Option<Vec<Value>> = steps.iter().map(|step| apply_step(database, step)).collect();
        done.ok_or_else(not_supported)
    })?;
    Ok(Body::default().with("txn", done))
}

/// Applies one step, and returns it with the value that was read.
fn apply_step(database: &mut Value, step: &Value) -> Option<Value> {
    let [function, key, value] = step.as_array()?.as_array()?;
    match function.as_str()? {
        "r" => return Some(json!([function, key, database.get(key.to_string())])),
        "w" => database[key.to_string()] = value.clone(),
        "append" => _ = append_element(&mut database[key.to_string()], value),
        _ => return None,
    }
    Some(step.clone())
}

/// Appends to a list, which may be null, and returns the index of the new element.
fn append_element(list: &mut Value, element: &Value) -> usize {
    let mut elements: Vec<Value> = from_value(list.take()).unwrap_or_default();
    let index = elements.len();
    elements.push(element.clone());
    *list = elements.into();
    index
}

/// Serves logs. Each is a list in which the index of a message is its offset.
pub(crate) fn handle_log(node: &mut Node, request: &Body, is_wrong: bool) -> Result<Body, Body> {
    let offsets = request.get("offsets").and_then(Value::as_object).into_iter().flatten();
    let mut found = Map::new();
    match request.kind() {
        Some("send") => {
            let key = request.get("key").and_then(Value::as_str);
            let (key, message) = key.zip(request.get("msg")).ok_or_else(not_supported)?;
            let offset = update(node, &format!("log {key}"), is_wrong, |log| {
                Ok(append_element(log, message))
            })?;
            Ok(Body::default().with("offset", offset))
        }
        Some("poll") => {
            for (key, from) in offsets {
                let log = read(node, &format!("log {key}"))?;
                let messages = log.as_array().into_iter().flatten().enumerate();
                let messages = messages.skip(from.as_u64().unwrap_or(0) as usize);
                found.insert(key.clone(), messages.map(|pair| json!(pair)).collect());
            }
            Ok(Body::default().with("msgs", found))
        }
        Some("commit_offsets") => {
            for (key, offset) in offsets {
                update(node, &format!("committed {key}"), false, |committed| {
                    *committed = committed.as_i64().max(offset.as_i64()).into();
                    Ok(())
                })?;
            }
            Ok(Body::default())
        }
        Some("list_committed_offsets") => {
            let keys = request.get("keys").and_then(Value::as_array).into_iter().flatten();
            for key in keys.filter_map(Value::as_str) {
                found.insert(key.to_owned(), read(node, &format!("committed {key}"))?);
            }
            found.retain(|_, committed| !committed.is_null());
            Ok(Body::default().with("offsets", found))
        }
        _ => Err(not_supported()),
    }
}
