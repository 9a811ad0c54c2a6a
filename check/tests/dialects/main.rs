//! Writes valid and broken histories as recorders do, with their habits in random combinations. The result must be the right
//! verdict or a question, and a plain file must get no question.
//!
//! `TRIBUNAL_THOROUGH=1` tries more seeds.

mod dialect;
mod store;

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::Path;

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tribunal_check::{CheckRequest, HistoryCheck, HistoryInput};
use tribunal_checker::Options;
use tribunal_history::report::RunOutcome;

use self::dialect::Dialect;
use self::store::Workload;

/// The flags that answer a question.
const ANSWERS: [&str; 3] = ["--mapping", "--initial", "--spec"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Response {
    Right,
    /// An error that offers the flags for each answer.
    Question,
    /// Any other error.
    Rejection,
    Wrong,
}

fn check(text: &str, is_valid: bool) -> (Response, String) {
    let input = HistoryInput::from_pipe(Path::new("-"), Cursor::new(text.to_owned()));
    let request = CheckRequest::default();
    let limits = Options::default();
    let check = HistoryCheck::new(&input, &request, &limits);

    match check.decide().map(|decision| check.evaluate(&decision)) {
        Ok((RunOutcome::Pass, reason)) if is_valid => (Response::Right, reason),
        Ok((RunOutcome::Violation, reason)) if !is_valid => (Response::Right, reason),
        Ok((outcome, reason)) => (Response::Wrong, format!("{outcome:?}: {reason}")),
        Err(error) if ANSWERS.iter().any(|flag| error.to_string().contains(flag)) => {
            (Response::Question, error.to_string())
        }
        Err(error) => (Response::Rejection, format!("{error:#}")),
    }
}

/// Checks a history for each seed, and returns the number of each response. Panics at those that are not `allowed`.
fn count_responses(
    seeds: u64,
    choose: impl Fn(&mut ChaCha8Rng, Workload) -> Dialect,
    allowed: &[Response],
) -> BTreeMap<Response, u64> {
    let is_thorough = std::env::var("TRIBUNAL_THOROUGH").is_ok_and(|value| value == "1");
    let mut counts = BTreeMap::new();
    let mut failures = Vec::new();
    for seed in 0..seeds * if is_thorough { 10 } else { 1 } {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let is_valid = seed % 2 == 0;
        let workload = Workload::ALL[(seed / 2) as usize % Workload::ALL.len()];
        let dialect = choose(rng, workload);
        let operations = store::record(rng, workload, is_valid);
        let text = dialect.write(rng, &operations);

        let (response, reason) = check(&text, is_valid);
        *counts.entry(response).or_default() += 1;
        if response != Response::Right {
            println!("{seed}: {response:?}: {}", reason.lines().next().unwrap_or_default());
        }
        if !allowed.contains(&response) {
            failures.push(format!(
                "seed {seed}, valid: {is_valid}, {response:?}, {reason}\n{dialect:?}\n{text}"
            ));
        }
    }
    println!("{counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    counts
}

#[test]
fn plain_file_gets_its_verdict_without_a_question() {
    count_responses(96, |rng, _| Dialect::plain(rng), &[Response::Right]);
}

#[test]
fn dialect_never_gets_the_wrong_verdict() {
    let counts = count_responses(
        480,
        Dialect::random,
        &[Response::Right, Response::Question, Response::Rejection],
    );

    // An importer that asked about everything would never be wrong.
    let all: u64 = counts.values().sum();
    assert!(5 * counts[&Response::Right] > 2 * all, "{counts:?}");
    let rejections = counts.get(&Response::Rejection).copied().unwrap_or(0);
    assert!(100 * rejections <= all, "{counts:?}");
}
