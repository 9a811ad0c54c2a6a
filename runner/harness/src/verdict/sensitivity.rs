//! Reports how many injected errors would be detected in a valid history. It does not change the outcome.

use std::time::Duration;

use tribunal_checker::sensitivity::{Sensitivity, sensitivity};
use tribunal_checker::{Consistency, HistoryVerdict, Options};
use tribunal_history::text::listed;
use tribunal_history::{Event, Outcome};

use super::Assessed;
use crate::support::{counted, grouped};
use crate::verdict::{caveat_property, measurement_property};

/// Number of errors of each kind that are injected: enough to tell often from seldom.
const EACH: usize = 20;

/// Time limit in a run, which takes many seconds. The errors that were tried by then are reported. A build without
/// optimization gets longer, so that it can try about as many.
const TIME_IN_RUN: Duration = Duration::from_millis(if cfg!(debug_assertions) { 5_000 } else { 600 });

/// Time limit for a stored history, whose whole check may take only a few tenths of a second.
const TIME_IN_CHECK: Duration = Duration::from_millis(if cfg!(debug_assertions) { 5_000 } else { 50 });

/// Most operations that are checked again, for all errors of one kind together. Each error is checked on its whole key.
const OPERATIONS_MAX: usize = 200_000;

/// Returns the time for a run. It is at most a quarter of the checker's time limit.
pub(crate) fn time_in_run(time_limit: Option<Duration>) -> Duration {
    time_limit.map_or(TIME_IN_RUN, |limit| TIME_IN_RUN.min(limit / 4))
}

/// Returns the time for a stored history whose events took `check_time` to check; `None` if that is too little, since
/// the measurement begins by checking them again.
pub fn time_in_check(time_left: Duration, check_time: Duration) -> Option<Duration> {
    Some(TIME_IN_CHECK.min(time_left / 4)).filter(|time| *time > 2 * check_time)
}

/// Returns the property if the history is valid. The work is bounded, and ends soon after `time`.
pub(crate) fn assess(judgement: &HistoryVerdict, events: &[Event], time: Duration) -> Option<Assessed> {
    measure_with_injector(judgement, time, |each, options| {
        sensitivity(&judgement.specification, events, each, options).ok()?
    })
}

/// Like [`assess`], with a function that injects a number of errors of each kind.
pub(crate) fn measure_with_injector(
    judgement: &HistoryVerdict,
    time: Duration,
    inject: impl FnOnce(usize, &Options) -> Option<Sensitivity>,
) -> Option<Assessed> {
    // The cost for transactions is fixed, since their errors are checked in short windows.
    let each = match judgement.consistency.is_of_transactions() {
        true => EACH,
        false if judgement.operations > OPERATIONS_MAX => 0,
        false => EACH.min(OPERATIONS_MAX / judgement.operations.div_ceil(judgement.partitions.max(1)).max(1)),
    };
    // Errors are injected into a linearization, and none is known for a counter that was checked by its bounds.
    if judgement.outcome != Outcome::Pass || each == 0 || judgement.consistency == Consistency::CounterBounds {
        return None;
    }
    let options = Options {
        time: Some(time),
        ..Options::default()
    };
    Some(sensitivity_to_property(&inject(each, &options)?))
}

/// If fewer than one in this many errors of a kind are detected, the history is unlikely to reveal one.
const NOTICED_MIN: usize = 10;

fn sensitivity_to_property(found: &Sensitivity) -> Assessed {
    let tried = || found.caught.iter().filter(|caught| caught.tried > 0);
    let unseen: Vec<&str> = tried()
        .filter(|caught| (caught.caught + caught.undecided) * NOTICED_MIN < caught.tried)
        .map(|caught| caught.mutation.title())
        .collect();
    let row = match unseen.is_empty() && tried().next().is_some() {
        true => measurement_property,
        false => caveat_property,
    };
    let what = match unseen.len() {
        0 => String::new(),
        all if all == tried().count() => "this history is unlikely to reveal a violation; ".to_owned(),
        _ => format!("this history is unlikely to reveal {}; ", unseen.join(" or ")),
    };
    row(
        "sensitivity",
        "Sensitivity of the check",
        what + &describe_sensitivity(found),
    )
}

fn describe_sensitivity(found: &Sensitivity) -> String {
    let mut parts: Vec<String> = Vec::new();
    for caught in found.caught.iter().filter(|caught| caught.tried > 0) {
        let undecided = match caught.undecided {
            0 => String::new(),
            undecided => format!(" ({undecided} undecided)"),
        };
        parts.push(format!(
            "{} of {} {}{undecided}",
            caught.caught,
            caught.tried,
            caught.mutation.title()
        ));
    }
    let mut parts = vec![match parts.as_slice() {
        [] => "no error could be injected into a copy of the history".to_owned(),
        caught => format!(
            "of the errors injected into a copy of the history, the checker detected {}",
            listed(caught)
        ),
    }];
    match found.unread_after_heal.as_deref() {
        None => {}
        Some([]) => parts.push("every key that was used during the faults was read after they ended".to_owned()),
        Some(unread) => {
            let named: Vec<&str> = unread.iter().take(5).map(String::as_str).collect();
            let more = match unread.len() - named.len() {
                0 => String::new(),
                more => format!(" and {} more", grouped(more as u64)),
            };
            parts.push(format!(
                "{} never read after the faults ended: {}{more}",
                counted(unread.len(), "key"),
                named.join(", ")
            ));
        }
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use tribunal_checker::sensitivity::{Caught, Mutation};

    use super::*;

    #[test]
    fn low_sensitivity_is_reported() {
        let property = |stale, lost| {
            let caught = |mutation, caught| Caught {
                mutation,
                tried: 20,
                caught,
                undecided: 0,
            };
            sensitivity_to_property(&Sensitivity {
                caught: vec![
                    caught(Mutation::StaleRead, stale),
                    caught(Mutation::LostAcknowledgement, lost),
                ],
                keys: 1,
                unread_after_heal: None,
            })
        };
        assert_eq!(property(20, 12).verdict(), Outcome::Pass);
        for (stale, lost, expected) in [
            (20, 0, "this history is unlikely to reveal lost writes; "),
            (0, 0, "this history is unlikely to reveal a violation; "),
        ] {
            let tribunal_history::Property { verdict, detail, .. } = property(stale, lost).into();
            assert_eq!(verdict, Outcome::Vacuous, "{detail}");
            assert!(detail.starts_with(expected), "{detail}");
        }
    }
}
