//! The differences between servers: their statements, their error codes, and what their isolation levels promise.

use futures_util::future::BoxFuture;

use super::topology::ReplicationRole;
use super::wire::{SqlConnection, SqlError};
use crate::Isolation;

/// A function that reads a fact about a server, without changing anything.
type ServerQueryFn<T> = fn(&mut dyn SqlConnection) -> BoxFuture<'_, Result<T, SqlError>>;

/// The SQL and the error codes of one protocol.
pub(super) struct Dialect {
    /// The optional statements that its servers may support.
    pub features: &'static [Feature],
    /// Returns the statements that start a transaction.
    pub begin: fn(Isolation) -> Vec<String>,
    /// The strongest level at which a replica is read.
    pub replica_level_max: Isolation,
    /// A query that returns `t` or `1` on a server that accepts no writes.
    pub is_read_only: &'static str,
    /// Returns the role of a server that accepts writes.
    pub writable_role: ServerQueryFn<ReplicationRole>,
    /// Returns a name that two connections share if both may write: that of a multi-primary cluster, or else that of
    /// the server itself.
    pub write_group: ServerQueryFn<Option<String>>,
    /// Queries for the names of the publications that would include a new table in the schema `{}`.
    pub publications: &'static [&'static str],
    /// Statements about the missing table `{}`. Each one fails without an effect, with one of the `denials` if the
    /// user lacks a permission.
    pub permission_checks: &'static [&'static str],
    /// True if settings can make a server reject writes at some levels only, as MySQL's `binlog_format` does.
    pub has_level_dependent_writes: bool,
    /// A query for the definition of the current account, if that can have quotas.
    pub account: Option<&'static str>,
    /// A query for the storage engine of the table `{table}` in the schema `{}`, if that engine has no transactions.
    pub engine_without_transactions: Option<&'static str>,
    /// An expression for the schema of a table whose name has none.
    pub current_schema: &'static str,
    /// A statement that makes all commits durable.
    pub flush: &'static str,
    pub identify: ServerQueryFn<DatabaseProduct>,
    /// The errors that concurrent transactions cause.
    pub conflicts: &'static [&'static str],
    pub duplicate_key: &'static [&'static str],
    /// The errors of `COMMIT` that prove that the transaction has no effect. Any other one is indeterminate.
    pub failed_commits: &'static [&'static str],
    pub denials: &'static [&'static str],
}

/// A statement that not every compatible server supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "MySQL has only some"))]
pub(super) enum Feature {
    OnConflict,
    OnDuplicateKey,
    Merge,
    ForUpdate,
    Savepoint,
    Ranges,
    Delete,
    InsertSelect,
    Sleep,
    PlannerSettings,
    LockTimeout,
    DeadlockTimeout,
}

impl Feature {
    /// The [`Self::PlannerSettings`] that force a bitmap scan and an index scan. Each has its own code for locking.
    pub(crate) const SCAN_SETTINGS: [&str; 2] = [
        "SET LOCAL enable_seqscan = off; SET LOCAL enable_indexscan = off",
        "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off",
    ];

    /// The features with which a row can be inserted or updated.
    pub(crate) const UPSERTS: [Self; 4] = [Self::OnConflict, Self::OnDuplicateKey, Self::Merge, Self::Savepoint];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::OnConflict => "ON CONFLICT",
            Self::OnDuplicateKey => "ON DUPLICATE KEY",
            Self::Merge => "MERGE",
            Self::ForUpdate => "FOR UPDATE",
            Self::Savepoint => "SAVEPOINT",
            Self::Ranges => "ranges",
            Self::Delete => "DELETE",
            Self::InsertSelect => "INSERT SELECT",
            Self::Sleep => "pg_sleep",
            Self::PlannerSettings => "planner settings",
            Self::LockTimeout => "lock_timeout",
            Self::DeadlockTimeout => "deadlock_timeout",
        }
    }

    /// Returns the setting that each transaction starts with. By default, PostgreSQL lets a deadlock block its keys for
    /// a second. The settings are local, because a connection pool would pass those of a session on to other users.
    pub(crate) fn transaction_setting(self) -> Option<&'static str> {
        match self {
            Self::LockTimeout => Some("SET LOCAL lock_timeout = 100"),
            Self::DeadlockTimeout => Some("SET LOCAL deadlock_timeout = 10"),
            _ => None,
        }
    }
}

/// A consistency model that an isolation level can promise, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PromisedConsistency {
    ReadUncommitted,
    ReadCommitted,
    SnapshotIsolation,
    Serializable,
}

impl PromisedConsistency {
    /// Returns the name of the model.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read-uncommitted",
            Self::ReadCommitted => "read-committed",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::Serializable => "serializable",
        }
    }
}

/// The software that a server runs.
pub(super) struct DatabaseProduct {
    /// The name and the version.
    pub name: String,
    /// True if `promises` comes from its documentation.
    pub is_known: bool,
    /// The promise of each of [`Isolation::ALL`].
    pub promises: [PromisedConsistency; 4],
    /// True if a primary may not have the writes that another one has acknowledged yet.
    pub has_stale_primaries: bool,
    /// True if a known bug lets a savepoint make the replicas diverge.
    pub diverges_after_savepoints: bool,
    /// A setting that forbids SERIALIZABLE, but not for temporary tables.
    pub serializable_obstacle: Option<&'static str>,
}

impl DatabaseProduct {
    /// Describes a server with the weakest usual promises, which are those of MySQL. Its REPEATABLE READ allows lost
    /// updates and read skew in a transaction that writes.
    pub(crate) fn unknown(name: String) -> Self {
        use PromisedConsistency::{ReadCommitted, ReadUncommitted, Serializable};
        Self {
            name,
            is_known: false,
            promises: [ReadUncommitted, ReadCommitted, ReadCommitted, Serializable],
            has_stale_primaries: false,
            diverges_after_savepoints: false,
            serializable_obstacle: None,
        }
    }

    pub(crate) fn set_promised_consistency(&mut self, level: Isolation, promise: PromisedConsistency) {
        self.promises[level as usize] = promise;
    }
}
