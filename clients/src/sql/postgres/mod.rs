//! The client for servers that use PostgreSQL's protocol.

mod files;
mod handshake;
pub(super) mod login;
mod replication;
pub(super) mod wire;

use futures_util::future::BoxFuture;

use self::login::PostgresLogin;
use super::dialect::{DatabaseProduct, Dialect, Feature, PromisedConsistency};
use super::service::SqlService;
use super::settings::non_empty_env_var;
use super::wire::{SqlConnection, SqlError, sanitize_server_text};
use crate::{Api, Isolation};

pub(crate) static API: Api = Api {
    name: "postgres",
    schemes: &["postgres", "postgresql", "cockroachdb", "yugabytedb"],
    node_url: "postgres://postgres@{client}/postgres?sslmode=prefer",
    open: |endpoints, options| {
        let logins = endpoints
            .into_iter()
            .map(|endpoint| Ok(Box::new(PostgresLogin::new(endpoint, &non_empty_env_var)?) as _));
        SqlService::open(&DIALECT, logins, options, None)
    },
    workloads: super::WORKLOADS,
    rate: super::RATE,
    keys: super::KEYS,
    clients: super::CLIENTS,
};

pub(super) static DIALECT: Dialect = Dialect {
    features: &[
        Feature::OnConflict,
        Feature::Merge,
        Feature::ForUpdate,
        Feature::Savepoint,
        Feature::Ranges,
        Feature::Delete,
        Feature::InsertSelect,
        Feature::Sleep,
        Feature::PlannerSettings,
        Feature::LockTimeout,
        Feature::DeadlockTimeout,
    ],
    begin: |level| vec![format!("BEGIN ISOLATION LEVEL {}", level.sql())],
    // A standby rejects SERIALIZABLE.
    replica_level_max: Isolation::RepeatableRead,
    writable_role: replication::query_writable_server_role,
    write_group: replication::query_write_group,
    publications: replication::PUBLICATIONS,
    is_read_only: "SELECT pg_is_in_recovery()",
    // The creator of a table has every permission on it.
    permission_checks: &["CREATE TABLE {} (twice INT, twice INT)"],
    has_level_dependent_writes: false,
    account: None,
    engine_without_transactions: None,
    current_schema: "current_schema()",
    flush: "CHECKPOINT",
    identify: identify_product,
    conflicts: &["40001", "40P01", "23505", "55P03"],
    duplicate_key: &["23505"],
    failed_commits: &["40001", "40P01", "23505", "25006", "25P02"],
    denials: &["42501", "25006", "3F000"],
};

fn identify_product(wire: &mut dyn SqlConnection) -> BoxFuture<'_, Result<DatabaseProduct, SqlError>> {
    Box::pin(async move {
        Ok(product_from_version(&sanitize_server_text(
            wire.query("SELECT version()").await?.first_value(),
        )))
    })
}

fn product_from_version(version: &str) -> DatabaseProduct {
    let name = version.split(" on ").next().and_then(|name| name.split(" (").next());
    let name = name.unwrap_or(version);
    let mut product = DatabaseProduct::unknown(match name.split_once("-YB-") {
        Some((_, release)) => format!("YugabyteDB {release}"),
        None => name.to_owned(),
    });

    // Compatible servers imitate the start of this text, and only YugabyteDB also has its end.
    product.is_known =
        version.starts_with("PostgreSQL ") && version.contains("compiled by") || version.starts_with("CockroachDB ");
    if product.is_known {
        // All three have these levels, or run a stronger one instead. Source: https://github.com/ept/hermitage
        product.set_promised_consistency(Isolation::ReadUncommitted, PromisedConsistency::ReadCommitted);
        product.set_promised_consistency(Isolation::RepeatableRead, PromisedConsistency::SnapshotIsolation);
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_isolation_is_expected_only_of_known_products() {
        for (version, name) in [
            (
                "PostgreSQL 15.8 (Debian 15.8-0) on x86_64, compiled by gcc",
                "PostgreSQL 15.8",
            ),
            (
                "PostgreSQL 11.2-YB-2.20.1 on x86_64, compiled by clang",
                "YugabyteDB 2.20.1",
            ),
            ("CockroachDB CCL v24.1 (x86_64)", "CockroachDB CCL v24.1"),
        ] {
            let known = product_from_version(version);
            assert_eq!(
                (&*known.name, known.promises[2]),
                (name, PromisedConsistency::SnapshotIsolation)
            );
        }

        let other = product_from_version("PostgreSQL 15.5");
        assert_eq!(
            (other.is_known, other.promises[2]),
            (false, PromisedConsistency::ReadCommitted)
        );
    }
}
