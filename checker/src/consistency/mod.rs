//! Consistency models that a history can be checked by.
//!
//! A specification defines an object; a model defines which orders of its operations may explain a history. The models
//! of transactions are those of Adya (1999), with the sessions and real time of Cerone and Gotsman (2018) and of Elle's
//! hierarchy, as far as a history without predicates tells them apart.

use tribunal_history::{AnomalyClass, named_enum};

mod aliases;

named_enum! {
    /// A consistency model. Its name is also the ID of its property.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[non_exhaustive]
    pub enum Consistency: (&'static str, &'static str) {
        /// Each operation takes effect at one moment between its invocation and its completion, key by key.
        Linearizable = "linearizable" => (
            "Linearizable, per key",
            "each operation takes effect at one instant between its invocation and its response, checked per key",
        ),
        /// One order explains all operations on all keys, and keeps each client's order.
        Sequential = "sequential" => (
            "Sequentially consistent",
            "one total order of all operations on all keys that preserves each client's order",
        ),
        /// A client reads no older value of a key than it read before.
        MonotonicReads = "monotonic-reads" => (
            "Monotonic reads, per key",
            "a client never reads an older value of a key than it has already read",
        ),
        /// A client's write to a key is newer than its earlier ones.
        MonotonicWrites = "monotonic-writes" => (
            "Monotonic writes, per key",
            "a client's writes to a key take effect in the order in which it sent them",
        ),
        /// A client reads no older value of a key than it wrote before.
        ReadYourWrites = "read-your-writes" => (
            "Read your writes, per key",
            "a client never reads an older value of a key than it has written",
        ),
        /// A client's write to a key is newer than what it read there before.
        WritesFollowReads = "writes-follow-reads" => (
            "Writes follow reads, per key",
            "a client's write to a key is ordered after the values that it has read",
        ),
        /// Linearizable, but a read marked serializable may return any state that existed before it ended.
        SerializableReads = "serializable-reads" => (
            "Linearizable, except for serializable reads",
            "linearizable, except that reads marked serializable may return any earlier state",
        ),
        /// An invariant of the whole workload, such as a constant total.
        Invariant = "invariant" => (
            "The workload's invariant",
            "an invariant of the whole workload, such as a constant total",
        ),
        /// Transactions: writes are applied in one order, nothing else.
        ReadUncommitted = "read-uncommitted" => (
            "Read uncommitted",
            "transactions: writes are applied in one order (no dirty writes)",
        ),
        /// Read uncommitted, and no transaction reads aborted or intermediate writes.
        ReadCommitted = "read-committed" => (
            "Read committed",
            "transactions: read uncommitted, and no aborted or intermediate writes are visible",
        ),
        /// Each transaction reads from one snapshot, and of two that conflict on a key only one commits.
        SnapshotIsolation = "snapshot-isolation" => (
            "Snapshot isolation",
            "transactions: each reads from one snapshot, and only one of two conflicting writers commits",
        ),
        /// Snapshot isolation, and the snapshot includes the same client's earlier transactions.
        StrongSessionSnapshotIsolation = "strong-session-snapshot-isolation" => (
            "Strong session snapshot isolation",
            "snapshot isolation, and each snapshot includes the client's earlier transactions",
        ),
        /// Snapshot isolation, and the snapshot includes everything that ended before the transaction began.
        StrongSnapshotIsolation = "strong-snapshot-isolation" => (
            "Strong snapshot isolation",
            "snapshot isolation, and each snapshot includes all transactions that had already completed",
        ),
        /// One order explains all transactions.
        Serializable = "serializable" => (
            "Serializable",
            "transactions: the results match some serial order",
        ),
        /// Serializable, and the transactions on each single key respect real time.
        SerializableLinearizablePerKey = "serializable-linearizable-per-key" => (
            "Serializable, linearizable per key",
            "serializable, and the operations on each key respect real-time order",
        ),
        /// Serializable in an order that keeps each client's order.
        StrongSessionSerializable = "strong-session-serializable" => (
            "Strong session serializable",
            "serializable, in an order that preserves each client's order",
        ),
        /// Serializable in an order that respects real time.
        StrictSerializable = "strict-serializable" => (
            "Strict serializable",
            "serializable, in an order that respects real time",
        ),
        /// Read committed, and a transaction that sees one write of another sees all of them (Bailis et al. 2014).
        ReadAtomic = "read-atomic" => (
            "Read atomic",
            "transactions: read committed, and each sees all or none of another transaction's writes",
        ),
        /// Read atomic, and a transaction sees the earlier ones of its client.
        StrongSessionReadAtomic = "strong-session-read-atomic" => (
            "Strong session read atomic",
            "read atomic, and each transaction sees its client's earlier transactions",
        ),
        /// A transaction sees everything that its client did or saw before, and everything that those had seen.
        Causal = "causal" => (
            "Causally consistent",
            "transactions: each sees everything that causally precedes it",
        ),
        /// Adya's PL-2.99. It differs from serializability only in allowing phantoms in the reads of ranges.
        RepeatableRead = "repeatable-read" => (
            "Repeatable read",
            "transactions: serializable except for predicates; for PostgreSQL's level, use snapshot-isolation",
        ),
        /// Each read of a counter is between the least and the greatest value that the additions allow.
        CounterBounds = "counter-bounds" => (
            "Counter reads within their bounds",
            "a counter read includes every increment acknowledged before it, and none that started after it",
        ),
    }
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

    /// Models for transactions that the cycles of a dependency graph decide, weaker before stronger.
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

    /// Returns the title of the property in reports.
    pub fn title(self) -> &'static str {
        self.details().0
    }

    /// Returns the phrase for a history that satisfies the model, such as `linearizable`.
    pub fn adjective(self) -> String {
        match self {
            Self::Linearizable | Self::Serializable | Self::StrongSessionSerializable | Self::StrictSerializable => {
                self.name().replace('-', " ")
            }
            Self::SerializableLinearizablePerKey => "serializable, linearizable per key,".to_owned(),
            Self::Causal => "causally consistent".to_owned(),
            Self::Invariant => "consistent with the workload's invariant".to_owned(),
            _ => format!("consistent with {}", self.name().replace('-', " ")),
        }
    }

    /// Returns the phrase for a history that violates the model, such as `not linearizable`.
    pub fn violated(self) -> String {
        match self {
            Self::Linearizable
            | Self::Serializable
            | Self::StrongSessionSerializable
            | Self::StrictSerializable
            | Self::Causal => {
                format!("not {}", self.adjective())
            }
            Self::SerializableLinearizablePerKey => "not serializable, or not linearizable per key".to_owned(),
            _ => format!("{} violated", self.name().replace('-', " ")),
        }
    }

    /// Returns a one-line summary.
    pub fn summary(self) -> &'static str {
        self.details().1
    }

    /// Returns true if every history of this model is also one of `weaker`. Reflexive.
    pub fn implies(self, weaker: Self) -> bool {
        let direct: &[Self] = match self {
            Self::Linearizable => &[Self::Sequential, Self::SerializableReads, Self::CounterBounds],
            Self::Sequential => &[
                Self::MonotonicReads,
                Self::MonotonicWrites,
                Self::ReadYourWrites,
                Self::WritesFollowReads,
            ],
            Self::MonotonicReads
            | Self::MonotonicWrites
            | Self::ReadYourWrites
            | Self::WritesFollowReads
            | Self::SerializableReads
            | Self::Invariant
            | Self::CounterBounds
            | Self::ReadUncommitted => &[],
            Self::ReadCommitted => &[Self::ReadUncommitted],
            Self::ReadAtomic => &[Self::ReadCommitted],
            Self::StrongSessionReadAtomic | Self::SnapshotIsolation => &[Self::ReadAtomic],
            Self::Causal => &[Self::StrongSessionReadAtomic],
            Self::StrongSessionSnapshotIsolation => &[Self::SnapshotIsolation, Self::Causal],
            Self::StrongSnapshotIsolation => &[Self::StrongSessionSnapshotIsolation],
            Self::RepeatableRead => &[Self::SnapshotIsolation],
            Self::Serializable => &[Self::RepeatableRead],
            Self::SerializableLinearizablePerKey => &[Self::Serializable],
            Self::StrongSessionSerializable => &[Self::Serializable, Self::StrongSessionSnapshotIsolation],
            Self::StrictSerializable => &[
                Self::StrongSessionSerializable,
                Self::StrongSnapshotIsolation,
                Self::SerializableLinearizablePerKey,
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
            A::G2Item => &[Self::RepeatableRead],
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
        self.implies(Self::ReadUncommitted)
    }

    /// Returns the model by which the dependency graph is checked. The others add rules of visibility to theirs, or
    /// leave the reads of ranges out of it.
    pub(crate) fn of_graph(self) -> Self {
        match self {
            Self::ReadAtomic | Self::StrongSessionReadAtomic | Self::Causal => Self::ReadCommitted,
            Self::RepeatableRead => Self::Serializable,
            _ => self,
        }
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
        assert_eq!(Consistency::named("PL-2.99"), Some(Consistency::RepeatableRead));
        assert!(!Consistency::Serializable.implies(Consistency::StrongSessionSnapshotIsolation));
        assert!(!Consistency::StrongSnapshotIsolation.implies(Consistency::Serializable));
    }
}
