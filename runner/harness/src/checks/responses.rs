//! Counts how the store has responded to each function, and finds the gaps that those responses leave.
//!
//! A response that the client cannot use tells the checker nothing. A narrow pattern such as `(\d+)` could therefore
//! discard exactly the damaged values that the test should find.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{CauseCode, Completion, Event, Phase, ProcessId, Value};
use tribunal_reports::plural;
use tribunal_workload::{FunctionRoles, Role};

use super::exercised::ATTEMPTS_MIN;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// A pass may disregard fewer than one read in this many.
const DISREGARDED_ONE_IN: u64 = 10;

/// Number of written keys that are remembered, since a long history is checked in bounded memory.
const KEYS_MAX: usize = 10_000;

/// The responses in one or more histories.
#[derive(Debug, Default)]
pub struct Responses {
    functions: BTreeMap<String, ResponseCounts>,
    reads: ResponseCounts,
    /// The reads before the final ones. Those can be many, and no fault accompanies them.
    earlier_reads: ResponseCounts,
    /// The reads that found no value.
    absent_reads: u64,
    /// The unusable responses to reads of a key that had an acknowledged write.
    unusable_after_write: u64,
}

#[derive(Debug, Default)]
struct ResponseCounts {
    attempts: u64,
    succeeded: u64,
    unusable: u64,
    /// The description of the first unusable response.
    example: Option<String>,
    /// The cause of the first operation that did not succeed.
    first_error: Option<String>,
}

impl ResponseCounts {
    fn count(&mut self, is_ok: bool, unusable: Option<&String>) {
        self.attempts += 1;
        self.succeeded += u64::from(is_ok);
        self.unusable += u64::from(unusable.is_some());
        self.example = self.example.take().or_else(|| unusable.cloned());
    }

    fn has_many_unusable(&self) -> bool {
        self.unusable > 0 && self.unusable * DISREGARDED_ONE_IN >= self.unusable + self.succeeded
    }

