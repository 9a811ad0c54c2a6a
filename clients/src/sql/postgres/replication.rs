//! Reads how a PostgreSQL server replicates. By default, every user may read these catalogs.

use futures_util::future::BoxFuture;

use crate::sql::topology::Role;
use crate::sql::wire::{SqlError, Wire, try_query};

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

pub(super) fn writable_role(wire: &mut dyn Wire) -> BoxFuture<'_, Result<Role, SqlError>> {
    Box::pin(async move {
        Ok(match try_query(wire, SUBSCRIPTIONS).await? {
            Some(subscriptions) if subscriptions.rows.is_empty() => Role::Source,
            Some(_) => Role::Subscriber,
            None => Role::Unknown,
        })
    })
}

pub(super) fn write_group(wire: &mut dyn Wire) -> BoxFuture<'_, Result<Option<String>, SqlError>> {
    Box::pin(async move {
        let version = wire.query("SELECT version()").await?;
        match DISTRIBUTED.into_iter().find(|name| version.value().contains(name)) {
            Some(name) => Ok(Some(name.to_owned())),
            None => Ok(try_query(wire, IDENTITY).await?.map(|rows| rows.value().to_owned())),
        }
    })
}
