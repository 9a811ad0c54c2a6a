//! Messages and their bodies.

use serde_json::{Map, Value};

use crate::code::ErrorCode;

/// A message between two nodes; clients and services are nodes too.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// Name of the sender.
    pub src: String,
    /// Name of the receiver.
    pub dest: String,
    /// Type, message ids and all other fields.
    pub body: Body,
}

impl Message {
    /// Creates a message from `src` to `dest`.
    pub fn new(src: impl Into<String>, dest: impl Into<String>, body: Body) -> Self {
        Self {
            src: src.into(),
            dest: dest.into(),
            body,
        }
    }

    /// Creates a reply to the sender with this body.
    pub fn reply(&self, body: Body) -> Self {
        Self::new(self.dest.clone(), self.src.clone(), body)
    }

    /// Returns the message as a line, with its line break.
    pub fn to_line(&self) -> String {
        let mut object = Map::new();
        object.insert("src".to_owned(), Value::from(self.src.as_str()));
        object.insert("dest".to_owned(), Value::from(self.dest.as_str()));
        object.insert("body".to_owned(), Value::Object(self.body.0.clone()));
        format!("{}\n", Value::Object(object))
    }

    /// Reads a message from a JSON value; the error names the field that is missing or has another type.
    pub(crate) fn from_value(value: Value) -> Result<Self, &'static str> {
        let Value::Object(mut object) = value else {
            return Err("it is not an object");
        };
        let mut text = |name, missing| match object.remove(name) {
            Some(Value::String(text)) => Ok(text),
            _ => Err(missing),
        };
        let src = text("src", "it has no string `src`")?;
        let dest = text("dest", "it has no string `dest`")?;
        let Some(Value::Object(body)) = object.remove("body") else {
            return Err("it has no object `body`");
        };
        Ok(Self {
            src,
            dest,
            body: Body(body),
        })
    }
}

/// The body of a message. Nodes may send each other any object; only requests and responses have the fields that the
/// methods read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Body(pub Map<String, Value>);

impl Body {
    /// Creates a body of this type.
    pub fn of_type(kind: &str) -> Self {
        Self::default().with("type", kind)
    }

    /// Creates the request that tells a node its own name and those of all nodes.
    pub fn init(node_id: &str, node_ids: impl IntoIterator<Item = String>) -> Self {
        let node_ids: Vec<String> = node_ids.into_iter().collect();
        Self::of_type("init")
            .with("node_id", node_id)
            .with("node_ids", node_ids)
    }

    /// Creates an error.
    pub fn error(code: ErrorCode, text: impl Into<String>) -> Self {
        Self::of_type("error").with("code", code.0).with("text", text.into())
    }

    /// Returns the body with this field added or replaced.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// Returns the field of this name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    /// Returns `type`, the type of the message.
    pub fn kind(&self) -> Option<&str> {
        self.get("type")?.as_str()
    }

    /// Returns `msg_id`, the number of a request, unique among those of its sender.
    pub fn msg_id(&self) -> Option<i64> {
        self.get("msg_id")?.as_i64()
    }

    /// Returns `in_reply_to`, the number of the request that this answers.
    pub fn in_reply_to(&self) -> Option<i64> {
        self.get("in_reply_to")?.as_i64()
    }

    /// Returns code and text of an error. An error whose code is not a number is a [`crash`](ErrorCode::CRASH), which
    /// proves nothing.
    pub fn as_error(&self) -> Option<(ErrorCode, &str)> {
        if self.kind()? != "error" {
            return None;
        }
        let code = self
            .get("code")
            .and_then(Value::as_i64)
            .map_or(ErrorCode::CRASH, ErrorCode);
        Some((code, self.get("text").and_then(Value::as_str).unwrap_or_default()))
    }
}
