//! A connection outside the workload, with errors that name the server and the step.

use std::time::{Duration, Instant};

use super::dialect::{Dialect, Feature};
use super::statements::{Change, Range, Row};
use super::wire::{Login, SqlError, Wire};
use crate::{ClientError, Isolation};

/// The number of queries of which the fastest gives the time of a round trip.
const ROUND_TRIP_SAMPLES: u32 = 3;

pub(super) struct Admin<'a> {
    /// The index of the endpoint.
    pub index: usize,
    pub login: &'a dyn Login,
    pub wire: Box<dyn Wire>,
}

pub(super) fn failed(login: &dyn Login, step: &str, error: &SqlError) -> ClientError {
    ClientError::Server(format!("{}: cannot {step}: {error}", login.endpoint().url))
}

impl Admin<'_> {
    pub async fn run(&mut self, step: &str, sql: &str) -> Result<(), ClientError> {
        let result = self.wire.query(sql).await;
        result.map(drop).map_err(|error| failed(self.login, step, &error))
    }

    /// Runs statements that the server may reject, and returns its first error.
    pub async fn try_all(&mut self, statements: &[String]) -> Result<Option<SqlError>, ClientError> {
        for sql in statements {
            match self.wire.query(sql).await {
                Ok(_) => {}
                Err(error @ SqlError::Server { .. }) => return Ok(Some(error)),
                Err(error) => return Err(failed(self.login, "probe the server", &error)),
            }
        }
        Ok(None)
    }

    /// Runs statements that the server may reject, and returns true if it accepts them all.
    pub async fn accepts(&mut self, statements: &[String]) -> Result<bool, ClientError> {
        Ok(self.try_all(statements).await?.is_none())
    }

    pub async fn round_trip(&mut self) -> Result<Duration, ClientError> {
        let mut fastest = Duration::MAX;
        for _ in 0..ROUND_TRIP_SAMPLES {
            let sent = Instant::now();
            self.run("run a query", "SELECT 1").await?;
            fastest = fastest.min(sent.elapsed());
        }
        Ok(fastest)
    }
}

/// Tries statements on a table that the workload does not use.
pub(super) struct Probe<'a> {
    pub dialect: &'static Dialect,
    pub level: Isolation,
    pub table: &'a str,
    /// The kind of change that the table's column allows.
    pub change: Change,
}

impl Probe<'_> {
    /// Commits the statements that every workload needs, and returns the server's error if it rejects one.
    pub async fn plain_write(&self, admin: &mut Admin<'_>) -> Result<Option<SqlError>, ClientError> {
        let row = Row::new(self.table, "plain");
        let mut statements = (self.dialect.begin)(self.level);
        statements.extend([row.insert(self.change), row.update(self.change), row.select(false)]);
        statements.push("COMMIT".to_owned());

        let error = admin.try_all(&statements).await?;
        if error.is_some() {
            admin.run("roll back", "ROLLBACK").await?;
        }
        Ok(error)
    }

    /// Returns the optional statements that the server accepts in a transaction.
    pub async fn features(&self, admin: &mut Admin<'_>) -> Result<Vec<Feature>, ClientError> {
        let row = Row::new(self.table, "probe");
        let range = Range::around(row);

        let mut supported = Vec::new();
        for &feature in self.dialect.features {
            let mut statements = (self.dialect.begin)(self.level);
            match feature {
                Feature::ForUpdate => statements.push(row.select(true)),
                Feature::Savepoint => statements.extend(["SAVEPOINT s", "ROLLBACK TO SAVEPOINT s"].map(str::to_owned)),
                Feature::Ranges => statements.push(range.select(None, false)),
                Feature::Delete => statements.push(row.delete()),
                Feature::InsertSelect => statements.push(range.insert_if_empty(row, self.change)),
                Feature::Sleep => statements.push(range.select(Some(1), false)),
                Feature::PlannerSettings => statements.extend(Feature::SCAN_SETTINGS.map(str::to_owned)),
                _ => statements.extend(
                    row.upsert(feature, self.change)
                        .or(feature.setting().map(str::to_owned)),
                ),
            }
            supported.extend(admin.accepts(&statements).await?.then_some(feature));
            admin.run("roll back", "ROLLBACK").await?;
        }
        Ok(supported)
    }
}
