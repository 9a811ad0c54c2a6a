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

/// The reads whose response matched no rule, and does not look like an error.
#[derive(Debug, Default)]
pub(crate) struct UnmatchedReads {
    count: u64,
    first_response: Option<String>,
}

impl UnmatchedReads {
    pub fn add(&mut self, event: &Event) {
        // Only a read fails with this cause. A write is indeterminate.
        if let Event::Fail(end) = event
            && let Some(cause) = &end.cause
            && let Some(response) = cause.text.strip_prefix(NO_RULE)
        {
            self.add_response(response);
        }
    }

    fn add_response(&mut self, response: &str) {
        if !is_error(response) {
            self.count += 1;
            self.first_response.get_or_insert_with(|| response.to_owned());
        }
    }
}

/// Returns `None` if the history has no read, or no operation with a known outcome.
pub(super) fn property(unmatched: &UnmatchedReads, counts: &[FunctionCounts]) -> Option<Property> {
    counts.iter().find(|counts| counts.ok + counts.fail > 0)?;

    let reads = counts.iter().filter(|counts| READS.contains(&counts.function.as_str()));
    let understood = reads.map(|counts| counts.ok).reduce(|sum, ok| sum + ok)?;
    Some(assess_unmatched_responses(unmatched, understood))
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

fn assess_unmatched_responses(unmatched: &UnmatchedReads, understood: u64) -> Property {
    let Some(example) = &unmatched.first_response else {
        return BuiltInProperty::ResponseRules.property(Assessment::from_observation_count(
            understood,
            format!("{} matched a rule", plural(understood, "read")),
        ));
    };

    let count = unmatched.count;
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
        let assess = |responses: &[&str], understood| {
            let mut unmatched = UnmatchedReads::default();
            responses.iter().for_each(|response| unmatched.add_response(response));
            assess_unmatched_responses(&unmatched, understood)
        };

        let errors = assess(&["503", "ERR no quorum", "(error) LOADING"], 1);
        let garbage = |understood| assess(&["200 x7"], understood);
        assert_eq!(
            [garbage(9).verdict, garbage(10).verdict],
            [Outcome::Fail, Outcome::Vacuous]
        );
        BuiltInProperty::ResponseRules.assert_expected_outcomes([errors, garbage(9)]);
    }
}
