//! Nodes without state: everything is in the service `lin-kv`, which compares and sets one key at a time.

use tribunal_maelstrom::{Body, ErrorCode, Map, Message, Value, json};

use super::{Node, Program, not_supported};

/// Largest number of attempts to change a value that other nodes change too.
const ATTEMPTS: usize = 20;

/// Returns the value of a key; null if there is none.
fn read(node: &mut Node, key: &str) -> Result<Value, Body> {
    match node.ask("lin-kv", Body::of_type("read").with("key", key)) {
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
        match node.ask("lin-kv", request) {
            Ok(_) => return Ok(result),
            Err(error) if has_code(&error, ErrorCode::PRECONDITION_FAILED) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Body::error(ErrorCode::TXN_CONFLICT, "others were faster"))
}

/// Passes requests on to a key-value store; the wrong variant to a store that may return old values.
pub struct Proxy {
    pub is_wrong: bool,
}

impl Program for Proxy {
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body> {
        let service = if self.is_wrong { "seq-kv" } else { "lin-kv" };
        node.ask(service, request.body.clone())
    }
}

/// Transactions over lists and registers, all of which are stored as one value.
pub struct Transactions {
    pub is_wrong: bool,
}

impl Program for Transactions {
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body> {
        let steps = request
            .body
            .get("txn")
            .and_then(Value::as_array)
            .ok_or_else(not_supported)?;
        let done = update(node, "database", self.is_wrong, |database| {
            if database.is_null() {
                *database = Value::Object(Map::new());
            }
            steps
                .iter()
                .map(|step| apply(database, step).ok_or_else(not_supported))
                .collect()
        });
        let done: Vec<Value> = done?;
        Ok(Body::of_type("txn_ok").with("txn", done))
    }
}

/// Applies one step, and returns it with the value that was read.
fn apply(database: &mut Value, step: &Value) -> Option<Value> {
    let [function, key, value] = step.as_array()?.as_slice() else {
        return None;
    };
    let database = database.as_object_mut()?;
    let name = key.to_string();
    let value = match function.as_str()? {
        "r" => database.get(&name).cloned().unwrap_or_default(),
        "w" => {
            database.insert(name, value.clone());
            value.clone()
        }
        "append" => {
            let list = database.entry(name).or_insert_with(|| json!([]));
            list.as_array_mut()?.push(value.clone());
            value.clone()
        }
        _ => return None,
    };
    Some(json!([function, key, value]))
}

/// Logs, each a list in which the index of a message is its offset.
pub struct Logs {
    pub is_wrong: bool,
}

impl Program for Logs {
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body> {
        let body = &request.body;
        let offsets = body.get("offsets").and_then(Value::as_object).into_iter().flatten();
        let offsets = offsets.filter_map(|(key, offset)| Some((key.clone(), offset.as_i64()?)));
        match body.kind() {
            Some("send") => {
                let key = body.get("key").and_then(Value::as_str).ok_or_else(not_supported)?;
                let message = body.get("msg").ok_or_else(not_supported)?;
                let offset = update(node, &format!("log {key}"), self.is_wrong, |log| {
                    if log.is_null() {
                        *log = json!([]);
                    }
                    let log = log.as_array_mut().ok_or_else(not_supported)?;
                    log.push(message.clone());
                    Ok(log.len() - 1)
                })?;
                Ok(Body::of_type("send_ok").with("offset", offset))
            }
            Some("poll") => {
                let mut found = Map::new();
                for (key, from) in offsets {
                    let log = read(node, &format!("log {key}"))?;
                    let messages = log.as_array().into_iter().flatten().enumerate();
                    let messages = messages.skip(usize::try_from(from).unwrap_or(0));
                    found.insert(
                        key,
                        messages.map(|(offset, message)| json!([offset, message])).collect(),
                    );
                }
                Ok(Body::of_type("poll_ok").with("msgs", found))
            }
            Some("commit_offsets") => {
                for (key, offset) in offsets {
                    update(node, &format!("committed {key}"), false, |committed| {
                        if committed.as_i64().is_none_or(|committed| committed < offset) {
                            *committed = offset.into();
                        }
                        Ok(())
                    })?;
                }
                Ok(Body::of_type("commit_offsets_ok"))
            }
            Some("list_committed_offsets") => {
                let keys = body.get("keys").and_then(Value::as_array).into_iter().flatten();
                let mut found = Map::new();
                for key in keys.filter_map(Value::as_str) {
                    let committed = read(node, &format!("committed {key}"))?;
                    if !committed.is_null() {
                        found.insert(key.to_owned(), committed);
                    }
                }
                Ok(Body::of_type("list_committed_offsets_ok").with("offsets", found))
            }
            _ => Err(not_supported()),
        }
    }
}
