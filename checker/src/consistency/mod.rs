//! Consistency models that a history can be checked by.
//!
//! A specification defines an object; a model defines which orders of its operations may explain a history. The models
//! of transactions are those of Adya (1999), with the sessions and real time of Cerone and Gotsman (2018) and of Elle's
//! hierarchy, as far as a history without predicates tells them apart.

use std::fmt;

use tribunal_history::AnomalyClass;

mod model;

pub use model::ConsistencyModel;

/// A basic consistency model. [`ConsistencyModel`] has these and more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consistency {
    /// Each operation takes effect at one moment between its invocation and its completion, key by key.
    Linearizable,
    /// One order explains all operations on all keys, and keeps each client's order.
    Sequential,
    /// A client reads no older value of a key than it read before.
    MonotonicReads,
    /// A client's write to a key is newer than its earlier ones.
    MonotonicWrites,
    /// A client reads no older value of a key than it wrote before.
    ReadYourWrites,
    /// A client's write to a key is newer than what it read there before.
    WritesFollowReads,
    /// Linearizable, but a read marked serializable may return any state that existed before it ended.
    SerializableReads,
    /// An invariant of the whole workload, such as a constant total.
    Invariant,
    /// Transactions: writes are applied in one order, nothing else.
    ReadUncommitted,
    /// Read uncommitted, and no transaction reads aborted or intermediate writes.
    ReadCommitted,
    /// Each transaction reads from one snapshot, and of two that conflict on a key only one commits.
    SnapshotIsolation,
    /// Snapshot isolation, and the snapshot includes the same client's earlier transactions.
    StrongSessionSnapshotIsolation,
    /// Snapshot isolation, and the snapshot includes everything that ended before the transaction began.
    StrongSnapshotIsolation,
    /// One order explains all transactions.
    Serializable,
    /// Serializable, and the transactions on each single key respect real time.
    SerializableLinearizablePerKey,
    /// Serializable in an order that keeps each client's order.
    StrongSessionSerializable,
    /// Serializable in an order that respects real time.
    StrictSerializable,
}

impl Consistency {
    /// Models for objects whose operations show their values, stronger before weaker.
    pub const OF_OBJECTS: [Self; 6] = [
        Self::Linearizable,
        Self::Sequential,
        Self::MonotonicReads,
        Self::MonotonicWrites,
        Self::ReadYourWrites,
        Self::WritesFollowReads,
    ];

    /// Models for etcd, whose reads may be marked serializable, stronger before weaker.
    pub const OF_ETCD: [Self; 2] = [Self::Linearizable, Self::SerializableReads];

