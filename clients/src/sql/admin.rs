//! A connection outside the workload, with errors that name the server and the step.

use std::time::{Duration, Instant};

use super::dialect::{Dialect, Feature};
use super::statements::{Range, Row, ValueChange};
use super::wire::{Login, SqlConnection, SqlError, try_query};
use crate::{ClientError, Isolation};

/// The number of queries of which the fastest gives the time of a round trip.
const ROUND_TRIP_SAMPLES: u32 = 3;

pub(super) struct AdminConnection<'a> {
    /// The index of the endpoint.
    pub index: usize,
    pub login: &'a dyn Login,
    pub wire: Box<dyn SqlConnection>,
}

pub(super) fn to_client_error(login: &dyn Login, step: &str, error: &SqlError) -> ClientError {
    ClientError::Server(format!("{}: cannot {step}: {error}", login.endpoint().url))
}

impl AdminConnection<'_> {
    pub(crate) async fn execute_statement(&mut self, step: &str, sql: &str) -> Result<(), ClientError> {
        let result = self.wire.query(sql).await;
        result
            .map(drop)
            .map_err(|error| to_client_error(self.login, step, &error))
    }

    /// Runs statements that the server may reject, and returns its first error.
    pub(crate) async fn try_statements(&mut self, statements: &[String]) -> Result<Option<SqlError>, ClientError> {
        for sql in statements {
            match self.wire.query(sql).await {
                Ok(_) => {}
                Err(error @ SqlError::Server { .. }) => return Ok(Some(error)),
                Err(error) => return Err(to_client_error(self.login, "probe the server", &error)),
            }
        }
        Ok(None)
    }

    /// Runs statements that the server may reject, and returns true if it accepts them all.
    pub(crate) async fn accepts_statements(&mut self, statements: &[String]) -> Result<bool, ClientError> {
        Ok(self.try_statements(statements).await?.is_none())
    }

    /// Returns the first value of a query. It is empty if there is no row, or if the server rejects the query.
    pub(crate) async fn optional_value(&mut self, sql: &str) -> Result<String, ClientError> {
        let rows = try_query(&mut *self.wire, sql).await;
        let rows = rows.map_err(|error| to_client_error(self.login, "probe the server", &error))?;
        Ok(rows.unwrap_or_default().first_value().to_owned())
    }

    pub(crate) async fn measure_round_trip(&mut self) -> Result<Duration, ClientError> {
        let mut fastest = Duration::MAX;
        for _ in 0..ROUND_TRIP_SAMPLES {
            let sent = Instant::now();
            self.execute_statement("run a query", "SELECT 1").await?;
            fastest = fastest.min(sent.elapsed());
        }
        Ok(fastest)
    }
}

/// Tries statements on a table that the workload does not use.
pub(super) struct FeatureProbe<'a> {
    pub dialect: &'static Dialect,
    pub level: Isolation,
    pub table: &'a str,
    /// The kind of change that the table's column allows.
    pub change: ValueChange,
}

impl FeatureProbe<'_> {
    /// Commits the statements that every workload needs, and returns the server's error if it rejects one.
    pub(crate) async fn try_plain_write(
        &self,
        admin: &mut AdminConnection<'_>,
    ) -> Result<Option<SqlError>, ClientError> {
        let row = Row::new(self.table, "plain");
        let mut statements = (self.dialect.begin)(self.level);
        statements.extend([row.insert(self.change), row.update(self.change), row.select(false)]);
        statements.push("COMMIT".to_owned());

        let error = admin.try_statements(&statements).await?;
        if error.is_some() {
            admin.execute_statement("roll back", "ROLLBACK").await?;
        }
        Ok(error)
    }

    /// Returns the optional statements that the server accepts in a transaction.
    pub(crate) async fn detect_features(&self, admin: &mut AdminConnection<'_>) -> Result<Vec<Feature>, ClientError> {
        let row = Row::new(self.table, "probe");
        let range = Range::containing_row(row);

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
                        .or(feature.transaction_setting().map(str::to_owned)),
                ),
            }
            supported.extend(admin.accepts_statements(&statements).await?.then_some(feature));
            admin.execute_statement("roll back", "ROLLBACK").await?;
        }
        Ok(supported)
    }
}
