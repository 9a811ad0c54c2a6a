//! Eventually consistent sets and counters.

use std::collections::BTreeMap;

use tribunal_maelstrom::{Body, Message, Value, json};

use super::{Node, NodeProgram, not_supported};

/// A node that keeps a list of the numbers that were added through each node, and sends its own list to the others until
/// they acknowledge it. The buggy variant never sends it.
#[derive(Default)]
pub(crate) struct GossipNode {
    is_wrong: bool,
    /// The field with the number in a request.
    number: &'static str,
    /// The field with the result in the response to a read.
    result: &'static str,
    lists: BTreeMap<String, Vec<i64>>,
    /// The length of this node's list at each other node.
    acknowledged: BTreeMap<String, usize>,
}

impl GossipNode {
    pub(crate) fn new(number: &'static str, result: &'static str, is_wrong: bool) -> Self {
        Self {
            is_wrong,
            number,
            result,
            ..Self::default()
        }
    }
}

impl NodeProgram for GossipNode {
    fn answer(&mut self, node: &mut Node, request: &Body) -> Result<Body, Body> {
        let numbers = self.lists.values().flatten().copied();
        match request.kind() {
            Some("topology") => Ok(Body::default()),
            Some("read") if self.number == "delta" => {
                Ok(Body::default().with(self.result, numbers.fold(0, i64::saturating_add)))
            }
            Some("read") => Ok(Body::default().with(self.result, Value::from_iter(numbers))),
            _ => {
                let number = request
                    .get(self.number)
                    .and_then(Value::as_i64)
                    .ok_or_else(not_supported)?;
                self.lists.entry(node.name.clone()).or_default().push(number);
                Ok(Body::default())
            }
        }
    }

    fn receive(&mut self, node: &Node, Message { src, body, .. }: &Message) {
        let index = body.get("index").and_then(Value::as_u64).unwrap_or(0) as usize;
        let Some(numbers) = body.get("numbers").and_then(Value::as_array) else {
            self.acknowledged.insert(src.clone(), index);
            return;
        };
        let list = self.lists.entry(src.clone()).or_default();
        if let Some(known) = list.len().checked_sub(index) {
            list.extend(numbers.iter().skip(known).filter_map(Value::as_i64));
        }
        node.send(src, Body::of_type("gossip_ok").with("index", list.len()));
    }

    fn tick(&mut self, node: &Node) {
        let Some(own) = self.lists.get(&node.name).filter(|_| !self.is_wrong) else {
            return;
        };
        for other in &node.others {
            let index = self.acknowledged.get(other).copied().unwrap_or(0);
            if let Some(missing @ [_, ..]) = own.get(index..) {
                node.send(
                    other,
                    Body::of_type("gossip")
                        .with("index", index)
                        .with("numbers", json!(missing)),
                );
            }
        }
    }
}
