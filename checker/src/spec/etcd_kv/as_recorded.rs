//! Reduces a response to the fields that a client recorded of another one.

use super::{Answer, Few, Kv, Ret, TxnRet};

impl Ret {
    /// Keeps only the fields that `recorded` has.
    pub(super) fn restrict_to_recorded(self, recorded: &Self) -> Self {
        Self {
            revision: self.revision.filter(|_| recorded.revision.is_some()),
            txn: self.txn.map(|txn| txn.restrict_to_recorded(recorded.txn.as_ref())),
        }
    }
}

impl TxnRet {
    fn restrict_to_recorded(self, recorded: Option<&Self>) -> Self {
        // No answers were recorded for the other branch.
        let recorded = recorded.filter(|recorded| recorded.succeeded == self.succeeded);
        let answers = self.answers.into_iter().enumerate();
        let answers =
            answers.map(|(at, answer)| answer.restrict_to_recorded(recorded.and_then(|one| one.answers.get(at))));
        Self {
            succeeded: self.succeeded,
            answers: answers.collect(),
        }
    }
}

impl Answer {
    fn restrict_to_recorded(self, recorded: Option<&Self>) -> Self {
        match (self, recorded) {
            (Self::Range { kvs, count }, _) => Self::Range {
                kvs: restrict_kvs_to_recorded(kvs, recorded.map_or(&[], Self::kvs)),
                count: recorded.and_then(Self::count).and(count),
            },
            (Self::Put { prev }, Some(Self::Put { prev: Some(seen) })) => Self::Put {
                prev: prev.map(|prev| prev.map(|kv| kv.restrict_to_recorded(seen.as_ref()))),
            },
            (Self::Put { .. }, _) => Self::Put { prev: None },
            (Self::Delete { deleted, prev }, Some(Self::Delete { prev: Some(seen), .. })) => Self::Delete {
                deleted,
                prev: prev.map(|prev| restrict_kvs_to_recorded(prev, seen)),
            },
            (Self::Delete { deleted, .. }, _) => Self::Delete { deleted, prev: None },
            (Self::Txn(txn), Some(Self::Txn(seen))) => Self::Txn(Box::new(txn.restrict_to_recorded(Some(&**seen)))),
            (Self::Txn(txn), _) => Self::Txn(Box::new(txn.restrict_to_recorded(None))),
        }
    }
}

fn restrict_kvs_to_recorded(kvs: Few<Kv>, seen: &[Kv]) -> Few<Kv> {
    kvs.into_iter()
        .map(|kv| kv.restrict_to_recorded(seen.first()))
        .collect()
}

impl Kv {
    /// If no key was recorded to compare with, only the value is kept: every client records that.
    fn restrict_to_recorded(self, seen: Option<&Self>) -> Self {
        Self {
            key: self.key,
            value: self.value.filter(|_| seen.is_none_or(|seen| seen.value.is_some())),
            modified: seen.and_then(|seen| seen.modified).and(self.modified),
            created: seen.and_then(|seen| seen.created).and(self.created),
            version: seen.and_then(|seen| seen.version).and(self.version),
            lease: seen.and_then(|seen| seen.lease).and(self.lease),
        }
    }
}
