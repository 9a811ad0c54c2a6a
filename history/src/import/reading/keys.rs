//! Keys of operations.
//!
//! Jepsen's independent tests have `[key value]` in place of a value, for any kind of object: registers, sets, locks,
//! queues. Rows certainly have such pairs if a plain value would make no sense, since the operation carries none of its
//! own: a read of `[k nil]`, an acquire of `[k nil]`, a compare-and-set of `[k [a b]]`, a transaction after a key. Then
//! all rows must have a key. An operation without one is left out if it had no effect; any other is an error, since its
//! object is unknown. The same holds if keys have a member of their own and a read or write lacks it.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::rows::{ProcessKey, Rows};
use super::values::{is_transaction, is_write, needs_input};
use super::{Row, RowError, Who, abbreviate, row_error};
use crate::event::Ending;
use crate::text::plural;

/// Certainty that the value of an invocation is a pair of key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyValuePairEvidence {
    /// It is a pair.
    Certain,
    /// It may be a pair.
    Possible,
    /// It is not a pair.
    No,
}

impl KeyValuePairEvidence {
    pub(crate) fn from_row(row: &Row) -> Self {
        match row.key {
            Some(_) => Self::No,
            None => Self::from_value(&row.function, &row.value),
        }
    }

    /// Like [`of`](Self::of), for a row without a key field.
    pub(crate) fn from_value(function: &str, value: &Edn) -> Self {
        let Edn::List(pair) = value else { return Self::No };
        let [key, value] = pair.as_slice() else {
            return Self::No;
        };
        if matches!(key, Edn::Nil | Edn::List(_) | Edn::Map(_)) {
            return Self::No;
        }
        match function {
            "cas" => match value {
                Edn::List(pair) if pair.len() == 2 => Self::Certain,
                _ => Self::No,
            },
            function if *value == Edn::Nil && !needs_input(function) => Self::Certain,
            _ if is_transaction(value) => Self::Certain,
            _ => Self::Possible,
        }
    }
}

/// Returns true if an invocation names its object.
pub(in super::super) fn has_key(row: &Row) -> bool {
    row.key.is_some()
        || is_transaction(&row.value)
        || KeyValuePairEvidence::from_row(row) == KeyValuePairEvidence::Certain
}

/// Takes the keys out of the values, if they are there.
#[derive(Debug)]
pub(super) struct KeyExtractor {
    is_keyed: bool,
    /// True if some operations have their key in a member of its own, and others have none.
    lacks_members: bool,
    /// The key of each client's open operation; none if the operation is left out.
    open: BTreeMap<Who, Option<Edn>>,
    /// For each row, true if it begins an operation without effect; empty if all operations have a key.
    without_effect: Vec<bool>,
    left_out: usize,
}

impl KeyExtractor {
    /// Determines where the keys of a history are.
    pub(crate) fn from_rows(rows: &Rows) -> Self {
        let pairs = || {
            let begins = rows.client_rows().filter(|head| head.ending.is_none());
            begins.map(|head| head.pair)
        };
        let is_keyed = pairs().any(|pair| pair == KeyValuePairEvidence::Certain);
        let has_key = |wanted| {
            rows.client_rows()
                .any(|head| head.ending.is_none() && head.has_key == wanted)
        };
        let lacks_members = !is_keyed && has_key(true) && has_key(false);
        Self {
            is_keyed,
            lacks_members,
            open: BTreeMap::new(),
            without_effect: match lacks_members || is_keyed && pairs().any(|pair| pair == KeyValuePairEvidence::No) {
                true => find_no_effect_invocations(rows),
                false => Vec::new(),
            },
            left_out: 0,
        }
    }

    /// Returns true if the values are pairs of a key and a value.
    pub(crate) fn values_contain_keys(&self) -> bool {
        self.is_keyed
    }

