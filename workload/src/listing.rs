//! The `listing` workload: clients create and delete objects, and list them right afterward.
//!
//! | request | response |
//! |---|---|
//! | `add {element}` | `add_ok` |
//! | `remove {element}` | `remove_ok` |
//! | `list` | `list_ok {value: […]}` |

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::Body;

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::definition::GeneratorContext;
use crate::generator::{BadReply, Generator, Next, Op, UniqueValues, Workload};
use crate::recorder::Completion;
use crate::rpc;
use crate::write_kind::WriteKind;

/// Largest number of elements that a client keeps, so that listings stay short and can be frequent.
const ELEMENTS_MAX: usize = 12;

pub(crate) fn generator(context: &GeneratorContext) -> Box<dyn Generator> {
    Box::new(ListingGenerator {
        values: UniqueValues::new(context.lane),
        elements: Vec::new(),
        has_changed: false,
    })
}

/// The generator of one client.
struct ListingGenerator {
    values: UniqueValues,
    /// The elements that this client has added and not yet tried to remove.
    elements: Vec<i64>,
    /// True if the last operation was a change that succeeded.
    has_changed: bool,
}

fn build_op(function: &'static str, access: Access, element: Option<i64>) -> Op {
    let body = Body::of_type(function);
    Op {
        function,
        input: element.map_or(Value::Null, |element| Value::map([("value", element.into())])),
        key: Workload::Listing.name().to_owned(),
        access,
        call: Call::Message(element.into_iter().fold(body, |body, one| body.with("element", one))),
    }
}

impl Generator for ListingGenerator {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let index = rng.random_range(0..ELEMENTS_MAX);
        if self.has_changed {
            self.read("")
        } else if index < self.elements.len() {
            build_op("remove", Access::Write, Some(self.elements.swap_remove(index)))
        } else {
            self.write("")
        }
    }

    fn is_mid_sequence(&self) -> bool {
        self.has_changed
    }

    fn read(&self, _: &str) -> Op {
        build_op("list", Access::Read, None)
    }

    fn write(&mut self, _: &str) -> Op {
        build_op("add", Access::Write, Some(self.values.next_value()))
    }

    fn write_kinds(&self) -> Vec<WriteKind> {
        vec![WriteKind::Plain, WriteKind::Remove]
    }

    fn write_of_kind(&mut self, kind: WriteKind, plain: Op) -> Op {
        match kind {
            WriteKind::Remove => build_op(
                "remove",
                Access::Write,
                plain.input.get("value").and_then(Value::as_int),
            ),
            _ => plain,
        }
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        let body = rpc::expect_ok_body(op, response)?;
        if op.access == Access::Write {
            return Ok(Value::Null);
        }
        match rpc::required_field(op, body, "value")? {
            list @ Value::List(_) => Ok(list),
            other => Err(BadReply(format!("list_ok must have a list as `value`, not {other}"))),
        }
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        rpc::complete_single_request(self, op, responses, |_| None)
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        self.has_changed = op.access == Access::Write && matches!(completion, Completion::Ok(_));
        if self.has_changed && op.function == "add" {
            self.elements.extend(op.input.get("value").and_then(Value::as_int));
        }
    }

    fn keys(&self) -> Vec<String> {
        vec![Workload::Listing.name().to_owned()]
    }
}
