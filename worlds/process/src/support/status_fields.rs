//! Reads the fields of a status, whether a declared request, a client program or a command has returned them.

use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use tribunal_history::NodeId;
use tribunal_history::status::{NodeRole, Status};
use tribunal_maelstrom::excerpt;
use tribunal_secrets::hide_in_data;

/// The names of the fields.
pub(crate) const FIELDS: [&str; 8] = ["role", "leader", "id", "term", "last", "commit", "applied", "digest"];

/// The words that a leader may return in place of a name or a role.
const IS_LEADER: [&str; 6] = ["true", "t", "leader", "leading", "primary", "master"];

/// The usual words of a node that does not lead, and names no other.
const NAMES_NO_NODE: [&str; 8] = ["", "false", "f", "null", "none", "0", "follower", "candidate"];

/// The index of an empty log in stores that count from 0, with and without a sign.
const BEFORE_FIRST: [&str; 2] = ["-1", "18446744073709551615"];

/// A longer digest is replaced by its hash, so that a sample has a bounded size.
const DIGEST_BYTES_MAX: usize = 64;

/// What one node says about the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderAnswer {
    /// It says that it leads, without a name.
    Itself,
    /// It names this node.
    Names(NodeId),
    /// It names no node, for this reason.
    Unknown(String),
}

/// A response that is no status.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FieldError {
    #[error("\"{0}\" is not the name or address of a node; set `node_id`, or give the `status` an `id`")]
    UnknownNode(String),
    #[error("`{0}` is \"{1}\", but must be a whole number")]
    NotANumber(&'static str, String),
    #[error("\"{}\" has none of the fields {}", .0, FIELDS.join(", "))]
    NoFields(String),
}

/// Returns the fields in a JSON object, or in words such as `term=3` and lines such as `term: 3`.
pub(crate) fn fields_in(text: &str) -> Map<String, Value> {
    if let Ok(Value::Object(mut fields)) = serde_json::from_str(text) {
        fields.retain(|name, _| FIELDS.contains(&name.as_str()));
        return fields;
    }
    let joined = text.replace(": ", ":");
    let words = joined.split(|c: char| c.is_whitespace() || c == ',');
    let pairs = words.filter_map(|word| word.split_once(['=', ':']));
    let known = pairs.filter(|(name, _)| FIELDS.contains(name));
    known.map(|(name, value)| (name.to_owned(), value.into())).collect()
}

/// Parses the status of `node`.
pub(crate) fn parse_status(
    text: &str,
    node: NodeId,
    find_node: impl Fn(&str) -> Option<NodeId>,
) -> Result<Status, FieldError> {
    let fields = fields_in(text);
    if fields.is_empty() {
        return Err(FieldError::NoFields(excerpt(text.trim().as_bytes())));
    }
    let text = |name: &str| {
        let value = fields.get(name).filter(|value| !value.is_null())?;
        Some(json_to_text(value)).filter(|text| !text.is_empty())
    };
    let field = |name: &str| text(name).map(without_fraction);
    let is_before_first = |name: &str| field(name).is_some_and(|text| BEFORE_FIRST.contains(&text.as_str()));
    let number = |name: &'static str| match field(name) {
        _ if is_before_first(name) => Ok(Some(0)),
        Some(text) => match text.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(FieldError::NotANumber(name, excerpt(text.as_bytes()))),
        },
        None => Ok(None),
    };

    let mut status = Status::default();
    status.role = field("role").map(|word| parse_role(&word));
    let named = field("leader").unwrap_or_default();
    let id = field("id");
    status.leader = match parse_leader(&named, find_node) {
        _ if id.as_ref() == Some(&named) => Some(node),
        // The store has its own IDs, so only the leader recognizes itself.
        Err(_) if id.is_some() => {
            status.role = status.role.or(Some(NodeRole::Follower));
            None
        }
        Ok(LeaderAnswer::Itself) => Some(node),
        Ok(LeaderAnswer::Names(leader)) => Some(leader),
        Ok(LeaderAnswer::Unknown(_)) => None,
        // The role says enough, and stores have many ways to name no node.
        Err(_) if status.role.is_some() => None,
        Err(error) => return Err(error),
    };
    status.role = status.role.or(status.leader.map(|leader| match leader == node {
        true => NodeRole::Leader,
        false => NodeRole::Follower,
    }));
    status.term = number("term")?;
    status.last = number("last")?;
    status.commit = number("commit")?;
    status.applied = number("applied")?;
    // The data before the first entry is not that at index 0.
    let digest = text("digest").filter(|_| !is_before_first("applied"));
    status.digest = digest.map(|digest| bounded_digest(hide_in_data(&digest).into_owned()));
    Ok(status)
}

/// Writes a whole number as such. Prometheus has only floats, such as `7.0` and `1e+06`.
fn without_fraction(text: String) -> String {
    match text.parse::<f64>() {
        Ok(number) if text.contains(['.', '+']) && number.fract() == 0.0 => format!("{number:.0}"),
        _ => text,
    }
}

