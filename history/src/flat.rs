//! Values in flat, reused memory, so that none of them needs an allocation.

use crate::value::Value;
use crate::view::ValueView;

/// Storage for many values.
#[derive(Debug, Default)]
pub(crate) struct FlatValueStore {
    pub nodes: Vec<ValueNode>,
    /// The strings of all values, concatenated.
    pub texts: String,
}

/// A value, or the header of a collection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueNode {
    Null,
    Bool(bool),
    Int(i64),
    Text(Span),
    Literal(Span),
    /// `count` values follow, which take `nodes` nodes together.
    List {
        count: u32,
        nodes: u32,
    },
    /// Like a list, but without an order.
    Set {
        count: u32,
        nodes: u32,
    },
    /// `count` pairs follow, each a string and a value, sorted by the strings.
    Map {
        count: u32,
        nodes: u32,
    },
}

/// Range of a string in a longer one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    pub begin: u32,
    pub end: u32,
}

impl Span {
    #[inline]
    pub(crate) fn len(self) -> usize {
        (self.end - self.begin) as usize
    }

    #[inline]
    pub(crate) fn bytes(self, texts: &str) -> &[u8] {
        &texts.as_bytes()[self.begin as usize..self.end as usize]
    }

    #[inline]
    pub(crate) fn as_str(self, texts: &str) -> &str {
        &texts[self.begin as usize..self.end as usize]
    }
}

impl FlatValueStore {
    /// Returns the value that begins at `index`.
    #[inline(always)]
    pub(crate) fn view(&self, index: u32) -> ValueView<'_> {
        match self.nodes[index as usize] {
            ValueNode::Null => ValueView::Null,
            ValueNode::Bool(truth) => ValueView::Bool(truth),
            ValueNode::Int(number) => ValueView::Int(number),
            ValueNode::Text(text) => ValueView::Text(text.as_str(&self.texts)),
            ValueNode::Literal(text) => ValueView::Literal(text.as_str(&self.texts)),
            ValueNode::List { .. } | ValueNode::Set { .. } | ValueNode::Map { .. } => {
                ValueView::Flat(Flat { store: self, index })
            }
        }
    }

    /// Returns the index after the value that begins at `index`.
    #[inline]
    fn end_of_value(&self, index: u32) -> u32 {
        match self.nodes[index as usize] {
            ValueNode::List { nodes, .. } | ValueNode::Set { nodes, .. } | ValueNode::Map { nodes, .. } => {
                index + 1 + nodes
            }
            _ => index + 1,
        }
    }
}

/// A list, a set or a map in flat memory.
#[derive(Clone, Copy, Debug)]
pub struct Flat<'a> {
    store: &'a FlatValueStore,
    index: u32,
}

/// The remaining elements of a list in flat memory.
#[derive(Clone, Debug)]
pub(crate) struct FlatList<'a> {
    store: &'a FlatValueStore,
    next: u32,
    pub left: u32,
}

impl<'a> Iterator for FlatList<'a> {
    type Item = ValueView<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let index = self.next;
        self.next = self.store.end_of_value(index);
        Some(self.store.view(index))
    }
}

impl<'a> Flat<'a> {
    /// Returns the value of `name`, if this is a map that has it.
    #[inline(always)]
    pub(crate) fn get(self, name: &str) -> Option<ValueView<'a>> {
        let Self { store, index } = self;
        let ValueNode::Map { count, .. } = store.nodes[index as usize] else {
            return None;
        };
        let mut index = index + 1;
        for _ in 0..count {
            if let ValueNode::Text(text) = store.nodes[index as usize]
                && text.len() == name.len()
                && text.bytes(&store.texts) == name.as_bytes()
            {
                return Some(store.view(index + 1));
            }
            index = store.end_of_value(index + 1);
        }
        None
    }

    /// Returns the elements, if this is a list.
    #[inline]
    pub(crate) fn as_list(self) -> Option<FlatList<'a>> {
        let Self { store, index } = self;
        let ValueNode::List { count, .. } = store.nodes[index as usize] else {
            return None;
        };
        Some(FlatList {
            store,
            next: index + 1,
            left: count,
        })
    }

    /// Returns an owned copy.
    pub(crate) fn to_value(self) -> Value {
        let Self { store, index } = self;
        let mut next = index + 1;
        let mut value = || {
            let index = next;
            next = store.end_of_value(index);
            store.view(index).to_value()
        };
        match store.nodes[index as usize] {
            // Long lists are mostly of integers, which need no view.
            ValueNode::List { count, nodes } if count == nodes => {
                let elements = (index + 1..index + 1 + count).zip(&store.nodes[index as usize + 1..][..count as usize]);
                let element = |(index, node): (u32, &ValueNode)| match *node {
                    ValueNode::Int(number) => Value::Int(number),
                    _ => store.view(index).to_value(),
                };
                Value::List(elements.map(element).collect())
            }
            ValueNode::List { count, .. } => Value::List((0..count).map(|_| value()).collect()),
            ValueNode::Set { count, .. } => Value::set((0..count).map(|_| value())),
            ValueNode::Map { count, .. } => {
                let pairs = (0..count).map(|_| match value() {
                    Value::Text(name) => (name, value()),
                    other => (other.to_string(), value()),
                });
                Value::Map(pairs.collect())
            }
            _ => store.view(index).to_value(),
        }
    }
}
