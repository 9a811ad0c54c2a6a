//! Decides which servers a run may write to.
//!
//! A replica may accept writes, and its replication stops at the first one that conflicts. Accepting writes is
//! therefore not enough to make a server a primary, unless the run started it.

use super::dialect::Dialect;
use super::settings::PRIMARY;
use super::wire::{SqlConnection, SqlError, try_query};
use crate::{ClientError, Url};

/// The part that a server has in replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(all(feature = "postgres", feature = "mysql")),
    expect(dead_code, reason = "each dialect has only some")
)]
pub(super) enum ReplicationRole {
    /// It replicates from no other server.
    Source,
    /// It shows no sign of being a replica, but its replication status cannot be read.
    Unknown,
    /// It rejects writes.
    ReadOnly,
    /// It replicates from another server, but accepts writes.
    WritableReplica,
    /// It replicates the rows of existing tables, so it would not receive the tables of a run.
    Subscriber,
}

impl ReplicationRole {
    pub(crate) async fn query_server(dialect: &Dialect, wire: &mut dyn SqlConnection) -> Result<Self, SqlError> {
        match is_read_only(dialect, wire).await? {
            true => Ok(Self::ReadOnly),
            false => (dialect.writable_role)(wire).await,
        }
    }

    fn may_be_primary(self) -> bool {
        matches!(self, Self::Source | Self::Unknown)
    }
}

/// Returns true if a server accepts no writes. One that does not understand the query accepts them.
async fn is_read_only(dialect: &Dialect, wire: &mut dyn SqlConnection) -> Result<bool, SqlError> {
    let rows = try_query(wire, dialect.is_read_only).await?;
    Ok(rows.is_some_and(|rows| !matches!(rows.first_value(), "f" | "false" | "0" | "OFF")))
}

/// The condition for writing to a server. It is checked for each new connection, because a failover changes roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteRule {
    /// For a server that the run started, or that the user declared to be a primary.
    UnlessReadOnly,
    UnlessReplica,
    /// For a writable replica, whose status must prove that it no longer is one.
    IfPromoted,
    Never,
}

impl WriteRule {
    /// Returns true if the run may write to the server now.
    pub(crate) async fn allows_writes(self, dialect: &Dialect, wire: &mut dyn SqlConnection) -> Result<bool, SqlError> {
        Ok(match self {
            Self::UnlessReadOnly => !is_read_only(dialect, wire).await?,
            Self::UnlessReplica => ReplicationRole::query_server(dialect, wire).await?.may_be_primary(),
            Self::IfPromoted => ReplicationRole::query_server(dialect, wire).await? == ReplicationRole::Source,
            Self::Never => false,
        })
    }
}

/// A server that was running before the run.
pub(super) struct Server<'a> {
    pub url: &'a Url,
    pub role: ReplicationRole,
    /// The result of [`Dialect::write_group`].
    pub write_group: Option<String>,
    pub is_declared_primary: bool,
}

impl Server<'_> {
    fn shares_writes_with(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (self.write_group.is_some() && self.write_group == other.write_group)
    }
}

/// The reason why no choice of primaries is safe.
#[derive(Debug, thiserror::Error)]
pub(super) enum TopologyError {
    #[error("no server accepts writes; add the URL of the primary")]
    ReadOnly,
    #[error(
        "{0} replicates from another server, and writing to it could break its replication; use the URL of the \
         primary, or add the URL parameter {PRIMARY}=on to write to it anyway"
    )]
    OnlyReplicas(Box<Url>),
    #[error(
        "{0} and {1} both accept writes, but one may be a replica, whose replication a write could break; add the URL \
         parameter {PRIMARY}=on to each primary"
    )]
    Ambiguous(Box<Url>, Box<Url>),
    #[error("{0} is a logical subscriber, which would not receive the run's tables; remove its URL")]
    Subscriber(Box<Url>),
}

impl From<TopologyError> for ClientError {
    fn from(error: TopologyError) -> Self {
        // Only the error of a server is retried, while a new cluster elects its primary.
        match error {
            TopologyError::ReadOnly => Self::Server(error.to_string()),
            _ => Self::Setting(error.to_string()),
        }
    }
}

