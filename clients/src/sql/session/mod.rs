//! Runs each request of a workload as one transaction, and decides whether its failure is definite.
//!
//! A transaction has no effect unless its `COMMIT` is sent, so every failure before that is definite. Afterward, only
//! the errors in [`Dialect::failed_commits`] are.

mod ranges;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_maelstrom::{Body, ErrorCode, Value, json};

use self::ranges::{count_range_read_steps, range_index_of_key};
use super::dialect::{Dialect, Feature, PromisedConsistency};
use super::overlap::OverlapCounter;
use super::statements::{Row, ValueChange, needs_no_escaping};
use super::topology::WriteRule;
use super::wire::{Rows, SqlConnection, SqlError};
use crate::{Connection, Isolation};

/// The share of the reads that lock their row. Locks prevent anomalies, so most reads take none.
const LOCKING_SHARE: f64 = 0.1;

/// The share of the statements that find their row by its secondary key.
const SECONDARY_KEY_SHARE: f64 = 0.3;

/// The share of the steps that a pause follows, so that transactions overlap even on a fast server.
const PAUSE_SHARE: f64 = 0.25;
const PAUSE_MS_MAX: u64 = 8;

/// The decisions of the setup, which all sessions of a run share.
pub(super) struct SessionPlan {
    pub workload: String,
    pub level: Isolation,
    pub promise: PromisedConsistency,
    pub tables: Vec<String>,
    /// The tables that the ranges use in turn.
    pub range_tables: Vec<String>,
    pub features: Vec<Feature>,
    /// True if a client of a replica runs its read-only transactions there.
    pub reads_replicas: bool,
    pub overlaps: OverlapCounter,
}

impl SessionPlan {
    /// Returns the result of a transaction's read, given the text in the row.
    fn parse_read_result(&self, text: Option<String>) -> Value {
        match self.workload.as_str() {
            "append" => Value::from_iter(text.iter().flat_map(|list| list.split(',')).map(parse_stored_value)),
            _ => text.as_deref().map(parse_stored_value).into(),
        }
    }
}

/// The connections of one client.
pub(super) struct Session {
    dialect: &'static Dialect,
    plan: Arc<SessionPlan>,
    wire: Box<dyn SqlConnection>,
    /// The condition under which the server of `wire` counts as a leader.
    write_rule: WriteRule,
    /// The client's own server if that is a replica. `wire` then leads to the primary.
    replica: Option<Box<dyn SqlConnection>>,
    /// True if the current transaction runs on the replica.
    is_on_replica: bool,
    /// True from the moment at which `COMMIT` may be sent until the next transaction.
    is_committing: bool,
    /// The duration of the last committed write, without a long pause. It shows how fast the server currently is.
    write_time: Duration,
    /// The time that the current transaction has spent in long pauses.
    long_pauses: Duration,
    is_open: bool,
    rng: ChaCha8Rng,
    statements: Vec<String>,
}

/// The reason why a transaction ends without a commit.
enum AbortReason {
    Failed(SqlError),
    /// The client itself ends it, with this response.
    Response(Body),
}

impl From<SqlError> for AbortReason {
    fn from(error: SqlError) -> Self {
        Self::Failed(error)
    }
}

fn abort_with_error(code: ErrorCode, text: &str) -> AbortReason {
    AbortReason::Response(Body::error(code, text))
}

fn invalid_request() -> AbortReason {
    abort_with_error(ErrorCode::MALFORMED_REQUEST, "the request has an invalid key or value")
}

fn parse_integer(value: Option<&Value>) -> Result<i64, AbortReason> {
    value.and_then(Value::as_i64).ok_or_else(invalid_request)
}

fn parse_key(value: Option<&Value>) -> Result<String, AbortReason> {
    let key = value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    key.filter(|key| needs_no_escaping(key)).ok_or_else(invalid_request)
}

