//! Notices the hourly quotas of MySQL's accounts. A server that enforces one looks like a server that has stopped serving.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;

use super::wire::{Rows, SqlConnection, SqlError};

const USER_LIMIT_REACHED: &str = "1226";

/// The smallest quota of statements with which a run starts. A default run sends more.
const STATEMENTS_MIN: u64 = 100_000;

const REMEDY: &str = "use an account without hourly limits, or set them to 0 with ALTER USER";

/// The first error of a run that says that its account has used up a quota.
#[derive(Clone, Default)]
pub(super) struct QuotaWatch(Arc<OnceLock<String>>);

struct WatchedConnection(Box<dyn SqlConnection>, QuotaWatch);

impl QuotaWatch {
    /// Examines the result of a login, and those of all statements on its connection.
    pub(crate) fn watch(
        &self,
        login: Result<Box<dyn SqlConnection>, SqlError>,
    ) -> Result<Box<dyn SqlConnection>, SqlError> {
        let wire = login.inspect_err(|error| self.examine(error))?;
        Ok(Box::new(WatchedConnection(wire, self.clone())))
    }

    pub(crate) fn exhaustion(&self) -> Option<String> {
        Some(format!("the account has used up a quota: {}; {REMEDY}", self.0.get()?))
    }

    fn examine(&self, error: &SqlError) {
        // The limit on simultaneous connections has the same code, but ends as soon as one is closed.
        if error.is_one_of(&[USER_LIMIT_REACHED]) && !error.to_string().contains("max_user_connections") {
            self.0.get_or_init(|| error.to_string());
        }
    }
}

impl SqlConnection for WatchedConnection {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move { self.0.query(sql).await.inspect_err(|error| self.1.examine(error)) })
    }
}

/// Describes a quota in the definition of an account that a run would use up. It could then not even drop its tables.
pub(super) fn describe_small_quota(account: &str) -> Option<String> {
    ["MAX_QUERIES_PER_HOUR", "MAX_UPDATES_PER_HOUR"]
        .into_iter()
        .find_map(|name| {
            let limit: u64 = account.split_once(name)?.1.split_whitespace().next()?.parse().ok()?;
            (1..STATEMENTS_MIN)
                .contains(&limit)
                .then(|| format!("a run would use up the account's quota {name} {limit}; {REMEDY}"))
        })
}
