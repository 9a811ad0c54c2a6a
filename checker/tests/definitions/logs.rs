//! Logs with offsets. A history is valid if some placement of its messages explains every result.

use itertools::Itertools as _;
use serde_json::json;
use tribunal_checker::generate::Draw;
use tribunal_history::Ending;

use super::{Row, assert_agreement, push_final_read, random_schedule, rows_with_function};

const OFFSETS: i64 = 7;

/// Returns the offsets and the messages that a poll returned.
fn polled_records(poll: &Row) -> Vec<(i64, usize)> {
    serde_json::from_value(poll.value.clone()).expect("pairs")
}

/// Returns the offset at which a poll must start: the requested one, or the position of its consumer.
fn poll_start_offset(rows: &[Row], poll: &Row) -> Option<i64> {
    poll.offset.or_else(|| {
        let previous = rows_with_function(&rows[..poll.id], "poll")
            .filter(|other| other.client == poll.client)
            .last()
            .filter(|previous| previous.is_ok())?;
        polled_records(previous)
            .last()
            .map(|(offset, _)| offset + 1)
            .or_else(|| poll_start_offset(rows, previous))
    })
}

fn generate(draw: &mut Draw) -> Vec<Row> {
    let mut rows = random_schedule(draw, 6, ["send", "poll"]);
    push_final_read(&mut rows, 2, "poll");
    push_final_read(&mut rows, 2, "poll");

    let mut log = Vec::new();
    let sends = rows
        .iter_mut()
        .filter(|row| row.function == "send")
        .sorted_by_key(|send| send.start);
    for (next, send) in (1..).zip(sends) {
        let offset = if draw.percent(10) {
            draw.below(OFFSETS as u64) as i64
        } else {
            next
        };
        send.value = json!(send.id);
        send.offset = send.is_ok().then_some(offset);
        if draw.percent(if send.ending == Ending::Fail { 10 } else { 95 }) {
            log.push((offset, send.id));
        }
    }
    log.sort_unstable();

    for id in rows_with_function(&rows, "poll").map(|poll| poll.id).collect_vec() {
        let position = poll_start_offset(&rows, &rows[id]).filter(|_| rows[id].is_final || draw.percent(70));
        if position.is_none() {
            rows[id].offset = Some(if rows[id].is_final { 0 } else { draw.below(3) as i64 });
        }

        let from = poll_start_offset(&rows, &rows[id]).expect("it was just set") - i64::from(draw.percent(5));
        let is_returned = |(offset, send): &&(i64, usize)| {
            *offset >= from && draw.percent(if rows[id].precedes(&rows[*send]) { 5 } else { 93 })
        };
        let is_last = id == rows.len() - 1;
        rows[id].value = json!(log.iter().filter(is_returned).filter(|_| !is_last).collect_vec());
    }
    rows
}

/// Returns true if this log, sorted by offset, explains the history.
fn log_explains_history(log: &[(i64, usize)], rows: &[Row], is_durable: bool) -> bool {
    let polls = || rows_with_function(rows, "poll").filter(|poll| poll.is_ok());
    let is_ordered = log.iter().array_combinations().all(|[low, high]| {
        let is_reversed = match is_durable {
            true => rows[high.1].precedes(&rows[low.1]),
            false => rows[high.1].precedes_in_session(&rows[low.1]) && rows[low.1].is_ok(),
        };
        low.0 < high.0 && !is_reversed
    });
    let is_excerpt = |poll: &Row| {
        let rest = log
            .iter()
            .copied()
            .filter(|(offset, _)| Some(*offset) >= poll_start_offset(rows, poll))
            .collect_vec();
        rest.starts_with(&polled_records(poll))
            && polled_records(poll)
                .iter()
                .all(|(_, send)| rows[*send].may_be_visible_to(poll))
    };
    // The final polls always run to the end of the log.
    let is_kept = |record| polls().any(|poll| (poll.is_final || !is_durable) && polled_records(poll).contains(record));

    is_ordered && polls().all(is_excerpt) && log.iter().all(is_kept)
}

fn has_valid_log(rows: &[Row], is_durable: bool) -> bool {
    let placements = rows_with_function(rows, "send").map(|send| {
        let offsets = match send.ending {
            Ending::Info => (0..OFFSETS).map(Some).chain([None]).collect(),
            _ => vec![send.offset],
        };
        offsets.into_iter().map(|offset| Some((offset?, send.id)))
    });
    placements
        .multi_cartesian_product()
        .any(|log| log_explains_history(&log.into_iter().flatten().sorted().collect_vec(), rows, is_durable))
}

#[test]
fn log_checkers_match_naive_definition() {
    assert_agreement(
        generate,
        &[
            ("kafka", None, &|rows| has_valid_log(rows, false)),
            ("log", None, &|rows| has_valid_log(rows, true)),
        ],
    );
}
