//! Seeded histories never pass a model while they fail a weaker one, and an initial value acts as a state.

use std::collections::BTreeSet;
use std::io::Cursor;
use std::path::Path;

use tribunal_checker::generate::Draw;
use tribunal_checker::initial::{check_from, write_function};
use tribunal_checker::{Consistency, Options};
use tribunal_history::import::{Stream, initial::put_first};
use tribunal_history::{Event, Outcome, Value};

fn read_table(rows: &str) -> Vec<Event> {
    let table = format!("client|op|key|value|start|end|status\n{rows}");
    Stream::new(Path::new("-"), Cursor::new(table))
        .and_then(|mut stream| stream.read_all())
        .expect("a table")
}

fn outcome(specification: &str, model: Consistency, initial: Option<&Value>, events: &[Event]) -> Outcome {
    let options = Options {
        time: None,
        findings_max: 1,
        ..Options::default()
    };
    let verdict = check_from(specification, Some(model), initial, events, &options).expect("well formed");
    assert_ne!(verdict.outcome, Outcome::Error, "{}", verdict.detail);
    verdict.outcome
}

/// Returns rows with a coarse clock, timeouts, repeated values and stale reads. Both keys start as `initial`.
fn generate_rows(specification: &str, initial: &str, draw: &mut Draw) -> String {
    let mut versions = [vec![initial.to_owned()], vec![initial.to_owned()]];
    let mut clocks = [1; 3];
    let mut rows = String::new();
    for number in 0..3 + draw.below(7) {
        let client = draw.below(3) as usize;
        let start = clocks[client].max(number / 2);
        clocks[client] = start + 1;

        let key = draw.below(2) as usize;
        let last = versions[key].len() - 1;
        let seen = versions[key][last.saturating_sub(draw.below(5).saturating_sub(2) as usize)].clone();
        let fresh = if specification != "rw-register" && draw.percent(40) {
            7 + draw.below(2)
        } else {
            10 + number
        };
        let (function, value, made) = match (specification, draw.below(5)) {
            ("rw-register", 0..2) => (
                "txn",
                format!(
                    "[[:r {key} {seen}] [:r {} {}]]",
                    1 - key,
                    versions[1 - key].last().unwrap()
                ),
                None,
            ),
            ("rw-register", _) => (
                "txn",
                format!("[[:r {key} {seen}] [:w {key} {fresh}]]"),
                Some(fresh.to_string()),
            ),
            ("kv", 0..2) => ("get", seen, None),
            ("kv", 2) => ("put", fresh.to_string(), Some(fresh.to_string())),
            ("kv", _) => (
                "append",
                fresh.to_string(),
                Some(format!("{}{fresh}", seen.replace("nil", ""))),
            ),
            (_, 0..2) => ("read", seen, None),
            ("counter", _) => (
                "add",
                fresh.to_string(),
                Some((seen.parse().unwrap_or(0) + fresh).to_string()),
            ),
            (_, 2) => ("cas", format!("[{seen} {fresh}]"), Some(fresh.to_string())),
            _ => ("write", fresh.to_string(), Some(fresh.to_string())),
        };
        versions[key].extend(made);

        let key = if function == "txn" { "" } else { ["x", "y"][key] };
        let status = if draw.percent(10) { "timeout" } else { "ok" };
        rows += &format!("{client}|{function}|{key}|{value}|{start}|{}|{status}\n", start + 1);
    }
    rows
}

#[test]
fn history_never_passes_a_model_and_fails_a_weaker_one() {
    let mut seen = BTreeSet::new();
    for seed in 0..crate::support::cases(1_600) {
        let draw = &mut Draw::new(seed);
        let specification = ["cas-register", "cas-register", "kv", "counter", "rw-register"][draw.below(5) as usize];
        let initial = draw.percent(50).then_some(Value::Int(7));
        let rows = generate_rows(specification, if initial.is_some() { "7" } else { "nil" }, draw);
        let events = read_table(&rows);

        let models = Consistency::ALL.into_iter().filter(|model| match specification {
            "rw-register" => model.is_of_transactions(),
            _ => Consistency::OF_OBJECTS.contains(model),
        });
        let outcomes: Vec<_> = models
            .map(|model| (model, outcome(specification, model, initial.as_ref(), &events)))
            .collect();
        let with = |wanted| {
            outcomes
                .iter()
                .filter(move |(_, outcome)| *outcome == wanted)
                .map(|(model, _)| *model)
        };
        for failed in with(Outcome::Fail) {
            for passed in with(Outcome::Pass) {
                assert!(
                    !Consistency::implies(passed, failed),
                    "seed {seed} passes {passed} and fails {failed}:\n{rows}"
                );
                seen.insert(failed.name());
            }
        }
    }
    for model in [
        "linearizable",
        "sequential",
        "read-your-writes",
        "monotonic-reads",
        "serializable",
        "causal",
    ] {
        assert!(seen.contains(model), "no history separated {model} from another model");
    }
}

/// Under real time, and only then, a write that ends before everything else is the same as an initial state.
#[test]
fn initial_value_is_linearizable_like_an_earlier_write() {
    let initial = Value::Int(7);
    let mut counts = [0, 0];
    for seed in 0..crate::support::cases(1_200) {
        let specification = ["cas-register", "register", "kv", "counter"][seed as usize % 4];
        let rows = generate_rows(
            specification,
            if seed % 5 == 0 { "nil" } else { "7" },
            &mut Draw::new(seed),
        );
        let mut events = read_table(&rows);
        let from_state = outcome(specification, Consistency::Linearizable, Some(&initial), &events);

        put_first(&mut events, write_function(specification).unwrap(), &initial);
        assert_eq!(
            from_state,
            outcome(specification, Consistency::Linearizable, None, &events),
            "seed {seed}:\n{rows}"
        );
        counts[usize::from(from_state == Outcome::Fail)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 10), "{counts:?}");
}