    /// Models for transactions, weaker before stronger.
    pub const OF_TRANSACTIONS: [Self; 8] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::SnapshotIsolation,
        Self::StrongSessionSnapshotIsolation,
        Self::StrongSnapshotIsolation,
        Self::Serializable,
        Self::StrongSessionSerializable,
        Self::StrictSerializable,
    ];

    /// All models.
    pub const ALL: [Self; 17] = [
        Self::Linearizable,
        Self::Sequential,
        Self::MonotonicReads,
        Self::MonotonicWrites,
        Self::ReadYourWrites,
        Self::WritesFollowReads,
        Self::SerializableReads,
        Self::Invariant,
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::SnapshotIsolation,
        Self::StrongSessionSnapshotIsolation,
        Self::StrongSnapshotIsolation,
        Self::Serializable,
        Self::SerializableLinearizablePerKey,
        Self::StrongSessionSerializable,
        Self::StrictSerializable,
    ];

    /// Returns the name in flags and files, which is also the id of the property.
    pub fn name(self) -> &'static str {
        match self {
            Self::Linearizable => "linearizable",
            Self::Sequential => "sequential",
            Self::MonotonicReads => "monotonic-reads",
            Self::MonotonicWrites => "monotonic-writes",
            Self::ReadYourWrites => "read-your-writes",
            Self::WritesFollowReads => "writes-follow-reads",
            Self::SerializableReads => "serializable-reads",
            Self::Invariant => "invariant",
            Self::ReadUncommitted => "read-uncommitted",
            Self::ReadCommitted => "read-committed",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::StrongSessionSnapshotIsolation => "strong-session-snapshot-isolation",
            Self::StrongSnapshotIsolation => "strong-snapshot-isolation",
            Self::Serializable => "serializable",
            Self::SerializableLinearizablePerKey => "serializable-linearizable-per-key",
            Self::StrongSessionSerializable => "strong-session-serializable",
            Self::StrictSerializable => "strict-serializable",
        }
    }

    /// Returns the title of the property in reports.
    pub fn title(self) -> &'static str {
        match self {
            Self::Linearizable => "Linearizable, per key",
            Self::Sequential => "Sequentially consistent",
            Self::MonotonicReads => "Monotonic reads, per key",
            Self::MonotonicWrites => "Monotonic writes, per key",
            Self::ReadYourWrites => "Read your writes, per key",
            Self::WritesFollowReads => "Writes follow reads, per key",
            Self::SerializableReads => "Linearizable, except for serializable reads",
            Self::Invariant => "The workload's invariant",
            Self::ReadUncommitted => "Read uncommitted",
            Self::ReadCommitted => "Read committed",
            Self::SnapshotIsolation => "Snapshot isolation",
            Self::StrongSessionSnapshotIsolation => "Strong session snapshot isolation",
            Self::StrongSnapshotIsolation => "Strong snapshot isolation",
            Self::Serializable => "Serializable",
            Self::SerializableLinearizablePerKey => "Serializable, linearizable per key",
            Self::StrongSessionSerializable => "Strong session serializable",
            Self::StrictSerializable => "Strict serializable",
        }
    }

    /// Returns the phrase for a history that satisfies the model, such as `linearizable`.
    pub fn adjective(self) -> String {
        match self {
            Self::Linearizable | Self::Serializable | Self::StrongSessionSerializable | Self::StrictSerializable => {
                self.name().replace('-', " ")
            }
            Self::SerializableLinearizablePerKey => "serializable, linearizable per key,".to_owned(),
            Self::Invariant => "consistent with the workload's invariant".to_owned(),
            _ => format!("consistent with {}", self.name().replace('-', " ")),
        }
    }

    /// Returns the phrase for a history that violates the model, such as `not linearizable`.
    pub fn violated(self) -> String {
        match self {
            Self::Linearizable | Self::Serializable | Self::StrongSessionSerializable | Self::StrictSerializable => {
                format!("not {}", self.adjective())
            }
            Self::SerializableLinearizablePerKey => "not serializable, or not linearizable per key".to_owned(),
            _ => format!("{} violated", self.name().replace('-', " ")),
        }
    }

    /// Returns a one-line summary.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Linearizable => {
                "each operation takes effect at one instant between its invocation and its response, checked per \
                 key"
            }
            Self::Sequential => "one total order of all operations on all keys that preserves each client's order",
            Self::MonotonicReads => "a client never reads an older value of a key than it has already read",
            Self::MonotonicWrites => "a client's writes to a key take effect in the order in which it sent them",
            Self::ReadYourWrites => "a client never reads an older value of a key than it has written",
            Self::WritesFollowReads => "a client's write to a key is ordered after the values that it has read",
            Self::SerializableReads => {
                "linearizable, except that reads marked serializable may return any earlier state"
            }
            Self::Invariant => "an invariant of the whole workload, such as a constant total",
            Self::ReadUncommitted => "transactions: writes are applied in one order (no dirty writes)",
            Self::ReadCommitted => "transactions: read uncommitted, and no aborted or intermediate writes are visible",
            Self::SnapshotIsolation => {
                "transactions: each reads from one snapshot, and only one of two conflicting writers commits"
            }
            Self::StrongSessionSnapshotIsolation => {
                "snapshot isolation, and each snapshot includes the client's earlier transactions"
            }
            Self::StrongSnapshotIsolation => {
                "snapshot isolation, and each snapshot includes all transactions that had already completed"
            }
            Self::Serializable => "transactions: the results match some serial order",
            Self::SerializableLinearizablePerKey => {
                "serializable, and the operations on each key respect real-time order"
            }
            Self::StrongSessionSerializable => "serializable, in an order that preserves each client's order",
            Self::StrictSerializable => "serializable, in an order that respects real time",
        }
    }

    /// Returns true if every history of this model is also one of `weaker`. Reflexive.
    pub fn implies(self, weaker: Self) -> bool {
        use Consistency::{
            Invariant, Linearizable, MonotonicReads, MonotonicWrites, ReadCommitted, ReadUncommitted, ReadYourWrites,
            Sequential, Serializable, SerializableLinearizablePerKey, SerializableReads, SnapshotIsolation,
            StrictSerializable, StrongSessionSerializable, StrongSessionSnapshotIsolation, StrongSnapshotIsolation,
            WritesFollowReads,
        };
        let direct: &[Self] = match self {
            Linearizable => &[Sequential, SerializableReads],
            Sequential => &[MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads],
            MonotonicReads | MonotonicWrites | ReadYourWrites | WritesFollowReads | SerializableReads | Invariant
            | ReadUncommitted => &[],
            ReadCommitted => &[ReadUncommitted],
            SnapshotIsolation => &[ReadCommitted],
            StrongSessionSnapshotIsolation | Serializable => &[SnapshotIsolation],
            StrongSnapshotIsolation => &[StrongSessionSnapshotIsolation],
            SerializableLinearizablePerKey => &[Serializable],
            StrongSessionSerializable => &[Serializable, StrongSessionSnapshotIsolation],
            StrictSerializable => &[
                StrongSessionSerializable,
                StrongSnapshotIsolation,
                SerializableLinearizablePerKey,
            ],
        };
        self == weaker || direct.iter().any(|model| model.implies(weaker))
    }

    /// Returns true if the anomaly cannot happen under this model of transactions.
    pub fn forbids(self, class: AnomalyClass) -> bool {
        use AnomalyClass as A;
        let weakest: &[Self] = match class {
            A::G0 | A::DuplicateElements | A::PhantomValue => &[Self::ReadUncommitted],
            A::G1a | A::G1b | A::G1c | A::DirtyUpdate | A::IncompatibleOrder => &[Self::ReadCommitted],
            A::Internal | A::LostUpdate | A::GSingle | A::GNonadjacent => &[Self::SnapshotIsolation],
            A::G2Item => &[Self::Serializable],
            A::G0Process | A::G1cProcess | A::GSingleProcess | A::GNonadjacentProcess => {
                &[Self::StrongSessionSnapshotIsolation]
            }
            A::G2ItemProcess => &[Self::StrongSessionSerializable],
            A::G0Realtime | A::G1cRealtime | A::GSingleRealtime | A::GNonadjacentRealtime => {
                &[Self::StrongSnapshotIsolation]
            }
            A::G2ItemRealtime => &[Self::StrictSerializable],
            _ => &[],
        };
        weakest.iter().any(|model| self.implies(*model))
    }

    /// Returns true for the models of objects that are weaker than linearizability.
    pub fn is_weaker(self) -> bool {
        self != Self::Linearizable && Self::OF_OBJECTS.contains(&self)
    }

    /// Returns true for the models of transactions.
    pub fn is_of_transactions(self) -> bool {
        Self::OF_TRANSACTIONS.contains(&self) || self == Self::SerializableLinearizablePerKey
    }

    /// Aliases of the models of transactions: Adya's levels, and Elle's other names.
    pub const ALIASES: [(&str, Self); 8] = [
        ("pl-1", Self::ReadUncommitted),
        ("pl-2", Self::ReadCommitted),
        ("pl-si", Self::SnapshotIsolation),
        ("pl-3", Self::Serializable),
        ("conflict-serializable", Self::Serializable),
        ("pl-ss", Self::StrictSerializable),
        ("strong-serializable", Self::StrictSerializable),
        ("strict-serializability", Self::StrictSerializable),
    ];

    /// Looks up a model by name or alias, in any case, also as an Elle keyword.
    pub fn named(name: &str) -> Option<Self> {
        let name = name.trim_start_matches(':').to_ascii_lowercase();
        let known = Self::ALL.into_iter().find(|model| model.name() == name);
        known.or_else(|| {
            Self::ALIASES
                .into_iter()
                .find(|(alias, _)| *alias == name)
                .map(|(_, model)| model)
        })
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stronger_model_forbids_all_anomalies_of_weaker_model() {
        let classes = [
            AnomalyClass::G0,
            AnomalyClass::G1a,
            AnomalyClass::Internal,
            AnomalyClass::G2Item,
            AnomalyClass::GSingleProcess,
            AnomalyClass::G0Realtime,
            AnomalyClass::G2ItemRealtime,
        ];
        for weak in Consistency::OF_TRANSACTIONS {
            for strong in Consistency::OF_TRANSACTIONS {
                for class in classes {
                    assert!(
                        !strong.implies(weak) || !weak.forbids(class) || strong.forbids(class),
                        "{weak} forbids {class}, {strong} does not"
                    );
                }
            }
            assert!(Consistency::StrictSerializable.implies(weak));
            assert_eq!(Consistency::named(weak.name()), Some(weak));
        }
        assert_eq!(Consistency::named("PL-SI"), Some(Consistency::SnapshotIsolation));
        assert_eq!(
            Consistency::named(":strong-serializable"),
            Some(Consistency::StrictSerializable)
        );
        assert_eq!(Consistency::named("repeatable-read"), None, "it is not basic");
        assert!(!Consistency::Serializable.implies(Consistency::StrongSessionSnapshotIsolation));
        assert!(!Consistency::StrongSnapshotIsolation.implies(Consistency::Serializable));
    }
}
