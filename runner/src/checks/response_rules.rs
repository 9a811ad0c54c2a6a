//! The property that a declared client understands what reads return.
//!
//! A read that matches no rule tells the checker nothing. A narrow pattern such as `(\d+)` could therefore discard exactly
//! the damaged values that the test should find.

use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Outcome, Property};
use tribunal_reports::plural;

use crate::verdict::{Assessment, BuiltInProperty};

/// How a declared client begins the cause of such a read.
const NO_RULE: &str = "no rule matches: ";

/// The functions that change nothing.
const READS: [&str; 2] = ["read", "list"];

/// A response with one of these is an error, which needs no rule.
const ERROR_WORDS: [&str; 9] = [
    "err",
    "fail",
    "leader",
    "timeout",
    "timed out",
    "unavailable",
    "busy",
    "retry",
    "redirect",
];

/// A pass may disregard fewer than one read in this many.
const DISREGARDED_ONE_IN: u64 = 10;

/// Returns `None` if the history has no completed operation, or was too long to keep.
pub(super) fn property(events: &[Event], counts: &[FunctionCounts]) -> Option<Property> {
    events
        .iter()
        .find(|event| matches!(event, Event::Ok(_) | Event::Fail(_)))?;

    // Only a read fails with this cause. A write is indeterminate.
    let responses = events.iter().filter_map(|event| match event {
        Event::Fail(end) => end.cause.as_ref()?.text.strip_prefix(NO_RULE),
        _ => None,
    });
    let reads = counts.iter().filter(|counts| READS.contains(&counts.function.as_str()));
    Some(assess_unmatched_responses(
        responses,
        reads.map(|counts| counts.ok).reduce(|sum, ok| sum + ok)?,
    ))
}

/// Makes a failed recovery inconclusive if the store responds, but a function has never matched its rule for success.
/// The rule is then more likely wrong than the store.
pub(super) fn excuse_wrong_rule(recovery: &mut Property, events: &[Event], counts: &[FunctionCounts]) {
    let never_succeeded = |is_read: bool| {
        let mut used = counts
            .iter()
            .filter(|counts| counts.function != "cas" && counts.total() > 0);
        used.any(|counts| READS.contains(&counts.function.as_str()) == is_read && counts.ok == 0)
    };
    let mut unmatched = events.iter().filter_map(|event| {
        let end = match event {
            Event::Fail(end) if never_succeeded(true) => end,
            Event::Info(end) if never_succeeded(false) => end,
            _ => return None,
        };
        end.cause.as_ref()?.text.strip_prefix(NO_RULE)
    });

    // A slow machine may have made it inconclusive already, but the rule is the likelier cause.
    if matches!(recovery.verdict, Outcome::Fail | Outcome::Unknown)
        && let Some(response) = unmatched.find(|response| !is_error(response))
    {
        recovery.verdict = Outcome::Unknown;
        recovery.detail += &format!(", but the response {response:?} matches no rule; check `ok` in the system file");
    }
}

fn assess_unmatched_responses<'a>(unmatched: impl Iterator<Item = &'a str>, understood: u64) -> Property {
    let mut suspicious = unmatched.filter(|response| !is_error(response));
    let Some(example) = suspicious.next() else {
        return BuiltInProperty::ResponseRules.property(Assessment::from_observation_count(
            understood,
            format!("{} matched a rule", plural(understood, "read")),
        ));
    };

    let count = 1 + suspicious.count() as u64;
    let gap = Assessment::untested(format!(
        "{} matched no rule, such as {example:?}; widen `ok` so that the value is checked, or add `absent` or `rejected`",
        plural(count, "read")
    ));
    let are_many = count * DISREGARDED_ONE_IN >= count + understood;
    BuiltInProperty::ResponseRules.property(if are_many { gap.fail_if_untested() } else { gap })
}

fn is_error(response: &str) -> bool {
    let status = response.split(' ').next().and_then(|word| word.parse::<u16>().ok());
    let response = response.to_lowercase();

    // 404 may say that a value is gone.
    matches!(status, Some(300..=403 | 405..=599)) || ERROR_WORDS.iter().any(|word| response.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmatched_response_is_named_even_if_the_machine_was_slow() {
        let line = r#"{"type":"info","seq":2,"time_ns":1,"process":0,"cause":{"code":"timeout","text":"no rule matches: DONE"}}"#;
        let events: [Event; 1] = [serde_json::from_str(line).expect("an event")];
        let counts = [FunctionCounts {
            function: "write".to_owned(),
            ok: 0,
            fail: 0,
            info: 1,
            latency_us: None,
        }];

        for assessment in [Assessment::violated("no write"), Assessment::undecided("no write")] {
            let mut recovery = BuiltInProperty::Recovery.property(assessment);
            excuse_wrong_rule(&mut recovery, &events, &counts);
            assert_eq!(recovery.verdict, Outcome::Unknown);
            assert!(recovery.detail.contains(r#""DONE" matches no rule"#), "{recovery:?}");
        }
    }

    #[test]
    fn values_matching_no_response_rule_prevent_pass() {
        let errors = assess_unmatched_responses(["503", "ERR no quorum", "(error) LOADING"].into_iter(), 1);
        let garbage = |understood| assess_unmatched_responses(["200 x7"].into_iter(), understood);
        assert_eq!(
            [garbage(9).verdict, garbage(10).verdict],
            [Outcome::Fail, Outcome::Vacuous]
        );
        BuiltInProperty::ResponseRules.assert_expected_outcomes([errors, garbage(9)]);
    }
}
