//! The client for servers that use MySQL's protocol.

mod handshake;
pub(super) mod login;
mod option_files;
mod replication;
pub(super) mod wire;

use futures_util::future::BoxFuture;

use self::login::{MysqlLogin, SYSTEM_FILES};
use super::dialect::{DatabaseProduct, Dialect, Feature, PromisedConsistency};
use super::service::SqlService;
use super::settings;
use super::wire::{SqlConnection, SqlError, sanitize_server_text, try_query};
use crate::{Api, EnvVarLookup, Isolation};

pub(crate) static API: Api = Api {
    name: "mysql",
    schemes: &["mysql", "mariadb", "mysql2"],
    node_url: "mysql://root@{client}",
    open: |endpoints, options| {
        // A new server has no database for tables.
        let new_database = options.owns_servers && endpoints.iter().any(|endpoint| endpoint.url.path.is_empty());
        let sources: (EnvVarLookup<'_>, _) = (&settings::non_empty_env_var, SYSTEM_FILES);
        let login =
            |endpoint| Ok(Box::new(MysqlLogin::new(endpoint, (!options.owns_servers).then_some(sources))?) as _);
        SqlService::open(
            &DIALECT,
            endpoints.into_iter().map(login),
            options,
            new_database.then_some("tribunal"),
        )
    },
    workloads: super::WORKLOADS,
    rate: super::RATE,
    keys: super::KEYS,
    clients: super::CLIENTS,
};

pub(super) static DIALECT: Dialect = Dialect {
    features: &[
        Feature::OnDuplicateKey,
        Feature::ForUpdate,
        Feature::Savepoint,
        Feature::Ranges,
        Feature::Delete,
        Feature::InsertSelect,
    ],
    begin: |level| {
        vec![
            format!("SET TRANSACTION ISOLATION LEVEL {}", level.sql()),
            "START TRANSACTION".to_owned(),
        ]
    },
    // At SERIALIZABLE, reads take locks, which can deadlock with the commit order of a parallel applier.
    replica_level_max: Isolation::RepeatableRead,
    writable_role: replication::query_writable_server_role,
    write_group: replication::query_write_group,
    publications: &[],
    is_read_only: "SELECT @@read_only",
    permission_checks: &[
        "CREATE TABLE {} (twice INT, twice INT)",
        "DROP TABLE {}",
        "SELECT 1 FROM {}",
        "INSERT INTO {} VALUES (1)",
        "UPDATE {} SET val = 1",
    ],
    has_level_dependent_writes: true,
    account: Some("SHOW CREATE USER CURRENT_USER()"),
    engine_without_transactions: Some(
        "SELECT engine FROM information_schema.tables JOIN information_schema.engines USING (engine) \
         WHERE table_schema = {} AND table_name = '{table}' AND transactions = 'NO'",
    ),
    current_schema: "DATABASE()",
    flush: "FLUSH LOCAL ENGINE LOGS",
    identify: identify_product,
    // 3101 is a failed certification in Group Replication. 8002 and 9007 are write conflicts in TiDB.
    conflicts: &["1213", "1020", "1205", "1062", "3101", "8002", "9007"],
    duplicate_key: &["1062"],
    failed_commits: &["1213", "1020", "1047", "3101", "8002", "9007"],
    denials: &["1044", "1142", "1290"],
};

fn identify_product(wire: &mut dyn SqlConnection) -> BoxFuture<'_, Result<DatabaseProduct, SqlError>> {
    Box::pin(async move {
        let version = sanitize_server_text(wire.query("SELECT VERSION()").await?.first_value());
        let number = version.split('-').next().unwrap_or_default();
        let is_mariadb = version.contains("MariaDB");
        // Compatible servers report a version of MySQL, but not the same one for InnoDB.
        let is_mysql = query_system_variable(wire, "innodb_version")
            .await?
            .is_some_and(|own| own.starts_with(number));
        let mut product = DatabaseProduct::unknown(match (is_mariadb, is_mysql) {
            (true, _) => format!("MariaDB {number}"),
            (_, true) => format!("MySQL {number}"),
            _ => format!(
                "{} {version}",
                query_system_variable(wire, "version_comment")
                    .await?
                    .unwrap_or_default()
            ),
        });
        product.is_known = is_mariadb || is_mysql;
        if is_mariadb
            && is_on(
                query_system_variable(wire, "innodb_snapshot_isolation")
                    .await?
                    .as_deref(),
            )
        {
            product.name.push_str(" with innodb_snapshot_isolation");
            product.set_promised_consistency(Isolation::RepeatableRead, PromisedConsistency::SnapshotIsolation);
        }
        if is_on(query_system_variable(wire, "wsrep_on").await?.as_deref()) {
            // Galera compares only the writes of transactions on different nodes.
            product.name.push_str(" (Galera)");
            product.set_promised_consistency(Isolation::Serializable, PromisedConsistency::SnapshotIsolation);
        }
        if is_multi_primary_group(wire).await? {
            // Members compare only writes, and may apply unrelated transactions in different orders.
            product.name.push_str(" (multi-primary Group Replication)");
            product.set_promised_consistency(Isolation::Serializable, PromisedConsistency::ReadCommitted);
            let consistency = query_system_variable(wire, "group_replication_consistency").await?;
            product.has_stale_primaries =
                !matches!(consistency.as_deref(), Some("BEFORE" | "AFTER" | "BEFORE_AND_AFTER"));
            product.diverges_after_savepoints = true;

            let checks = "group_replication_enforce_update_everywhere_checks";
            product.serializable_obstacle =
                is_on(query_system_variable(wire, checks).await?.as_deref()).then_some(checks);
        }
        // Only the optimistic transactions of TiDB write to their snapshot.
        if version.contains("TiDB")
            && query_system_variable(wire, "tidb_txn_mode").await?.as_deref() == Some("optimistic")
        {
            product.is_known = true;
            product.set_promised_consistency(Isolation::RepeatableRead, PromisedConsistency::SnapshotIsolation);
        }
        // Each shard has its own transaction.
        if version.contains("Vitess") {
            product.is_known = true;
            product.set_promised_consistency(Isolation::Serializable, PromisedConsistency::ReadCommitted);
        }
        Ok(product)
    })
}

async fn is_multi_primary_group(wire: &mut dyn SqlConnection) -> Result<bool, SqlError> {
    let single_primary_mode = query_system_variable(wire, "group_replication_single_primary_mode").await?;
    if !matches!(single_primary_mode.as_deref(), Some("0" | "OFF")) {
        return Ok(false);
    }
    let group = query_system_variable(wire, "group_replication_group_name").await?;
    Ok(group.is_some_and(|name| !name.is_empty() && name != "NULL"))
}

/// Returns a system variable, or `None` if the server does not have it.
async fn query_system_variable(wire: &mut dyn SqlConnection, name: &str) -> Result<Option<String>, SqlError> {
    let rows = try_query(wire, &format!("SELECT @@{name}")).await?;
    Ok(rows.map(|rows| sanitize_server_text(rows.first_value())))
}

fn is_on(value: Option<&str>) -> bool {
    matches!(value, Some("1" | "ON"))
}
