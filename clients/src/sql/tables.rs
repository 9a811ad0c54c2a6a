//! The names of a run's tables, and their creation and removal.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::admin::{AdminConnection, to_client_error};
use super::dialect::Dialect;
use super::statements::{create_index, create_table, quote_identifier, quote_literal};
use super::wire::try_query;
use crate::run::{NAME_PREFIX, leftovers_notice};
use crate::{ClientError, Options};

/// Maximum number of tables for ranges. Some bugs need an empty table, and each of these is empty when its turn comes.
/// They are created beforehand, because DDL would interfere with faults and with replicas that lag.
const RANGE_TABLES_MAX: usize = 24;

/// The time after which no more of them are created. DDL takes seconds on some distributed servers.
const RANGE_TABLES_TIME: Duration = Duration::from_secs(4);

pub(super) struct Tables {
    /// The name of the run.
    run: String,
    /// The schema or the database, unless it is the connection's default.
    schema: Option<String>,
    has_lists: bool,
    /// The tables of single keys.
    pub keys: Vec<String>,
    pub probe: String,
    may_exist: AtomicBool,
    /// The number of tables for ranges that may exist.
    ranges_started: AtomicUsize,
    /// Their number, once a setup has created them all.
    range_count: OnceLock<usize>,
}

impl Tables {
    pub(crate) fn new(options: &Options, schema: Option<&str>) -> Self {
        let mut tables = Self {
            run: options.name.clone(),
            schema: schema.map(str::to_owned),
            has_lists: options.workload == "append",
            keys: Vec::new(),
            probe: String::new(),
            may_exist: AtomicBool::new(false),
            ranges_started: AtomicUsize::new(0),
            range_count: OnceLock::new(),
        };

        // These workloads are read with statements about one table.
        let count = match options.workload.as_str() {
            "set" | "listing" | "bank" => 1,
            _ => 1 + options.seed % 3,
        };
        tables.keys = Vec::from_iter((0..count).map(|number| tables.qualified_name(&number.to_string())));
        tables.probe = tables.qualified_name("probe");
        tables
    }

    fn qualified_name(&self, suffix: &str) -> String {
        let schema = self.schema.as_deref().map(|schema| quote_identifier(schema) + ".");
        format!("{}{}_{suffix}", schema.unwrap_or_default(), self.run)
    }

    fn range_table(&self, number: usize) -> String {
        self.qualified_name(&format!("range{number}"))
    }

    /// Returns the tables for ranges.
    pub(crate) fn range_tables(&self) -> Vec<String> {
        let count = self.range_count.get().copied().unwrap_or(0);
        Vec::from_iter((0..count).map(|number| self.range_table(number)))
    }

    /// Returns the names of all tables, for the user.
    pub(crate) fn describe(&self) -> String {
        let mut names = self.keys.clone();
        names.extend(match &self.range_tables()[..] {
            [] => None,
            [only] => Some(only.clone()),
            [first, .., last] => Some(format!("{first} to {last}")),
        });
        format!("tables: {}, {}", names.join(", "), self.probe)
    }

    /// Returns an SQL expression for the name of their schema.
    pub(crate) fn schema_expression(&self, dialect: &Dialect) -> String {
        let own = self.schema.as_deref().map(quote_literal);
        own.unwrap_or_else(|| dialect.current_schema.to_owned())
    }

    pub(crate) fn may_exist(&self) -> bool {
        self.may_exist.load(Ordering::SeqCst)
    }

    /// Creates the tables anew, and returns true if they have a secondary index. That of the probe comes last.
    pub(crate) async fn create_all(
        &self,
        admin: &mut AdminConnection<'_>,
        has_ranges: bool,
    ) -> Result<bool, ClientError> {
        if self.may_exist() {
            self.drop_all(admin).await?;
        }

        let mut has_index = true;
        let started = Instant::now();
        let known_count = self.range_count.get().copied();
        let mut count = 0;
        while has_ranges && count < known_count.unwrap_or(RANGE_TABLES_MAX) {
            self.ranges_started.fetch_max(count + 1, Ordering::SeqCst);
            has_index &= self.create(admin, &self.range_table(count)).await?;
            count += 1;
            if known_count.is_none() && started.elapsed() > RANGE_TABLES_TIME {
                break;
            }
        }
        self.range_count.get_or_init(|| count);

        for table in self.keys.iter().chain([&self.probe]) {
            has_index &= self.create(admin, table).await?;
        }
        Ok(has_index)
    }

    /// Creates the table of the probe for this connection only. Returns false if the server does not allow that.
    pub(crate) async fn create_temporary_probe(&self, admin: &mut AdminConnection<'_>) -> Result<bool, ClientError> {
        let sql = create_table(&self.probe, self.has_lists).replacen("TABLE", "TEMPORARY TABLE", 1);
        admin.accepts_statements(&[sql]).await
    }

    /// Creates a table, and returns true if it has a secondary index.
    async fn create(&self, admin: &mut AdminConnection<'_>, table: &str) -> Result<bool, ClientError> {
        self.may_exist.store(true, Ordering::SeqCst);
        admin
            .execute_statement("create a table", &create_table(table, self.has_lists))
            .await?;
        admin.accepts_statements(&[create_index(table)]).await
    }

    pub(crate) async fn drop_all(&self, admin: &mut AdminConnection<'_>) -> Result<(), ClientError> {
        let ranges = (0..self.ranges_started.load(Ordering::SeqCst)).map(|number| self.range_table(number));
        for table in self.keys.iter().chain([&self.probe]).cloned().chain(ranges) {
            admin
                .execute_statement("drop a table", &format!("DROP TABLE IF EXISTS {table}"))
                .await?;
        }
        self.may_exist.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Returns a notice about the tables of other runs. They are never dropped, since such a run may be active.
    pub(crate) async fn describe_leftover_tables(
        &self,
        admin: &mut AdminConnection<'_>,
        dialect: &Dialect,
    ) -> Result<Option<String>, ClientError> {
        let sql = format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = {} AND table_name LIKE '{NAME_PREFIX}%'",
            self.schema_expression(dialect)
        );
        let found = try_query(&mut *admin.wire, &sql).await;
        let found = found.map_err(|error| to_client_error(admin.login, "list the tables", &error))?;
        let rows = found.unwrap_or_default().rows;
        Ok(leftovers_notice(
            "tables",
            &self.run,
            rows.iter().flatten().map(String::as_str),
        ))
    }
}
