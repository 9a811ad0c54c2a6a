//! Maelstrom's protocol: messages as lines of JSON on standard input and output.
//!
//! Clients and nodes that are child processes speak it. A [`Message`] goes from one named node to another and has a
//! [`Body`]; a request has a `msg_id`, and its response, of type `…_ok` or `error`, names it in `in_reply_to`.
//! [`Lines`] splits the output of a child into lines and holds at most one line of bounded length; a line that is not a
//! message becomes a [`BadLine`] with the reason and an excerpt.
//!
//! Source: `doc/protocol.md` of <https://github.com/jepsen-io/maelstrom>.
#![doc(hidden)]

mod code;
mod lines;
mod message;

pub use code::ErrorCode;
pub use lines::{BadLine, LINE_BYTES_MAX, Lines, excerpt};
pub use message::{Body, Message};
#[doc(hidden)]
pub use serde_json::{Map, Value, from_value, json};
