//! The responses of Maelstrom's protocol, as all workloads of messages read them.

use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode, from_value};

use crate::classify::definite_error_cause;
use crate::client::{Call, Response};
use crate::generator::{BadReply, Generator, Next, Op};

/// Returns the body of a response whose type is that of the request with `_ok` appended.
pub(crate) fn expect_ok_body<'a>(op: &Op, response: &'a Response) -> Result<&'a Body, BadReply> {
    let (Response::Message(body), Call::Message(request)) = (response, &op.call) else {
        return Err(BadReply::wrong_kind());
    };
    let request = request.kind().unwrap_or_default();
    let kind = body.kind().unwrap_or_default();
    match kind.strip_suffix("_ok") == Some(request) {
        true => Ok(body),
        false => Err(BadReply(format!(
            "the response to {request} has the type {kind:?}, not {request}_ok"
        ))),
    }
}

/// Returns a required field of the response to `op`.
pub(crate) fn required_field(op: &Op, body: &Body, name: &str) -> Result<Value, BadReply> {
    let value = body.get(name).cloned();
    let value = value.ok_or_else(|| BadReply(format!("the response to {} has no `{name}`", op.function)))?;
    from_value(value).map_err(|error| BadReply(format!("`{name}` in the response to {}: {error}", op.function)))
}

/// Implements [`Generator::proceed`] for an operation of one request. An error in a response is definite, and fails the
/// operation unless `output_of_error` makes it a result.
pub(crate) fn complete_single_request(
    generator: &impl Generator,
    op: &Op,
    responses: &[Response],
    output_of_error: impl FnOnce(ErrorCode) -> Option<Value>,
) -> Result<Next, BadReply> {
    match responses.last().ok_or_else(BadReply::wrong_kind)? {
        Response::Message(body) if let Some((code, text)) = body.as_error() => {
            Ok(output_of_error(code).map_or_else(|| Next::Failed(definite_error_cause(code, text)), Next::Done))
        }
        response => generator.understand(op, response).map(Next::Done),
    }
}