/// Returns the rule for each server. At least one of them allows writes.
pub(super) fn write_rules(servers: &[Server<'_>]) -> Result<Vec<WriteRule>, TopologyError> {
    let primary = choose_primary(servers)?;
    let rules = servers.iter().map(|server| match server.role {
        _ if server.is_declared_primary => Ok(WriteRule::UnlessReadOnly),
        ReplicationRole::ReadOnly => Ok(WriteRule::UnlessReplica),
        ReplicationRole::WritableReplica => Ok(WriteRule::IfPromoted),
        ReplicationRole::Subscriber => Err(TopologyError::Subscriber(server.url.clone().into())),
        _ if server.shares_writes_with(primary) => Ok(WriteRule::UnlessReplica),
        _ => Ok(WriteRule::Never),
    });
    rules.collect()
}

/// Returns a primary. The order of the URLs is no evidence, since a replica may come first.
fn choose_primary<'a>(servers: &'a [Server<'a>]) -> Result<&'a Server<'a>, TopologyError> {
    let writable = || servers.iter().filter(|server| server.role != ReplicationRole::ReadOnly);
    if let Some(declared) = writable().find(|server| server.is_declared_primary) {
        return Ok(declared);
    }

    // If one member of a cluster replicates from elsewhere, the whole cluster is a replica.
    let replicas = || writable().filter(|server| !server.role.may_be_primary());
    let mut candidates = writable().filter(|server| !replicas().any(|replica| replica.shares_writes_with(server)));
    let Some(first) = candidates.next() else {
        return Err(match replicas().next() {
            Some(replica) => TopologyError::OnlyReplicas(replica.url.clone().into()),
            None => TopologyError::ReadOnly,
        });
    };

    match candidates.find(|other| !other.shares_writes_with(first)) {
        Some(other) => Err(TopologyError::Ambiguous(
            first.url.clone().into(),
            other.url.clone().into(),
        )),
        None => Ok(first),
    }
}

#[cfg(all(test, feature = "postgres", feature = "mysql"))]
mod tests {
    use std::assert_matches;

    use super::ReplicationRole::{ReadOnly, Source, Unknown, WritableReplica};
    use super::WriteRule::{IfPromoted, Never, UnlessReadOnly, UnlessReplica};
    use super::*;

    /// Returns the rules for servers with these roles and write groups, of which the `declared` ones are primaries.
    fn write_rules_for_roles(
        servers: &[(ReplicationRole, Option<&str>)],
        declared: &[usize],
    ) -> Result<Vec<WriteRule>, TopologyError> {
        let url = "mysql://host/test".parse().unwrap();
        let servers = servers.iter().enumerate().map(|(index, (role, group))| Server {
            url: &url,
            role: *role,
            write_group: group.map(str::to_owned),
            is_declared_primary: declared.contains(&index),
        });
        write_rules(&Vec::from_iter(servers))
    }

    #[test]
    fn multiple_primaries_must_share_cluster_or_be_declared() {
        let cluster = [(Unknown, Some("a")); 2];
        assert_eq!(write_rules_for_roles(&cluster, &[]).unwrap(), [UnlessReplica; 2]);

        for unrelated in [[(Unknown, None); 2], [(Source, Some("a")), (Source, Some("b"))]] {
            assert_matches!(
                write_rules_for_roles(&unrelated, &[]),
                Err(TopologyError::Ambiguous(..))
            );
            assert_eq!(
                write_rules_for_roles(&unrelated, &[1]).unwrap(),
                [Never, UnlessReadOnly]
            );
            assert_eq!(write_rules_for_roles(&unrelated, &[0, 1]).unwrap(), [UnlessReadOnly; 2]);
        }
    }

    #[test]
    fn cluster_is_replica_if_any_member_replicates_from_outside() {
        let servers = [(Source, Some("a")), (WritableReplica, Some("a")), (Unknown, None)];
        assert_eq!(
            write_rules_for_roles(&servers, &[]).unwrap(),
            [Never, IfPromoted, UnlessReplica]
        );
        assert_matches!(
            write_rules_for_roles(&servers[..2], &[]),
            Err(TopologyError::OnlyReplicas(_))
        );
    }

    #[test]
    fn rejects_read_only_server_declared_as_primary() {
        assert_matches!(
            write_rules_for_roles(&[(ReadOnly, None)], &[0]),
            Err(TopologyError::ReadOnly)
        );
    }
}
