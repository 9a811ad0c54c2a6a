//! Nodes that do not communicate with others.

use tribunal_maelstrom::{Body, Message, Value};

use super::{Node, Program, not_supported};

/// Answers with the text of the request; the wrong variant with the text in capitals.
pub struct Echo {
    pub is_wrong: bool,
}

impl Program for Echo {
    fn answer(&mut self, _: &mut Node, request: &Message) -> Result<Body, Body> {
        let text = request.body.get("echo").cloned().ok_or_else(not_supported)?;
        let text = match text {
            Value::String(text) if self.is_wrong => Value::from(text.to_uppercase()),
            text => text,
        };
        Ok(Body::of_type("echo_ok").with("echo", text))
    }
}

/// Generates ids from its name and a counter; the wrong variant leaves out the name, so that nodes give out equal ids.
pub struct Ids {
    is_wrong: bool,
    given: u64,
}

impl Ids {
    pub fn new(is_wrong: bool) -> Self {
        Self { is_wrong, given: 0 }
    }
}

impl Program for Ids {
    fn answer(&mut self, node: &mut Node, _: &Message) -> Result<Body, Body> {
        self.given += 1;
        node.sent += 1;
        let id = match self.is_wrong {
            true => Value::from(self.given),
            false => Value::from(format!("{}-{}", node.name, node.sent)),
        };
        Ok(Body::of_type("generate_ok").with("id", id))
    }
}
