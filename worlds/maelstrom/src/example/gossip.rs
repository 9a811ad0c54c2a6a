//! Nodes that exchange what they know, until all know the same.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_maelstrom::{Body, Message, Value, from_value, json};

use super::{Node, Program, not_supported};

/// A set that only grows. A node repeats elements to its neighbors
/// until they confirm them; the wrong variant sends none.
pub struct Growing {
    /// Field of an element in a request.
    element: &'static str,
    /// Field of all elements in an answer.
    elements: &'static str,
    is_wrong: bool,
    held: BTreeSet<i64>,
    /// The elements that each neighbor has confirmed.
    confirmed: BTreeMap<String, BTreeSet<i64>>,
}

impl Growing {
    pub fn new(element: &'static str, elements: &'static str, is_wrong: bool) -> Self {
        Self {
            element,
            elements,
            is_wrong,
            held: BTreeSet::new(),
            confirmed: BTreeMap::new(),
        }
    }

    fn spread(&mut self, node: &Node) {
        if self.is_wrong {
            return;
        }
        if self.confirmed.is_empty() {
            self.confirmed = node.others().into_iter().map(|name| (name, BTreeSet::new())).collect();
        }
        for (neighbor, confirmed) in &self.confirmed {
            let missing: Vec<&i64> = self.held.difference(confirmed).collect();
            if !missing.is_empty() {
                node.send(neighbor, Body::of_type("gossip").with("held", json!(missing)));
            }
        }
    }
}

impl Program for Growing {
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body> {
        match request.body.kind() {
            Some("topology") => {
                let neighbors = request
                    .body
                    .get("topology")
                    .and_then(|topology| topology.get(&node.name));
                let names = neighbors.and_then(Value::as_array).into_iter().flatten();
                let names = names.filter_map(Value::as_str);
                self.confirmed = names.map(|name| (name.to_owned(), BTreeSet::new())).collect();
                Ok(Body::of_type("topology_ok"))
            }
            Some("read") => Ok(Body::of_type("read_ok").with(self.elements, json!(self.held))),
            Some(add) => {
                let element = request.body.get(self.element).and_then(Value::as_i64);
                self.held.insert(element.ok_or_else(not_supported)?);
                self.spread(node);
                Ok(Body::of_type(&format!("{add}_ok")))
            }
            None => Err(not_supported()),
        }
    }

    fn receive(&mut self, node: &mut Node, message: &Message) {
        let held = message.body.get("held").cloned().unwrap_or_default();
        let held: BTreeSet<i64> = from_value(held).unwrap_or_default();
        if let Some(confirmed) = self.confirmed.get_mut(&message.src) {
            confirmed.extend(&held);
        }
        if message.body.kind() == Some("gossip") {
            node.send(&message.src, Body::of_type("gossip_ok").with("held", json!(held)));
            let before = self.held.len();
            self.held.extend(held);
            if self.held.len() > before {
                self.spread(node);
            }
        }
    }

    fn tick(&mut self, node: &mut Node) {
        self.spread(node);
    }
}

/// A counter to which each node contributes a part of its own. The other nodes adopt the newest state of a part; the
/// wrong variant adopts every state that it receives, even of its own part, and so loses what it has just added.
pub struct Counter {
    is_wrong: bool,
    /// For each node, the number of changes to its part, and the part.
    parts: BTreeMap<String, (u64, i64)>,
}

impl Counter {
    pub fn new(is_wrong: bool) -> Self {
        Self {
            is_wrong,
            parts: BTreeMap::new(),
        }
    }

    fn add(&mut self, node: &Node, delta: i64) {
        let (changes, part) = self.parts.entry(node.name.clone()).or_default();
        *changes += 1;
        *part = part.saturating_add(delta);
    }
}

impl Program for Counter {
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body> {
        match request.body.kind() {
            Some("add") => {
                let delta = request.body.get("delta").and_then(Value::as_i64);
                self.add(node, delta.ok_or_else(not_supported)?);
                Ok(Body::of_type("add_ok"))
            }
            Some("read") => {
                let parts = self.parts.values().map(|(_, part)| *part);
                Ok(Body::of_type("read_ok").with("value", parts.fold(0, i64::saturating_add)))
            }
            _ => Err(not_supported()),
        }
    }

    fn receive(&mut self, _: &mut Node, message: &Message) {
        let parts = message.body.get("parts").cloned().unwrap_or_default();
        let parts: BTreeMap<String, (u64, i64)> = from_value(parts).unwrap_or_default();
        for (name, (changes, part)) in parts {
            let known = self.parts.entry(name).or_default();
            if self.is_wrong || changes > known.0 {
                *known = (changes, part);
            }
        }
    }

    fn tick(&mut self, node: &mut Node) {
        for other in node.others() {
            node.send(&other, Body::of_type("gossip").with("parts", json!(self.parts)));
        }
    }
}