/// Parses the output of `leader`, or the field of that name.
pub(crate) fn parse_leader(text: &str, find_node: impl Fn(&str) -> Option<NodeId>) -> Result<LeaderAnswer, FieldError> {
    let word = text.split_whitespace().next().unwrap_or_default();
    let lowercase = word.to_ascii_lowercase();
    if IS_LEADER.contains(&lowercase.as_str()) {
        return Ok(LeaderAnswer::Itself);
    }

    match find_node(word) {
        Some(node) => Ok(LeaderAnswer::Names(node)),
        None if word == "-1" || NAMES_NO_NODE.contains(&lowercase.as_str()) => {
            Ok(LeaderAnswer::Unknown(format!("its answer is {word:?}")))
        }
        None => Err(FieldError::UnknownNode(excerpt(word.as_bytes()))),
    }
}

/// Accepts the names in common libraries, such as `StateLeader` and `PreCandidate`, and those of enums, such as `ROLE_LEADER`.
fn parse_role(word: &str) -> NodeRole {
    let word = word.to_ascii_lowercase();
    let prefix_end = ["state", "role"]
        .iter()
        .filter_map(|name| Some(word.rfind(name)? + name.len()))
        .max();
    let word = word[prefix_end.unwrap_or(0)..].trim_start_matches(['_', '.', ':', '-']);
    if IS_LEADER.contains(&word) {
        NodeRole::Leader
    } else if word.ends_with("candidate") || word == "looking" {
        NodeRole::Candidate
    } else {
        NodeRole::Follower
    }
}

fn bounded_digest(digest: String) -> String {
    if digest.len() <= DIGEST_BYTES_MAX {
        return digest;
    }
    let hash = Sha256::digest(digest);
    hash[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns an item of a node's data as text. A store may write the keys of an object in any order.
pub(crate) fn item_to_text(item: &Value) -> String {
    let mut item = item.clone();
    item.sort_all_objects();
    json_to_text(&item)
}

/// Returns a string as it is, and anything else as JSON.
pub(crate) fn json_to_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn parse(text: &str) -> Result<String, FieldError> {
        let status = parse_status(text, NodeId(1), |name| name.parse().ok())?;
        Ok(serde_json::to_string(&status).expect("JSON").replace('"', ""))
    }

    #[test]
    fn status_is_read_from_json_words_and_lines() {
        for (text, expected) in [
            (
                r#"{"role":"StateLeader","term":"7","uptime":3}"#,
                "{role:leader,term:7}",
            ),
            ("role=RAFT_ROLE_LEADER", "{role:leader}"),
            ("role=ROLE_NOT_LEADER", "{role:follower}"),
            (
                r#"{"leader":"n2","applied":9,"digest":17}"#,
                "{role:follower,leader:n2,applied:9,digest:17}",
            ),
            (r#"{"leader":null,"last":-1,"digest":""}"#, "{last:0}"),
            ("applied=-1.0 digest=0", "{applied:0}"),
            (
                "term=7.0 applied=1.000002e+06 digest=1.0",
                "{term:7,applied:1000002,digest:1.0}",
            ),
            (
                "leader=true commit=4, applied=3",
                "{role:leader,leader:n1,commit:4,applied:3}",
            ),
            (
                "role: PreCandidate\r\nleader: ?\r\nlast:5\r\n",
                "{role:candidate,last:5}",
            ),
            ("leader=8e9e id=8e9e", "{role:leader,leader:n1}"),
            ("leader=8e9e id=77f0", "{role:follower}"),
            ("role=not-leader", "{role:follower}"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn response_that_is_no_status_is_an_error() {
        assert!(matches!(parse(r#"{"ok":true}"#), Err(FieldError::NoFields(_))));
        assert_matches!(parse("commit=4f2a"), Err(FieldError::NotANumber("commit", _)));
        assert_matches!(parse("term=1.5"), Err(FieldError::NotANumber("term", _)));
        assert_matches!(parse("leader=node7"), Err(FieldError::UnknownNode(_)));
    }

    #[test]
    fn order_of_keys_does_not_change_an_item() {
        let text = |json| item_to_text(&serde_json::from_str(json).expect("JSON"));
        assert_eq!(
            text(r#"[{"k":1,"v":{"a":2,"b":3}}]"#),
            text(r#"[{"v":{"b":3,"a":2},"k":1}]"#)
        );
    }

    #[test]
    fn long_digests_stay_distinct() {
        let digest = |end: char| parse(&format!("digest={}{end}", "a".repeat(500))).expect("a status");
        assert!(digest('x') != digest('y') && digest('x').len() < 50);
    }

    #[test]
    fn random_text_causes_no_panic() {
        let parts = [
            &FIELDS[..],
            &["=", ":", ": ", " ", "\n", "{", "}", "\"", "-1", "7", "é", "n1", ","],
        ]
        .concat();
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let mut parsed = 0;
        for _ in 0..3_000 {
            let count = rng.random_range(0..8);
            let text = String::from_iter((0..count).filter_map(|_| parts.choose(&mut rng).copied()));
            parsed += usize::from(parse(&text).is_ok());
        }
        assert!(parsed > 20, "{parsed}");
    }
}
