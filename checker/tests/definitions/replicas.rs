//! Eventually consistent sets, counters and registers.

use itertools::Itertools as _;
use serde_json::{Value, json};
use tribunal_checker::generate::Draw;
use tribunal_history::Ending;

use super::sessions::fill_register;
use super::{Row, assert_agreement, push_final_read, random_schedule, rows_with_function};

/// Returns the state after some additions.
type ApplyAdditions = fn(&[&Row]) -> Value;

fn with_final_reads(draw: &mut Draw, write: &'static str) -> Vec<Row> {
    let mut rows = random_schedule(draw, 5, [write, "read"]);
    for _ in 0..=draw.below(2) {
        push_final_read(&mut rows, draw.below(3), "read");
    }
    rows
}

fn generate_additions(draw: &mut Draw, apply: ApplyAdditions) -> Vec<Row> {
    let mut rows = with_final_reads(draw, "add");
    for row in &mut rows {
        row.value = json!([10, -3, 4, 20, 7][row.id % 5]);
    }

    let adds = rows_with_function(&rows, "add").cloned().collect_vec();
    for read in rows.iter_mut().filter(|row| row.function == "read") {
        let is_seen = |add: &&Row| {
            draw.percent(match add.ending {
                _ if !add.may_be_visible_to(read) => 10,
                Ending::Ok => 90,
                _ => 50,
            })
        };
        read.value = apply(&adds.iter().filter(is_seen).collect_vec());
    }
    rows
}

/// Returns true if each read shows a subset of the additions, which for a final read has all acknowledged ones.
fn has_no_lost_additions(rows: &[Row], apply: ApplyAdditions) -> bool {
    let acknowledged = rows_with_function(rows, "add").filter(|add| add.is_ok()).count();
    rows_with_function(rows, "read")
        .filter(|read| read.is_ok())
        .all(|read| {
            let mut subsets = rows_with_function(rows, "add")
                .filter(|add| add.may_be_visible_to(read))
                .powerset();
            subsets.any(|subset| {
                let is_complete = subset.iter().filter(|add| add.is_ok()).count() == acknowledged;
                apply(&subset) == read.value && (is_complete || !read.is_final)
            })
        })
}

fn final_reads_agree(rows: &[Row]) -> bool {
    rows.iter().filter(|row| row.is_final).map(|row| &row.value).all_equal()
}

fn assert_both_agree(of_maelstrom: &str, eventual: &str, apply: ApplyAdditions) {
    assert_agreement(
        |draw| generate_additions(draw, apply),
        &[
            (of_maelstrom, None, &|rows| has_no_lost_additions(rows, apply)),
            (eventual, None, &|rows| {
                has_no_lost_additions(rows, apply) && final_reads_agree(rows)
            }),
        ],
    );
}

#[test]
fn eventual_set_checker_matches_naive_definition() {
    assert_both_agree("g-set", "eventual-set", |adds| {
        adds.iter().map(|add| add.value.clone()).collect()
    });
}

#[test]
fn eventual_counter_checker_matches_naive_definition() {
    assert_both_agree("pn-counter", "eventual-counter", |adds| {
        json!(adds.iter().filter_map(|add| add.value.as_i64()).sum::<i64>())
    });
}

#[test]
fn eventual_register_checker_matches_naive_definition() {
    let generate = |draw: &mut Draw| {
        let mut rows = with_final_reads(draw, "write");
        fill_register(&mut rows, draw);
        rows
    };
    let is_valid = |rows: &[Row]| {
        let is_written = |read: &Row| {
            rows_with_function(rows, "write").any(|write| write.value == read.value && write.may_be_visible_to(read))
        };
        let last = &rows[rows.len() - 1].value;
        let supersedes = |write: &Row| {
            last.is_null()
                || rows
                    .iter()
                    .any(|seen| seen.value == *last && seen.precedes_in_session(write))
        };

        rows_with_function(rows, "read").all(|read| !read.is_ok() || read.value.is_null() || is_written(read))
            && final_reads_agree(rows)
            && !rows_with_function(rows, "write")
                .any(|write| write.is_ok() && write.value != *last && supersedes(write))
    };
    assert_agreement(generate, &[("eventual-register", None, &is_valid)]);
}
