//! The responses of Maelstrom's protocol, as all workloads of messages read them.

use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode, Value as Json, from_value};

use crate::classify::definite_error_cause;
use crate::client::{Call, Response};
use crate::generator::{BadReply, Generator, Next, Op};

/// The magnitude from which on a float stands for several integers.
const EXACT_FLOAT_LIMIT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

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
    recordable_value(value).map_err(|error| BadReply(format!("`{name}` in the response to {}: {error}", op.function)))
}

/// Converts JSON for a history, whose only numbers are signed 64-bit integers. `17.0` is 17, and a larger integer is text.
pub fn recordable_value(mut json: Json) -> Result<Value, BadReply> {
    normalize_numbers(&mut json);
    from_value(json).map_err(|error| BadReply(error.to_string()))
}

fn normalize_numbers(json: &mut Json) {
    match json {
        Json::Number(number) if number.is_i64() => {}
        Json::Number(number) if number.is_u64() => *json = number.to_string().into(),
        Json::Number(number) => {
            if let Some(whole) = number
                .as_f64()
                .filter(|float| float.fract() == 0.0 && float.abs() < EXACT_FLOAT_LIMIT)
            {
                *json = (whole as i64).into();
            }
        }
        Json::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Json::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Json::Null | Json::Bool(_) | Json::String(_) => {}
    }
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

#[cfg(test)]
mod tests {
    use tribunal_maelstrom::json;

    use super::*;

    #[test]
    fn numbers_are_recorded_only_if_they_are_exact() {
        let expected = Value::List(vec![17.into(), "18446744073709551615".into()]);
        assert_eq!(
            recordable_value(json!({"a": [17.0, u64::MAX]})),
            Ok(Value::map([("a", expected)]))
        );
        assert!(recordable_value(json!(17.5)).is_err());
        assert!(recordable_value(json!(1e17)).is_err());
    }
}
