//! Checks the results of conditional writes that linearizability leaves open.
//!
//! A rejected write has no effect, so a store that rejects every one is linearizable. Here a rejection is a violation if
//! its condition was true during the whole request. A conditional delete is recorded as a plain one, because it may also
//! succeed on an absent key. It is a violation if the key had another value during the whole request.
//!
//! The value of a write is possible from its invocation until a write that began after its completion has completed. An
//! indeterminate write never completes, so its value stays possible.

use std::collections::BTreeMap;

use tribunal_history::{Ending, Operation, Seq, Text, Value, text};
use tribunal_maelstrom::ErrorCode;
use tribunal_workload::stored::stored_error;

use super::exercised::ATTEMPTS_MIN;
use crate::config::{Check, CheckResult, History};
use crate::verdict::{Assessment, BuiltInProperty};

/// The check that each decided condition agrees with the key's value.
pub(super) struct ConditionCheck;

/// The values that one key may have.
#[derive(Default)]
struct PossibleValues<'a> {
    /// The writes that have begun, apart from those that are certainly overwritten.
    writes: Vec<&'a Operation>,
    /// True once a write has succeeded, so that the key no longer has its initial absence.
    is_written: bool,
    /// The conditional requests that are open, each with the writes whose values it may meet; `None` is the initial one.
    open: BTreeMap<Seq, Vec<Option<&'a Operation>>>,
}

impl<'a> PossibleValues<'a> {
    fn record_invocation(&mut self, operation: &'a Operation) {
        if operation.ending != Ending::Fail {
            self.open.values_mut().for_each(|met| met.push(Some(operation)));
        }
        if operation.input.get("expect").is_some() && operation.ending != Ending::Info {
            let met = self.writes.iter().copied().map(Some);
            self.open.insert(
                operation.invoked,
                met.chain((!self.is_written).then_some(None)).collect(),
            );
        }
        if operation.ending != Ending::Fail {
            self.writes.push(operation);
        }
    }

    /// Returns the writes that a conditional request may have met.
    fn record_completion(&mut self, operation: &Operation) -> Option<Vec<Option<&'a Operation>>> {
        if operation.ending == Ending::Ok {
            self.is_written = true;
            self.writes
                .retain(|write| write.ending == Ending::Info || write.completed > Some(operation.invoked));
        }
        self.open.remove(&operation.invoked)
    }
}

fn written_value(write: Option<&Operation>) -> &Value {
    write.and_then(|write| write.input.get("value")).unwrap_or(&Value::Null)
}

fn is_rejected_by_condition(operation: &Operation) -> bool {
    let codes = [
        ErrorCode::PRECONDITION_FAILED,
        ErrorCode::KEY_DOES_NOT_EXIST,
        ErrorCode::KEY_ALREADY_EXISTS,
    ];
    let error = operation.cause.as_ref().and_then(stored_error);
    operation.ending == Ending::Fail && error.is_some_and(|(code, _)| codes.contains(&code))
}

/// Describes what is wrong with the result of a conditional request that met one of these writes.
fn describe_contradiction(operation: &Operation, met: &[Option<&Operation>]) -> Option<Text> {
    let key = operation.input.get("key")?;
    let expected = operation.input.get("expect")?;
    let mut values = met.iter().map(|write| written_value(*write));
    let state = if expected.is_null() {
        "was absent".into()
    } else {
        text!("had the value {expected}")
    };

    if is_rejected_by_condition(operation) && values.clone().all(|value| value == expected) {
        return Some(text!(
            "A conditional write of key {key} was rejected although its condition was true. The key {state}, and no \
             concurrent or indeterminate write could have changed that. The response was: {}",
            Text::quote(stored_error(operation.cause.as_ref()?)?.1)
        ));
    }
    let has_deleted = operation.ending == Ending::Ok && operation.function == "remove";
    (has_deleted && values.all(|value| value != expected && !value.is_null())).then(|| {
        text!(
            "A conditional delete of key {key} succeeded although its condition was false. It required the value \
             {expected}, but the key had another one during the whole request."
        )
    })
}

impl Check for ConditionCheck {
    fn name(&self) -> &str {
        BuiltInProperty::Conditions.id()
    }

    fn about(&self) -> &str {
        BuiltInProperty::Conditions.title()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let writes = history
            .operations()
            .iter()
            .filter(|operation| operation.function != "read");
        let moments = writes.flat_map(|write| {
            [Some(write.invoked), write.completed]
                .into_iter()
                .flatten()
                .map(move |seq| (seq, write))
        });

        let mut keys = BTreeMap::<_, PossibleValues<'_>>::new();
        let mut checked = 0;
        for (seq, operation) in BTreeMap::from_iter(moments) {
            let key = keys.entry(operation.input.get("key")).or_default();
            if seq == operation.invoked {
                key.record_invocation(operation);
            } else if let Some(met) = key.record_completion(operation) {
                checked += 1;
                if let Some(sentence) = describe_contradiction(operation, &met) {
                    return CheckResult::violation_with_text(sentence, met.into_iter().flatten().chain([operation]));
                }
            }
        }

        let assessment = Assessment::pass_if_observed(
            checked,
            |count| {
                format!(
                    "no rejection of a true condition in {}",
                    count.format_with_noun("conditional request")
                )
            },
            "no conditional request was sent",
        );
        BuiltInProperty::Conditions.property(assessment).into()
    }
}

