//! The steps of transactions on the rows of ranges.
//!
//! The key `r7k2` is row 2 of range 7. A read of the range is one step `["r", key, "range"]` for each of its keys, and one
//! statement here. A write may move its row within the secondary index, or delete it and insert it again. It never
//! removes the row from its range, so an absent row always means that no write has taken effect yet.

use std::time::Duration;

use rand::RngExt as _;
use tribunal_maelstrom::{ErrorCode, Value};

use super::{AbortReason, LOCKING_SHARE, Session, SessionPlan, abort_with_error, invalid_request, parse_key};
use crate::sql::dialect::{Feature, PromisedConsistency};
use crate::sql::statements::{Range, Row, ValueChange};

/// The share of the writes that delete their row and insert it again.
const REINSERT_SHARE: f64 = 0.2;

/// The share of the writes that change the indexed column.
const MOVE_SHARE: f64 = 0.5;

/// The share of the reads followed by a write that try to insert on the condition that the range is empty.
const CONDITIONAL_INSERT_SHARE: f64 = 0.2;

/// The longest pause inside a read of an empty table. A table is empty only once, so all these reads should overlap.
const EMPTY_TABLE_PAUSE_MS_MAX: u64 = 30;

/// The share of the other reads whose pause lasts as long as several writes. Some bugs need a snapshot that is older than
/// two consecutive changes of a row.
const LONG_PAUSE_SHARE: f64 = 0.25;

/// The limit of such a pause, well below the default timeout.
const LONG_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Returns the number of the range that a key belongs to.
pub(super) fn range_index_of_key(key: &str) -> Option<usize> {
    let name = key.rsplit('/').next()?;
    name.strip_prefix('r')?.split_once('k')?.0.parse().ok()
}

/// Returns the number of steps at the start that form one read of a range.
pub(super) fn count_range_read_steps(steps: &[Value]) -> usize {
    let key = |step: &Value| {
        step[1]
            .as_str()
            .filter(|_| step[0] == "r" && step[2] == "range")
            .map(str::to_owned)
    };
    let keys = Vec::from_iter(steps.iter().map_while(key));
    let mut ranges = keys.chunk_by(|one, next| one < next && range_index_of_key(one) == range_index_of_key(next));
    ranges.next().map_or(0, <[_]>::len)
}

impl Session {
    /// Returns the setting with which a transaction varies how the server scans its ranges.
    pub(super) fn choose_scan_setting(&mut self, plan: &SessionPlan, steps: &[Value]) -> Option<&'static str> {
        let has_range = steps.iter().any(|step| step[2] == "range");
        if !has_range || !plan.features.contains(&Feature::PlannerSettings) {
            return None;
        }

        // The planner itself rarely chooses a bitmap scan for so few rows.
        let [bitmap_scan, index_scan] = Feature::SCAN_SETTINGS;
        [Some(bitmap_scan), Some(bitmap_scan), Some(index_scan), None][self.rng.random_range(0..4)]
    }

    /// Performs the read of a range in the first `length` steps. Returns the number of steps that are done.
    pub(super) async fn read_range(
        &mut self,
        plan: &SessionPlan,
        steps: &mut [Value],
        length: usize,
    ) -> Result<usize, AbortReason> {
        let first = parse_key(steps[0].get(1))?;
        let number = range_index_of_key(&first).ok_or_else(invalid_request)?;
        let range = Range::containing_row(self.row_for_key(plan, &first));

        let (reads, rest) = steps.split_at_mut(length);
        let has_inserted = match rest.first() {
            Some(next) => self.insert_if_empty(plan, range, next).await?,
            None => false,
        };
        let rows = match has_inserted {
            true => Vec::new(),
            false => self.select_range(plan, range, number < plan.range_tables.len()).await?,
        };

        for step in reads {
            let own = rows
                .iter()
                .filter(|row| row.first().map(String::as_str) == step[1].as_str());
            let mut values = Vec::from_iter(own.filter_map(|row| row.get(1).map(String::as_str)));
            // A scan without a snapshot meets a row twice if it moves forward.
            if plan.promise == PromisedConsistency::ReadUncommitted {
                values.truncate(1);
            }
            step[2] = plan.parse_read_result((!values.is_empty()).then(|| values.join(",")));
        }
        Ok(length + usize::from(has_inserted))
    }

    async fn select_range(
        &mut self,
        plan: &SessionPlan,
        range: Range<'_>,
        is_first_use: bool,
    ) -> Result<Vec<Vec<String>>, AbortReason> {
        let pause_ms = self.choose_scan_pause_ms(plan, is_first_use);
        let locks = self.rng.random_bool(LOCKING_SHARE) && self.may_lock(plan);
        Ok(self.query(range.select(pause_ms, locks)).await?.rows)
    }

    /// Draws a pause between the start of a read and its scan, in milliseconds.
    fn choose_scan_pause_ms(&mut self, plan: &SessionPlan, is_first_use: bool) -> Option<u64> {
        if !plan.features.contains(&Feature::Sleep) {
            return None;
        }
        if is_first_use {
            return Some(self.rng.random_range(1..=EMPTY_TABLE_PAUSE_MS_MAX));
        }
        if !self.rng.random_bool(LONG_PAUSE_SHARE) {
            return None;
        }

        let pause = self
            .write_time
            .mul_f64(self.rng.random_range(1.0..4.0))
            .min(LONG_PAUSE_MAX);
        self.long_pauses += pause;
        Some(pause.as_millis() as u64)
    }

    /// Sometimes performs the `next` step as an insert that requires the range to be empty. Returns true if it was.
    async fn insert_if_empty(
        &mut self,
        plan: &SessionPlan,
        range: Range<'_>,
        next: &Value,
    ) -> Result<bool, AbortReason> {
        let Some(change) = ValueChange::from_step(next) else {
            return Ok(false);
        };
        let name = parse_key(next.get(1))?;
        let row = self.row_for_key(plan, &name);
        let is_possible = Range::containing_row(row) == range && plan.features.contains(&Feature::InsertSelect);
        if !is_possible || !self.rng.random_bool(CONDITIONAL_INSERT_SHARE) {
            return Ok(false);
        }
        Ok(self.query(range.insert_if_empty(row, change)).await?.affected > 0)
    }

    /// Changes a row of a range, or inserts it.
    pub(super) async fn write_in_range(
        &mut self,
        plan: &SessionPlan,
        mut row: Row<'_>,
        change: ValueChange,
    ) -> Result<(), AbortReason> {
        if self.rng.random_bool(MOVE_SHARE) {
            row.position = Some(self.rng.random_range(0..=Range::POSITION_MAX));
        }
        if !plan.features.contains(&Feature::Delete) || !self.rng.random_bool(REINSERT_SHARE) {
            return self.write_row(plan, row, change).await;
        }

        let ValueChange::Append(element) = change else {
            self.query(row.delete()).await?;
            self.query(row.insert(change)).await?;
            return Ok(());
        };
        let found = self.query(row.select(false)).await?;
        let list = found.first_value();
        // The server's text goes into a statement only if it is a list of numbers.
        if list.is_empty() || !list.bytes().all(|byte| byte.is_ascii_digit() || byte == b',') {
            return self.write_row(plan, row, change).await;
        }

        // With the condition, no level loses a concurrent append.
        if self
            .query(format!("{} AND val = '{list}'", row.delete()))
            .await?
            .affected
            == 0
        {
            return Err(abort_with_error(
                ErrorCode::TXN_CONFLICT,
                "a concurrent transaction changed the row",
            ));
        }
        self.query(row.insert_literal(&format!("'{list},{element}'"))).await?;
        Ok(())
    }
}