    /// Returns true if [`extract_key`](Self::extract_key) changes no row.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_keyed && !self.lacks_members
    }

    /// Returns a note about operations that are left out.
    pub(crate) fn skipped_operations_note(&self) -> Option<String> {
        (self.left_out > 0).then(|| {
            format!(
                "ignored {} that had no key and no effect",
                plural(self.left_out, "operation")
            )
        })
    }

    /// Returns the row with its key separated from its value; `None` if it is left out.
    pub(crate) fn extract_key(&mut self, index: usize, mut row: Row) -> Result<Option<Row>, RowError> {
        if self.lacks_members && row.who != Who::Nemesis {
            return self.extract_key_from_field(index, row);
        }
        if !self.is_keyed || row.who == Who::Nemesis {
            return Ok(Some(row));
        }
        if row.ending.is_none() {
            if KeyValuePairEvidence::from_row(&row) == KeyValuePairEvidence::No {
                if self.without_effect[index] {
                    self.left_out += 1;
                    self.open.insert(row.who, None);
                    return Ok(None);
                }
                return row_error(
                    row.at,
                    format!(
                        "expected [key value] as :value, like the other operations, found {}: the key of this \
                         operation is unknown",
                        abbreviate(&row.value)
                    ),
                );
            }
            (row.key, row.value) = split_key_and_value(row.value);
            self.open.insert(row.who.clone(), row.key.clone());
            return Ok(Some(row));
        }
        let key = match self.open.remove(&row.who) {
            // Reported when the rows are paired.
            None => return Ok(Some(row)),
            Some(None) => return Ok(None),
            Some(Some(key)) => key,
        };
        match &row.value {
            Edn::List(pair) if pair.len() == 2 && pair[0] == key => {
                (row.key, row.value) = split_key_and_value(row.value)
            }
            Edn::Nil => row.key = Some(key),
            _ if row.ending != Some(Ending::Ok) => {
                row.key = Some(key);
                row.value = Edn::Nil;
            }
            other => {
                return row_error(
                    row.at,
                    format!(
                        "expected [{key} value] as :value, as in the invocation, found {}",
                        abbreviate(other)
                    ),
                );
            }
        }
        Ok(Some(row))
    }

    /// Like [`extract_key`](Self::extract_key), where other operations have their key in a member.
    fn extract_key_from_field(&mut self, index: usize, row: Row) -> Result<Option<Row>, RowError> {
        if row.ending.is_some() {
            return Ok(self.open.remove(&row.who).is_none().then_some(row));
        }
        let needs_key = is_write(&row.function) || matches!(row.function.as_str(), "read" | "get" | "dequeue");
        if row.key.is_some() || !needs_key || is_transaction(&row.value) {
            return Ok(Some(row));
        }
        if !self.without_effect[index] {
            let function = row.function;
            return row_error(
                row.at,
                format!("this {function} has no key, but other operations do: add its \"key\", or remove the row"),
            );
        }
        self.left_out += 1;
        self.open.insert(row.who, None);
        Ok(None)
    }
}

fn split_key_and_value(pair: Edn) -> (Option<Edn>, Edn) {
    match pair {
        Edn::List(mut pair) => {
            let value = pair.pop().unwrap_or(Edn::Nil);
            (pair.pop(), value)
        }
        other => (None, other),
    }
}

/// Returns, for each invocation, true if its operation changed nothing and showed nothing: it failed, or it is
/// indeterminate and its arguments are unknown.
fn find_no_effect_invocations(rows: &Rows) -> Vec<bool> {
    let mut without = vec![false; rows.heads.len()];
    let mut open: BTreeMap<ProcessKey, usize> = BTreeMap::new();
    let asks = |index: usize| {
        let head = &rows.heads[index];
        !matches!(rows.function(head), "acquire" | "release" | "delete") && rows.value(head) == Edn::Nil
    };
    for (index, head) in rows.heads.iter().enumerate() {
        match head.ending {
            None => {
                open.insert(head.who, index);
            }
            Some(ending) => {
                if let Some(begun) = open.remove(&head.who) {
                    without[begun] = ending == Ending::Fail || ending == Ending::Info && asks(begun);
                }
            }
        }
    }
    for index in open.into_values() {
        without[index] = asks(index);
    }
    without
}
