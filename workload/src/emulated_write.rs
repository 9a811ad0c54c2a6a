//! A register's `write` for a store that has only `create` and `cas`.
//!
//! The first request assumes that the key is as the client saw it last. If it is not, the client reads the key and tries once
//! more. At most one of these requests has an effect, so the history has an ordinary write. A second conflict fails it.

use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode, Value as Json};

use crate::classify::{Access, definite_error_cause};
use crate::client::{Call, Response};
use crate::generator::{BadReply, Next};

/// The errors of a condition that does not hold. A declared client aborts if it has not read the version of a value.
const CONFLICTS: [ErrorCode; 5] = [
    ErrorCode::KEY_DOES_NOT_EXIST,
    ErrorCode::KEY_ALREADY_EXISTS,
    ErrorCode::PRECONDITION_FAILED,
    ErrorCode::TXN_CONFLICT,
    ErrorCode::ABORT,
];

/// Returns the request that replaces `current` with `value`.
pub(crate) fn request(key: &str, current: Option<i64>, value: i64) -> Body {
    match current {
        Some(current) => Body::of_type("cas")
            .with("key", key)
            .with("from", current)
            .with("to", value),
        None => Body::of_type("create").with("key", key).with("value", value),
    }
}

/// Returns the next step of a write, given the responses so far.
pub(crate) fn proceed(key: &str, value: i64, responses: &[Response]) -> Result<Next, BadReply> {
    let Some(Response::Message(body)) = responses.last() else {
        return Err(BadReply::wrong_kind());
    };
    let replace = |current| Ok(Next::Ask(Call::Message(request(key, current, value)), Access::Write));
    let is_read = responses.len() == 2;

    match (body.as_error(), body.kind().unwrap_or_default()) {
        (Some((code, _)), _) if responses.len() == 1 && CONFLICTS.contains(&code) => {
            let read = Body::of_type("read").with("key", key);
            Ok(Next::Ask(Call::Message(read), Access::Read))
        }
        (Some((ErrorCode::KEY_DOES_NOT_EXIST, _)), _) if is_read => replace(None),
        (Some((code, text)), _) => Ok(Next::Failed(definite_error_cause(code, text))),
        (None, "read_ok") if is_read => match body.get("value") {
            Some(Json::Null) => replace(None),
            Some(current) if current.is_i64() => replace(current.as_i64()),
            _ => Err(BadReply(
                "the read before a conditional write returned no number".to_owned(),
            )),
        },
        (None, "cas_ok" | "create_ok") if !is_read => Ok(Next::Done(Value::Null)),
        (None, kind) => Err(BadReply(format!(
            "a response during a conditional write has the type {kind:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn after(responses: &[Body]) -> Next {
        let responses = Vec::from_iter(responses.iter().cloned().map(Response::Message));
        proceed("k", 7, &responses).expect("valid responses")
    }

    fn error(code: ErrorCode) -> Body {
        Body::error(code, "no")
    }

    #[test]
    fn conflict_is_followed_by_a_read_and_one_more_attempt() {
        let conflict = || error(ErrorCode::KEY_ALREADY_EXISTS);
        let found = || Body::of_type("read_ok").with("value", 5);
        let attempt = |current| Next::Ask(Call::Message(request("k", current, 7)), Access::Write);

        assert_matches!(after(&[conflict()]), Next::Ask(_, Access::Read));
        assert_eq!(after(&[conflict(), found()]), attempt(Some(5)));
        assert_eq!(
            after(&[conflict(), error(ErrorCode::KEY_DOES_NOT_EXIST)]),
            attempt(None)
        );
        assert_eq!(
            after(&[conflict(), found(), Body::of_type("cas_ok")]),
            Next::Done(Value::Null)
        );
        assert_matches!(after(&[conflict(), found(), conflict()]), Next::Failed(_));
    }

    #[test]
    fn rejection_fails_the_write_at_once() {
        assert_matches!(after(&[error(ErrorCode::TEMPORARILY_UNAVAILABLE)]), Next::Failed(_));
    }
}
