//! A register under the models that keep each client's order.

use itertools::Itertools as _;
use serde_json::{Value, json};
use tribunal_checker::Consistency::{Linearizable, MonotonicReads, ReadYourWrites, Sequential};
use tribunal_checker::generate::Draw;
use tribunal_history::Ending;

use super::{Row, assert_agreement, random_schedule, rows_with_function};

/// Gives each write a unique value, and each read one of those or none.
pub(super) fn fill_register(rows: &mut [Row], draw: &mut Draw) {
    let values = rows_with_function(rows, "write")
        .map(|write| json!(write.id))
        .chain([Value::Null])
        .collect_vec();
    for row in rows {
        row.value = match row.function {
            "write" => json!(row.id),
            _ => values[draw.below(values.len() as u64) as usize].clone(),
        };
    }
}

/// Returns true if the operations that are `left` can run in an order that respects `precedes`.
fn has_legal_order(left: &[Row], held: &Value, precedes: fn(&Row, &Row) -> bool) -> bool {
    let can_be_next = |next: &&Row| {
        let is_legal = next.ending != Ending::Fail && (next.function == "write" || next.value == *held);
        is_legal && !left.iter().any(|other| precedes(other, next))
    };
    !left.iter().any(Row::is_ok)
        || left.iter().filter(can_be_next).any(|next| {
            let rest = left.iter().filter(|other| other.id != next.id).cloned().collect_vec();
            has_legal_order(&rest, &next.value, precedes)
        })
}

/// Returns true if the versions have an order in which no read is older than its client's earlier `function`s.
fn has_version_order(rows: &[Row], function: &str) -> bool {
    let writes = rows_with_function(rows, "write")
        .filter(|write| write.ending != Ending::Fail)
        .collect_vec();
    writes.iter().permutations(writes.len()).any(|order| {
        let age = |row: &Row| order.iter().position(|write| write.value == row.value);
        rows_with_function(rows, "read")
            .filter(|read| read.is_ok())
            .all(|read| {
                let mut earlier =
                    rows_with_function(rows, function).filter(|earlier| earlier.precedes_in_session(read));
                (read.value.is_null() || age(read).is_some()) && earlier.all(|earlier| age(earlier) <= age(read))
            })
    })
}

fn reads_own_overwritten_value(rows: &[Row]) -> bool {
    rows.iter()
        .filter(|row| row.is_ok())
        .array_combinations()
        .any(|[old, new, read]| {
            [old.function, new.function, read.function] == ["write", "write", "read"]
                && old.precedes_in_session(new)
                && new.precedes_in_session(read)
                && old.value == read.value
        })
}

#[test]
fn session_checks_match_naive_definition_with_ties_and_timeouts() {
    let generate = |draw: &mut Draw| {
        let mut rows = random_schedule(draw, 6, ["write", "read"]);
        fill_register(&mut rows, draw);
        rows
    };
    assert_agreement(
        generate,
        &[
            ("cas-register", Some(Linearizable), &|rows| {
                has_legal_order(rows, &Value::Null, Row::precedes)
            }),
            ("cas-register", Some(Sequential), &|rows| {
                has_legal_order(rows, &Value::Null, Row::precedes_in_session)
            }),
            ("cas-register", Some(MonotonicReads), &|rows| {
                has_version_order(rows, "read")
            }),
            ("cas-register", Some(ReadYourWrites), &|rows| {
                has_version_order(rows, "write") && !reads_own_overwritten_value(rows)
            }),
        ],
    );
}