    fn add(&mut self, other: Self) {
        self.attempts += other.attempts;
        self.succeeded += other.succeeded;
        self.unusable += other.unusable;
        self.example = self.example.take().or(other.example);
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// Collects the [`Responses`] of one history, an event at a time.
#[derive(Debug, Default)]
pub struct ResponseCounter {
    pub counts: Responses,
    open: BTreeMap<ProcessId, OpenRequest>,
    written_keys: BTreeSet<Value>,
    is_in_final_reads: bool,
}

#[derive(Debug)]
struct OpenRequest {
    function: String,
    role: Role,
    /// The key that a write may be the first to set.
    new_key: Option<Value>,
    follows_write: bool,
}

impl ResponseCounter {
    pub(crate) fn add(&mut self, event: &Event, roles: &FunctionRoles) {
        match event {
            Event::Invoke(invocation) => {
                let role = roles.of(&invocation.function, &invocation.input);
                let key = invocation.input.get("key");
                let follows_write = key.is_some_and(|key| self.written_keys.contains(key));
                let request = OpenRequest {
                    function: invocation.function.clone(),
                    role,
                    new_key: key.filter(|_| role == Role::Write && !follows_write).cloned(),
                    follows_write,
                };
                self.open.insert(invocation.process, request);
            }
            Event::Ok(end) => self.complete(end, true),
            Event::Fail(end) | Event::Info(end) => self.complete(end, false),
            // The first requests may meet a store that is still starting, and say nothing about the workload's functions.
            Event::Phase(event) if event.phase == Phase::Safety => {
                self.counts = Responses {
                    absent_reads: self.counts.absent_reads,
                    ..Responses::default()
                };
            }
            Event::Phase(event) => self.is_in_final_reads = event.phase == Phase::FinalReads,
            _ => {}
        }
    }

    fn complete(&mut self, end: &Completion, is_ok: bool) {
        let Some(request) = self.open.remove(&end.process) else {
            return;
        };
        let unusable = end.cause.as_ref().filter(|cause| cause.code == CauseCode::BadReply);
        let unusable = unusable.map(|cause| &cause.text);

        let counts = &mut self.counts;
        let function = counts.functions.entry(request.function).or_default();
        function.count(is_ok, unusable);
        if let Some(cause) = &end.cause {
            function.first_error.get_or_insert_with(|| cause.text.clone());
        }

        if !request.role.is_write() {
            counts.reads.count(is_ok, unusable);
            if !self.is_in_final_reads {
                counts.earlier_reads.count(is_ok, unusable);
            }
            counts.absent_reads += u64::from(is_ok && end.output.is_null());
            counts.unusable_after_write += u64::from(unusable.is_some() && request.follows_write);
        } else if is_ok && self.written_keys.len() < KEYS_MAX {
            self.written_keys.extend(request.new_key);
        }
    }
}

impl Responses {
    /// Adds the responses of another history.
    pub fn add(&mut self, other: Self) {
        for (function, counts) in other.functions {
            self.functions.entry(function).or_default().add(counts);
        }
        self.reads.add(other.reads);
        self.earlier_reads.add(other.earlier_reads);
        self.absent_reads += other.absent_reads;
        self.unusable_after_write += other.unusable_after_write;
    }

    pub(super) fn has_unusable_final_read(&self) -> bool {
        self.reads.unusable > self.earlier_reads.unusable
    }

    /// Describes one of the `claimed` functions that has never succeeded, although it was tried often enough.
    pub(super) fn describe_dead_function(&self, claimed: &BTreeSet<String>) -> Option<String> {
        self.describe_unsuccessful(claimed, ATTEMPTS_MIN)
    }

    /// Returns the gap that such a function leaves after fewer attempts, which may all have failed by chance.
    pub(super) fn rare_function_property(&self, claimed: &BTreeSet<String>) -> Option<Assessed> {
        let gap = Assessment::untested(self.describe_unsuccessful(claimed, 1)?);
        let is_rare = self.describe_dead_function(claimed).is_none();
        is_rare.then(|| BuiltInProperty::EveryFunction.property(gap))
    }

    fn describe_unsuccessful(&self, claimed: &BTreeSet<String>, attempts_min: u64) -> Option<String> {
        let mut used = self.functions.iter().filter(|(name, _)| claimed.contains(*name));
        let (name, counts) = used.find(|(_, counts)| counts.succeeded == 0 && counts.attempts >= attempts_min)?;
        let error = counts
            .first_error
            .as_ref()
            .map_or_else(String::new, |error| format!(" ({error})"));
        Some(format!(
            "{name} never succeeded in {}{error}",
            plural(counts.attempts, "attempt")
        ))
    }

    /// Returns the property that the client understands what reads return. A client without rules gets it only if it
    /// does not.
    pub(super) fn rules_property(&self, has_rules: bool) -> Option<Assessed> {
        let ResponseCounts {
            succeeded, unusable, ..
        } = self.reads;
        let Some(example) = &self.reads.example else {
            let sentence = format!("{} matched a rule", plural(succeeded, "read"));
            let matched = Assessment::from_observation_count(succeeded, sentence);
            return (has_rules && succeeded > 0).then(|| BuiltInProperty::ResponseRules.property(matched));
        };

        let remedy = match has_rules {
            true => "widen `ok` so that the value is checked, or add `absent` or `rejected`",
            false => "make the client return the value or an error",
        };
        let reads = plural(unusable, "read");
        let gap = Assessment::untested(format!("{reads} had an unusable response ({example})")).with_remedy(remedy);

        // Every key is absent at first. A client that has never seen that would not recognize a lost value either.
        let may_hide_loss = self.unusable_after_write > 0 && self.absent_reads == 0;
        let are_many = self.reads.has_many_unusable() || self.earlier_reads.has_many_unusable();
        Some(BuiltInProperty::ResponseRules.property(gap.fail_if_required_and_untested(are_many || may_hide_loss)))
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;
    use crate::checks::activity::ClientActivity;
    use crate::checks::tests::history;

    fn responses(steps: &str) -> Responses {
        let activity = ClientActivity::from_events(&history(steps), &FunctionRoles::default());
        activity.responses.counts
    }

    fn after_reads(first: &str, reads: usize) -> Assessed {
        let steps = format!("{first}{}", ", read 1".repeat(reads));
        responses(&steps).rules_property(true).expect("reads")
    }

    #[test]
    fn tenth_of_unusable_reads_prevents_pass() {
        let [many, few] = [8, 9].map(|reads| after_reads("read 0, write 1, garbage", reads));
        assert_eq!([many.verdict(), few.verdict()], [Outcome::Fail, Outcome::Vacuous]);
        BuiltInProperty::ResponseRules.assert_expected_outcomes([after_reads("write 1", 1), many]);
    }

    #[test]
    fn final_reads_do_not_dilute_unusable_ones() {
        assert_eq!(
            after_reads("read 0, write 1, garbage, final", 50).verdict(),
            Outcome::Fail
        );
        assert_eq!(
            after_reads("write 1, final, read 0, garbage", 50).verdict(),
            Outcome::Vacuous
        );
    }

    #[test]
    fn unusable_read_of_written_key_prevents_pass_if_absence_was_never_recognized() {
        assert_eq!(after_reads("garbage, write 1", 50).verdict(), Outcome::Vacuous);
        assert_eq!(after_reads("garbage, write 1, garbage", 50).verdict(), Outcome::Fail);
    }

    #[test]
    fn function_without_success_is_named_after_few_attempts() {
        let gap = |steps| responses(steps).rare_function_property(&["write".to_owned()].into());
        assert_eq!(
            gap("timeout 1").expect("a gap").detail(),
            "write never succeeded in 1 attempt"
        );
        assert_eq!(gap("timeout 1, write 2"), None);
    }

    #[test]
    fn attempts_and_successes_add_up_across_histories() {
        let mut sum = Responses::default();
        let timeouts = "timeout 1, ".repeat(10);
        for (steps, is_dead) in [(&*timeouts, false), (&*timeouts, true), ("write 1", false)] {
            sum.add(responses(steps));
            assert_eq!(
                sum.describe_dead_function(&["write".to_owned()].into()).is_some(),
                is_dead
            );
        }
    }
}
