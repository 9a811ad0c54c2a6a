//! Reads how a PostgreSQL server replicates. By default, every user may read these catalogs.

use futures_util::future::BoxFuture;

use crate::sql::topology::ReplicationRole;
use crate::sql::wire::{SqlConnection, SqlError, try_query};

/// The publications of all tables, and those of the schema in which the run creates its tables. The queries are
/// separate because the second catalog exists only since PostgreSQL 15.
pub(super) const PUBLICATIONS: &[&str] = &[
    "SELECT pubname FROM pg_catalog.pg_publication WHERE puballtables",
    "SELECT pubname FROM pg_catalog.pg_publication p \
     JOIN pg_catalog.pg_publication_namespace ON pnpubid = p.oid \
     JOIN pg_catalog.pg_namespace n ON pnnspid = n.oid WHERE nspname = {}",
];

const SUBSCRIPTIONS: &str = "SELECT subname FROM pg_catalog.pg_subscription \
     JOIN pg_catalog.pg_database d ON subdbid = d.oid WHERE datname = current_database()";

/// The start time, in microseconds, distinguishes a server from its copies.
const IDENTITY: &str = "SELECT extract(epoch FROM pg_postmaster_start_time())::text || ' ' || current_database()";

/// Parts of the versions of databases in which every node accepts writes.
const DISTRIBUTED: [&str; 2] = ["CockroachDB", "-YB-"];

pub(super) fn query_writable_server_role(
    wire: &mut dyn SqlConnection,
) -> BoxFuture<'_, Result<ReplicationRole, SqlError>> {
    Box::pin(async move {
        Ok(match try_query(wire, SUBSCRIPTIONS).await? {
            Some(subscriptions) if subscriptions.rows.is_empty() => ReplicationRole::Source,
            Some(_) => ReplicationRole::Subscriber,
            None => ReplicationRole::Unknown,
        })
    })
}

pub(super) fn query_write_group(wire: &mut dyn SqlConnection) -> BoxFuture<'_, Result<Option<String>, SqlError>> {
    Box::pin(async move {
        let version = wire.query("SELECT version()").await?;
        match DISTRIBUTED
            .into_iter()
            .find(|name| version.first_value().contains(name))
        {
            Some(name) => Ok(Some(name.to_owned())),
            None => Ok(try_query(wire, IDENTITY)
                .await?
                .map(|rows| rows.first_value().to_owned())),
        }
    })
}