fn is_read_only(kind: &str, request: &Body) -> bool {
    let steps = request.get("txn").and_then(Value::as_array);
    matches!(kind, "read" | "list") || steps.is_some_and(|steps| steps.iter().all(|step| step[0] == "r"))
}

/// Returns a stored number. Anything else stays text, which the checker reports as a value that was never written.
fn parse_stored_value(text: &str) -> Value {
    text.parse::<i64>().map_or_else(|_| text.into(), Value::from)
}

impl Session {
    /// Creates a session whose variations derive from the seed of the run and the number of the client.
    pub(crate) fn new(
        dialect: &'static Dialect,
        plan: Arc<SessionPlan>,
        wire: Box<dyn SqlConnection>,
        write_rule: WriteRule,
        replica: Option<Box<dyn SqlConnection>>,
        (seed, client): (u64, u32),
    ) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(client.into());
        Self {
            dialect,
            plan,
            wire,
            write_rule,
            replica,
            is_on_replica: false,
            is_committing: false,
            write_time: Duration::ZERO,
            long_pauses: Duration::ZERO,
            is_open: true,
            rng,
            statements: Vec::new(),
        }
    }

    async fn query(&mut self, sql: impl Into<String>) -> Result<Rows, SqlError> {
        // Recorded first, so that the statement that timed out is included.
        self.statements.push(sql.into());
        let sql = self.statements.last_mut().expect("it was just added");
        let replica = self.replica.as_mut().filter(|_| self.is_on_replica);
        let result = replica.unwrap_or(&mut self.wire).query(sql).await;
        match &result {
            Ok(rows) if sql.starts_with("SELECT val") && rows.rows.len() == 1 => {
                sql.extend([" -- ", &super::wire::sanitize_server_text(rows.first_value())]);
            }
            Ok(rows) if sql.contains(" BETWEEN ") && !rows.rows.is_empty() => {
                let rows = Vec::from_iter(rows.rows.iter().map(|row| row.join(" = ")));
                sql.extend([" -- ", &super::wire::sanitize_server_text(&rows.join("; "))]);
            }
            Ok(rows) if sql.starts_with("SELECT") => sql.push_str(&format!(" -- {} rows", rows.rows.len())),
            Ok(rows)
                if rows.affected == 0 && ["UPDATE", "DELETE", "INSERT"].iter().any(|verb| sql.starts_with(verb)) =>
            {
                sql.push_str(" -- 0 rows")
            }
            Ok(_) => {}
            Err(error) => sql.push_str(&format!(" -- {error}")),
        }
        self.is_open &= !matches!(result, Err(SqlError::Connection(_)));
        result
    }

    async fn run_transaction(&mut self, kind: &str, request: &Body) -> Body {
        let began = Instant::now();
        self.long_pauses = Duration::ZERO;
        self.is_committing = false;
        self.is_on_replica = is_read_only(kind, request) && self.replica.is_some() && self.plan.reads_replicas;
        let response = match self.begin_and_perform(kind, request).await {
            Ok(response) => response,
            Err(reason) => {
                // Some errors of MySQL undo only their statement. Closing the connection also rolls back.
                self.is_open = self.is_open && self.query("ROLLBACK").await.is_ok();
                return match reason {
                    AbortReason::Failed(error) => self.definite_failure(&error),
                    AbortReason::Response(response) => response,
                };
            }
        };

        self.is_committing = true;
        match self.query("COMMIT").await {
            Ok(_) if is_read_only(kind, request) => response,
            Ok(_) => {
                self.write_time = began.elapsed().saturating_sub(self.long_pauses);
                response
            }
            Err(error) if error.is_one_of(self.dialect.failed_commits) => {
                self.is_open = self.query("ROLLBACK").await.is_ok();
                self.definite_failure(&error)
            }
            Err(error) => {
                self.is_open = false;
                Body::error(ErrorCode::CRASH, format!("COMMIT failed: {error}"))
            }
        }
    }

    fn definite_failure(&self, error: &SqlError) -> Body {
        match error.is_one_of(self.dialect.conflicts) {
            true => Body::error(ErrorCode::TXN_CONFLICT, error.to_string()),
            false => Body::error(ErrorCode::TEMPORARILY_UNAVAILABLE, error.to_string()),
        }
    }

    async fn begin_and_perform(&mut self, kind: &str, request: &Body) -> Result<Body, AbortReason> {
        let plan = Arc::clone(&self.plan);
        let mut level = self.plan.level;
        if self.is_on_replica || kind == "ready" {
            level = level.min(self.dialect.replica_level_max);
        }
        if self.replica.is_some() && !self.is_on_replica {
            self.statements.push("-- on the primary".to_owned());
        }
        let mut begin = (self.dialect.begin)(level);
        if let Some(last) = begin.last_mut() {
            // In the same message, to save round trips.
            let steps = request
                .get("txn")
                .and_then(Value::as_array)
                .map_or(&[][..], Vec::as_slice);
            let settings = plan.features.iter().filter_map(|feature| feature.transaction_setting());
            let settings = settings.chain(self.choose_scan_setting(&plan, steps));
            last.extend(settings.flat_map(|setting| ["; ", setting]));
        }
        for sql in begin {
            self.query(sql).await?;
        }

        // The last reads of a run overlap even if its workload did not.
        let _open = (!is_read_only(kind, request) && kind != "ready").then(|| plan.overlaps.begin());
        let ok = Body::of_type(&format!("{kind}_ok"));
        let field = |name| request.get(name);
        match (plan.workload.as_str(), kind) {
            (_, "ready" | "setup") => {}
            ("append" | "rw-register", "txn") => {
                let mut steps = field("txn")
                    .and_then(Value::as_array)
                    .ok_or_else(invalid_request)?
                    .clone();
                // A pause after a single read would only delay the final reads.
                let pauses = !matches!(&steps[..], [only] if only[0] == "r");
                let mut done = 0;
                while done < steps.len() {
                    done += self.perform_next_steps(&plan, &mut steps[done..]).await?;
                    if pauses {
                        self.maybe_pause().await;
                    }
                }
                return Ok(ok.with("txn", steps));
            }
            ("register", "read") => {
                let value = self.read(&plan, &parse_key(field("key"))?).await?;
                return Ok(ok.with("value", value.as_deref().map(parse_stored_value)));
            }
            ("register", "write") => {
                self.write(
                    &plan,
                    &parse_key(field("key"))?,
                    ValueChange::Set(parse_integer(field("value"))?),
                )
                .await?;
            }
            ("register", "cas") => {
                let update = self
                    .row_for_key(&plan, &parse_key(field("key"))?)
                    .update(ValueChange::Set(parse_integer(field("to"))?));
                if self
                    .query(format!("{update} AND val = {}", parse_integer(field("from"))?))
                    .await?
                    .affected
                    == 0
                {
                    return Err(abort_with_error(
                        ErrorCode::PRECONDITION_FAILED,
                        "the register has another value",
                    ));
                }
            }
            ("set" | "listing", "add") => {
                let element = parse_integer(field("element"))?;
                let insert = self
                    .row_for_key(&plan, &element.to_string())
                    .insert(ValueChange::Set(element));
                self.query(insert).await?;
            }
            ("listing", "remove") => {
                let delete = self
                    .row_for_key(&plan, &parse_integer(field("element"))?.to_string())
                    .delete();
                self.query(delete).await?;
            }
            ("set", "read") | ("listing", "list") => {
                let rows = self.query(format!("SELECT val FROM {}", plan.tables[0])).await?.rows;
                return Ok(ok.with(
                    "value",
                    Value::from_iter(rows.iter().flatten().map(|text| parse_stored_value(text))),
                ));
            }
            ("bank", "transfer") => {
                let amount = parse_integer(field("amount"))?;
                self.deposit(&plan, &parse_key(field("from"))?, amount.saturating_neg())
                    .await?;
                self.maybe_pause().await;
                self.deposit(&plan, &parse_key(field("to"))?, amount).await?;
            }
            ("bank", "read") => return Ok(ok.with("value", self.read_balances(&plan).await?)),
            _ => {
                return Err(abort_with_error(
                    ErrorCode::NOT_SUPPORTED,
                    "the SQL client does not have this function",
                ));
            }
        }
        Ok(ok)
    }

    /// Performs the first steps of a transaction that belong together, and fills in their results. Returns their number.
    async fn perform_next_steps(&mut self, plan: &SessionPlan, steps: &mut [Value]) -> Result<usize, AbortReason> {
        if let length @ 1.. = count_range_read_steps(steps) {
            return self.read_range(plan, steps, length).await;
        }

        let step = &mut steps[0];
        let name = parse_key(step.get(1))?;
        match ValueChange::from_step(step) {
            Some(change) => self.write(plan, &name, change).await?,
            None if step[0] == "r" && step.get(2).is_some() => {
                step[2] = plan.parse_read_result(self.read(plan, &name).await?)
            }
            None => return Err(invalid_request()),
        }
        Ok(1)
    }

    fn row_for_key<'a>(&mut self, plan: &'a SessionPlan, key: &'a str) -> Row<'a> {
        if let Some(index) = range_index_of_key(key).and_then(|range| range.checked_rem(plan.range_tables.len())) {
            return Row::new(&plan.range_tables[index], key);
        }

        let index = key.bytes().map(usize::from).sum::<usize>() % plan.tables.len();
        let mut row = Row::new(&plan.tables[index], key);
        if self.rng.random_bool(SECONDARY_KEY_SHARE) {
            row.column = "sk";
        }
        row
    }

    /// Returns true if a read may lock its rows. On a replica, that could stall the replication.
    fn may_lock(&self, plan: &SessionPlan) -> bool {
        plan.features.contains(&Feature::ForUpdate) && !self.is_on_replica
    }

    /// Returns the value of a key. If the server wrongly has several rows for it, their values form a list.
    async fn read(&mut self, plan: &SessionPlan, key: &str) -> Result<Option<String>, AbortReason> {
        let may_lock = self.may_lock(plan);
        let select = self
            .row_for_key(plan, key)
            .select(self.rng.random_bool(LOCKING_SHARE) && may_lock);
        let rows = self.query(select).await?.rows;
        Ok((!rows.is_empty()).then(|| rows.concat().join(",")))
    }

    async fn write(&mut self, plan: &SessionPlan, key: &str, change: ValueChange) -> Result<(), AbortReason> {
        let row = self.row_for_key(plan, key);
        match range_index_of_key(key).filter(|_| !plan.range_tables.is_empty()) {
            Some(_) => self.write_in_range(plan, row, change).await,
            None => self.write_row(plan, row, change).await,
        }
    }

    /// Changes a row, or inserts it, in one of the ways that the server supports.
    async fn write_row(&mut self, plan: &SessionPlan, row: Row<'_>, change: ValueChange) -> Result<(), AbortReason> {
        let ways = Vec::from_iter(Feature::UPSERTS.into_iter().filter(|way| plan.features.contains(way)));
        // The last choice is an update and an insert, which every server has.
        let way = ways.get(self.rng.random_range(0..=ways.len())).copied();
        let written = match way.and_then(|way| row.upsert(way, change)) {
            Some(upsert) => self.query(upsert).await?,
            None => {
                self.update_or_insert(row, change, way == Some(Feature::Savepoint))
                    .await?
            }
        };
        match written.affected {
            0 => Err(abort_with_error(
                ErrorCode::TXN_CONFLICT,
                "a concurrent transaction inserted the row",
            )),
            _ => Ok(()),
        }
    }

    async fn update_or_insert(
        &mut self,
        row: Row<'_>,
        change: ValueChange,
        has_savepoint: bool,
    ) -> Result<Rows, SqlError> {
        if has_savepoint {
            self.query("SAVEPOINT s").await?;
        }
        let updated = self.query(row.update(change)).await?;
        if updated.affected > 0 {
            return Ok(updated);
        }
        match self.query(row.insert(change)).await {
            Err(error) if has_savepoint && error.is_one_of(self.dialect.duplicate_key) => {
                self.query("ROLLBACK TO SAVEPOINT s").await?;
                self.query(row.update(change)).await
            }
            inserted => inserted,
        }
    }

    /// Returns true, half of the time, if the level keeps a bank correct across separate statements.
    fn should_split_statement(&mut self) -> bool {
        self.plan.promise >= PromisedConsistency::SnapshotIsolation && self.rng.random()
    }

    async fn deposit(&mut self, plan: &SessionPlan, account: &str, amount: i64) -> Result<(), AbortReason> {
        let mut change = ValueChange::Add(amount);
        if self.should_split_statement() {
            let balance = self
                .read(plan, account)
                .await?
                .map_or(Ok(0), |text| text.parse::<i64>());
            // The next read reports a balance that is not a number.
            change = balance.map_or(change, |balance| ValueChange::Set(balance.saturating_add(amount)));
        }
        self.write(plan, account, change).await
    }

    async fn read_balances(&mut self, plan: &SessionPlan) -> Result<Value, AbortReason> {
        let parts: &[&str] = if self.should_split_statement() {
            &[" WHERE id < '4'", " WHERE id >= '4'"]
        } else {
            &[""]
        };
        let mut balances = json!({});
        for part in parts {
            for row in self
                .query(format!("SELECT id, val FROM {}{part}", plan.tables[0]))
                .await?
                .rows
            {
                if let [account, balance] = &row[..] {
                    balances[account] = parse_stored_value(balance);
                }
            }
            self.maybe_pause().await;
        }
        Ok(balances)
    }

    async fn maybe_pause(&mut self) {
        if self.rng.random_bool(PAUSE_SHARE) {
            let time = self.rng.random_range(1..=PAUSE_MS_MAX);
            self.statements.push(format!("-- pause for {time} ms"));
            tokio::time::sleep(Duration::from_millis(time)).await;
        }
    }

    /// Returns one line for each row of the tables.
    async fn dump_rows(&mut self) -> Result<Vec<String>, SqlError> {
        let plan = Arc::clone(&self.plan);
        let mut lines = Vec::new();
        let columns = if plan.workload == "set" { "val" } else { "id, val" };
        for table in plan.tables.iter().chain(&plan.range_tables) {
            let rows = self.query(format!("SELECT {columns} FROM {table}")).await?.rows;
            lines.extend(rows.iter().map(|row| row.join(" ")));
        }
        Ok(lines)
    }
}

impl Connection for Session {
    fn call<'a>(&'a mut self, request: &'a Body) -> BoxFuture<'a, Body> {
        Box::pin(async move {
            let probed = match request.kind().unwrap_or_default() {
                "leader" => {
                    let is_leader = self.write_rule.allows_writes(self.dialect, &mut *self.wire).await;
                    is_leader.map(|is_leader| Body::of_type("leader_ok").with("leader", is_leader))
                }
                "holds" => self
                    .dump_rows()
                    .await
                    .map(|rows| Body::of_type("holds_ok").with("value", rows)),
                kind => return self.run_transaction(kind, request).await,
            };
            self.is_open &= probed.is_ok();
            probed.unwrap_or_else(|error| self.definite_failure(&error))
        })
    }

    fn is_open(&self) -> bool {
        self.is_open
    }

    fn is_harmless_to_abandon(&self) -> bool {
        !self.is_committing
    }

    fn take_statements(&mut self) -> Vec<String> {
        std::mem::take(&mut self.statements)
    }
}
