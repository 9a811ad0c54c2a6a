//! The form in which a history stores an error of Maelstrom's protocol. A [`Cause`] has no field for its code.

use tribunal_history::Cause;
use tribunal_maelstrom::ErrorCode;

pub(crate) fn error_text(code: ErrorCode, message: &str) -> String {
    format!("error {code}: {message}")
}

/// Returns the code and the message of such an error.
pub fn stored_error(cause: &Cause) -> Option<(ErrorCode, &str)> {
    let (code, message) = cause.text.strip_prefix("error ")?.split_once(": ")?;
    Some((ErrorCode(code.split(' ').next()?.parse().ok()?), message))
}
