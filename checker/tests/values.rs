//! Values keep their type and their content, from the file to the sentence of a finding.

use tribunal_checker::{HistoryVerdict, Options, check};
use tribunal_history::import::Stream;
use tribunal_history::{AnomalyClass, Outcome};

/// Checks rows in Jepsen's format.
fn check_rows(specification: &str, rows: &str) -> HistoryVerdict {
    let stream = Stream::new("rows".as_ref(), std::io::Cursor::new(rows.to_owned()));
    let events = stream.expect("rows").read_all().expect("a history");
    check(specification, &events, &Options::default()).unwrap_or_else(|error| panic!("{specification}: {error}"))
}

/// Builds rows of sequential operations: the function, the input, and the output.
fn sequential_rows(operations: &[(&str, &str, &str)]) -> String {
    let row = |(function, begin, end): &(&str, &str, &str)| {
        let row = |kind: &str, value: &str| format!("{{:process 0, :type :{kind}, :f :{function}, :value {value}}}\n");
        row("invoke", begin) + &row("ok", end)
    };
    operations.iter().map(row).collect()
}

#[test]
fn register_distinguishes_values_by_type() {
    for (written, read, expected) in [
        ("7", "7", Outcome::Pass),
        ("7", "\"7\"", Outcome::Fail),
        ("7", "7.0", Outcome::Fail),
        ("7N", "7", Outcome::Pass),
        (":up", ":up", Outcome::Pass),
        (":up", "\":up\"", Outcome::Fail),
        ("2.50", "2.5", Outcome::Pass),
        ("2.5", "\"2.5\"", Outcome::Fail),
        ("#{:b 4}", "#{4 :b}", Outcome::Pass),
        ("#{4}", "[4]", Outcome::Fail),
        ("{:b 1, :a 2}", "{:a 2, :b 1}", Outcome::Pass),
        ("{4 1}", "{\"4\" 1}", Outcome::Fail),
    ] {
        let verdict = check_rows(
            "cas-register",
            &sequential_rows(&[("write", written, written), ("read", "nil", read)]),
        );
        assert_eq!(verdict.outcome, expected, "{written}, {read}: {}", verdict.detail);
    }
}

#[test]
fn keys_of_different_types_are_distinct() {
    let keys = [
        "5", "\"5\"", ":k", "\":k\"", "\"k\"", "5.5", "\"5.5\"", "nil?", "\"nil\"",
    ];
    let mut operations = Vec::new();
    let pair = |key: &str, value: &str| format!("[{key} {value}]");
    let pairs: Vec<[String; 3]> = (1..)
        .zip(keys)
        .map(|(number, key)| {
            [
                pair(key, &number.to_string()),
                pair(key, "nil"),
                pair(key, &number.to_string()),
            ]
        })
        .collect();
    for [written, ..] in &pairs {
        operations.push(("write", written.as_str(), written.as_str()));
    }
    for [_, request, read] in &pairs {
        operations.push(("read", request.as_str(), read.as_str()));
    }
    let verdict = check_rows("cas-register", &sequential_rows(&operations));
    assert_eq!(
        (verdict.outcome, verdict.partitions),
        (Outcome::Pass, keys.len()),
        "{}",
        verdict.detail
    );
}

#[test]
fn finding_shows_value_types() {
    for (specification, operations, class, said) in [
        (
            "cas-register",
            [("write", "7", "7"), ("read", "nil", "\"7\"")],
            AnomalyClass::PhantomValue,
            "but only the number 7 was written, never the string \"7\"",
        ),
        (
            "fifo-queue",
            [("enqueue", ":a", ":a"), ("dequeue", "nil", "\":a\"")],
            AnomalyClass::PhantomValue,
            "but only the keyword :a was written, never the string \":a\"",
        ),
    ] {
        let verdict = check_rows(specification, &sequential_rows(&operations));
        let finding = &verdict.findings[0];
        assert_eq!(finding.class, class, "{}", finding.sentence);
        assert!(finding.sentence.as_str().contains(said), "{}", finding.sentence);
    }
}
