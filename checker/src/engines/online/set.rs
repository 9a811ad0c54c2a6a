//! A grow-only set, while its history grows.
//!
//! Reads are ordered by the number of their elements, and each of them shows all elements added by then. So there is no
//! choice: an element is added when a read shows it or when its add ends, whichever is first, and open reads that do
//! not show it are linearized before that. Indeterminate adds wait until their element is seen.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use tribunal_history::Value;

use super::Reason;
use super::delayed::ObjectChecker;
use super::key::StopReason;
use crate::spec::Set;
use crate::spec::erased::{self, Entry, restore};
use crate::spec::set::{Op, Ret};

/// The set, with the operations that may change it.
#[derive(Clone, Debug, Default)]
pub(crate) struct GrowOnlySet {
    held: HashSet<Value>,
    /// Elements that were requested to be added and not seen yet.
    requested: HashSet<Value>,
    /// Open adds, by their calls.
    adds: Vec<(u64, Value)>,
    /// Open reads by their calls, sorted by the number of their elements.
    reads: Vec<(u64, Arc<BTreeSet<Value>>)>,
}

impl GrowOnlySet {
    /// Adds the elements of a read to the set.
    fn add_observed_elements(&mut self, seen: &BTreeSet<Value>) -> Result<(), StopReason> {
        let new: Vec<&Value> = seen.iter().filter(|element| !self.held.contains(*element)).collect();
        let is_all = self.held.len() + new.len() == seen.len();
        if !is_all || new.iter().any(|element| !self.requested.contains(*element)) {
            return Err(StopReason::Violated(Reason::NoOrder));
        }
        for element in new {
            self.held.extend(self.requested.take(element));
        }
        Ok(())
    }

    /// Linearizes the open reads that are due.
    fn linearize_due_reads(&mut self, is_due: impl Fn(&BTreeSet<Value>) -> bool) -> Result<(), StopReason> {
        let due: Vec<_> = self.reads.extract_if(.., |(_, seen)| is_due(seen)).collect();
        due.iter().try_for_each(|(_, seen)| self.add_observed_elements(seen))
    }
}

impl ObjectChecker for GrowOnlySet {
    type Rest = ();

    fn fresh(_: &erased::Op) {}

    fn resume((): ()) -> Self {
        Self::default()
    }

    fn begin(&mut self, entry: Entry) -> Result<(), StopReason> {
        let entry = restore::<Set>(&entry);
        match (entry.op, entry.ret) {
            (Op::Add(element), _) => {
                if entry.end.is_some() {
                    self.adds.push((entry.call, element.clone()));
                }
                if !self.held.contains(&element) {
                    self.requested.insert(element);
                }
            }
            (Op::Read, Some(Ret::Elements(seen))) => {
                let index = self.reads.partition_point(|(_, other)| other.len() < seen.len());
                self.reads.insert(index, (entry.call, seen));
            }
            (Op::Read, _) => {}
        }
        Ok(())
    }

    fn end(&mut self, call: u64) -> Result<(), StopReason> {
        if let Some(index) = self.adds.iter().position(|(other, _)| *other == call) {
            let (_, element) = self.adds.swap_remove(index);
            if !self.held.contains(&element) {
                self.linearize_due_reads(|seen| !seen.contains(&element))?;
                self.requested.remove(&element);
                self.held.insert(element);
            }
        } else if let Some((_, seen)) = self.reads.iter().find(|(other, _)| *other == call) {
            let seen = Arc::clone(seen);
            self.linearize_due_reads(|other| other.len() < seen.len() || *other == *seen)?;
        }
        Ok(())
    }

    fn remembered(&self) -> usize {
        self.requested.len() + self.adds.len() + self.reads.len()
    }
}