const SWAP_REMEDY: &str = "see their errors in the report, or raise --time-limit";

/// The witness that swaps and creates were tested. Both are recorded as `cas`, so its count says nothing about either.
pub(super) struct CasCoverageCheck;

impl Check for CasCoverageCheck {
    fn name(&self) -> &str {
        BuiltInProperty::Swaps.id()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let is_swap = |cas: &&Operation| cas.input.get("expect").is_some_and(|expected| !expected.is_null());
        let is_create = |cas: &&Operation| cas.function == "cas" && !is_swap(cas);
        let creates = history.operations().iter().filter(is_create).count();
        if creates as u64 >= ATTEMPTS_MIN && !history.successful("cas").any(|cas| is_create(&cas)) {
            let reason = "no write with If-None-Match succeeded, so creates were not tested";
            return BuiltInProperty::Swaps
                .property(Assessment::untested(reason).with_remedy(SWAP_REMEDY).fail_if_untested())
                .into();
        }

        let assessment = Assessment::pass_if_observed(
            history.successful("cas").filter(is_swap).count(),
            |count| format!("{} succeeded", count.format_with_noun("swap")),
            "no write with If-Match succeeded, so swaps were not tested",
        );
        BuiltInProperty::Swaps
            .property(assessment.with_remedy(SWAP_REMEDY).fail_if_untested())
            .into()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::super::servers::tests::result_of;
    use super::*;

    const WRITE_1: [&str; 2] = [r#"0 n1 write {"key":"k","value":1}"#, "0 ok null"];
    const WRITE_2: &str = r#"1 n1 write {"key":"k","value":2}"#;
    const REMOVE: [&str; 2] = [r#"0 n1 remove {"key":"k"}"#, "0 ok null"];
    const SWAP: &str = r#"2 n1 cas {"key":"k","expect":1,"value":3}"#;
    const CREATE: &str = r#"2 n1 cas {"key":"k","expect":null,"value":3}"#;
    const REMOVE_IF: &str = r#"2 n1 remove {"key":"k","expect":1}"#;

    fn outcome_after_write(lines: &[&str]) -> Outcome {
        result_of(&ConditionCheck, &[&WRITE_1, lines].concat()).outcome()
    }

    #[test]
    fn result_that_no_write_explains_is_violation() {
        for lines in [
            &[SWAP, "2 fail 22"][..],
            &[SWAP, "2 fail 20"],
            &[REMOVE_IF, "2 fail 22"],
            &[WRITE_2, "1 fail 11", SWAP, "2 fail 22"],
            &[SWAP, "2 fail 22", WRITE_2, "1 ok null"],
            &[REMOVE[0], REMOVE[1], CREATE, "2 fail 22"],
            &[REMOVE[0], REMOVE[1], CREATE, "2 fail 21"],
            &[WRITE_2, "1 ok null", REMOVE_IF, "2 ok null"],
        ] {
            assert_eq!(outcome_after_write(lines), Outcome::Fail, "{lines:?}");
        }
    }

    #[test]
    fn concurrent_or_indeterminate_write_explains_result() {
        for lines in [
            &[SWAP, WRITE_2, "2 fail 22", "1 ok null"][..],
            &[WRITE_2, SWAP, "1 ok null", "2 fail 22"],
            &[WRITE_2, "1 ok null", SWAP, "2 fail 22"],
            &[WRITE_2, "1 info", REMOVE[0], REMOVE[1], CREATE, "2 fail 22"],
            &[REMOVE[0], WRITE_2, "1 ok null", REMOVE[1], CREATE, "2 fail 22"],
            &[SWAP, "2 fail 30"],
            &[REMOVE_IF, "2 ok null"],
            &[REMOVE[0], REMOVE[1], REMOVE_IF, "2 ok null"],
            &[WRITE_2, REMOVE_IF, "1 ok null", "2 ok null"],
        ] {
            assert_eq!(outcome_after_write(lines), Outcome::Pass, "{lines:?}");
        }
    }

    #[test]
    fn condition_and_cas_checks_pass_only_if_exercised() {
        let swapped = [WRITE_1[0], WRITE_1[1], SWAP, r#"2 ok {"swapped":true}"#];
        let created = [CREATE, r#"2 ok {"swapped":true}"#];
        let cases = [&swapped[..], &[CREATE, "2 fail 22"], &WRITE_1];
        BuiltInProperty::Conditions
            .assert_expected_outcomes(cases.map(|lines| result_of(&ConditionCheck, lines).property));

        let cases = [&swapped[..], &created].map(|lines| result_of(&CasCoverageCheck, lines).property);
        assert_eq!(cases[1].verdict(), Outcome::Fail);
        BuiltInProperty::Swaps.assert_expected_outcomes(cases);

        let never_creates = [&swapped[..], &[CREATE, "2 fail 30"].repeat(ATTEMPTS_MIN as usize)].concat();
        assert_eq!(result_of(&CasCoverageCheck, &never_creates).outcome(), Outcome::Fail);
    }
}
