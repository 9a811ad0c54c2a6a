//! The results of an operator's actions: member changes, and the faults that the commands of a system file inject.

use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::fault::FaultRole;
use tribunal_history::report::FaultSummary;
use tribunal_history::{Event, FaultKind, Outcome, Text, text};
use tribunal_nemesis::OpenChange;

use super::liveness::inconclusive_if_machine_slow;
use super::observations::Observations;
use super::run::FinishedRun;
use crate::support::counted;
use crate::verdict::{Assessed, Assessment, BuiltInProperty, Cause};

/// Number of misses in a row that an earlier effect does not make up for. A correct store may drop a few handovers.
const MISSES_MIN: usize = 6;

/// Returns the property that member changes complete, and a gap for each action whose effect could not be observed.
pub(super) fn properties(run: FinishedRun<'_>, faults: &[FaultSummary], events: &[Event]) -> Vec<Assessed> {
    let FinishedRun { spec, seen, load, .. } = run;
    let mut properties = Vec::new();
    let mut gaps = Vec::from_iter(seen.blind_checks.iter().map(Assessment::untested));

    // Only a process reports a change that stalls.
    if let Some(assessment) = assess_member_changes(seen, faults).filter(|_| !spec.kind.is_simulated()) {
        let mut property = BuiltInProperty::MemberChanges.property(assessment);
        if let Some((_, span_ns)) = &seen.stalled_change {
            property = inconclusive_if_machine_slow(property, span_ns.clone(), length_of(span_ns), seen, events, load);
            if property.verdict() == Outcome::Vacuous {
                gaps.push(property.to_gap());
            }
        }
        properties.push(property);
    }

    let is_declared = |kind| spec.system.declares(|file| file.faults.contains_key(&kind));
    gaps.extend(ineffective_moves(faults, is_declared));

    let first = gaps.into_iter().next();
    properties.extend(first.map(|gap| BuiltInProperty::Exercised.property(gap.fail_if_untested())));
    properties
}

/// Returns `None` if no change has completed or stalled.
fn assess_member_changes(seen: &Observations, faults: &[FaultSummary]) -> Option<Assessment> {
    let Some((change, span_ns)) = &seen.stalled_change else {
        let is_complete = |fault: &&FaultSummary| fault.effective && fault.kind.group() == "membership";
        let count = faults.iter().filter(is_complete).count();
        let sentence = format!("{} completed", counted(count, "change"));
        return (count > 0).then(|| Assessment::from_observation_count(count, sentence));
    };

    let OpenChange { kind, node, reason, .. } = change;
    let seconds = length_of(span_ns).as_secs();

    // A cluster that is down has a better explanation, and may refuse any change.
    let is_healthy = seen.progress.is_some() && !seen.has_unrecovered_node() && seen.unexpected_exits.is_empty();
    Some(if change.is_refused && is_healthy {
        let refusal = text!("the store refused {kind} of {node} for {seconds} s, although no other fault was active: ");
        Assessment::violated(refusal + Text::quote(reason)).with_causes([Cause::named(kind.name())])
    } else {
        Assessment::untested(format!("{kind} of {node} was not proved within {seconds} s: {reason}"))
    })
}

/// Returns a gap for each declared kind of fault that has had no effect in a walk, or has stopped having any. No other
/// property counts the faults within a walk.
fn ineffective_moves(faults: &[FaultSummary], is_declared: impl Fn(FaultKind) -> bool) -> Vec<Assessment> {
    let moves = faults.iter().rev().filter(|fault| fault.role() == FaultRole::WalkMove);
    let last_moves = moves
        .filter(|fault| is_declared(fault.kind))
        .unique_by(|fault| fault.kind.name());
    let gaps = last_moves.filter_map(|last| {
        let mut of_kind = faults.iter().rev().filter(|fault| fault.kind == last.kind);
        match of_kind.position(|fault| fault.effective) {
            None => Some(format!("every `[fault.{}]` had {}", last.kind, last.detail)),
            Some(misses @ MISSES_MIN..) => {
                Some(format!("the last {misses} `[fault.{}]` had {}", last.kind, last.detail))
            }
            Some(_) => None,
        }
    });
    gaps.map(Assessment::untested).collect()
}

fn length_of(span_ns: &Range<u64>) -> Duration {
    Duration::from_nanos(span_ns.end.saturating_sub(span_ns.start))
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Fault, NodeId, Select};

    use super::*;

    fn walk_move(fault: Fault, effective: bool) -> FaultSummary {
        FaultSummary {
            step: FaultRole::WalkMove.step(1),
            kind: fault.kind(),
            fault,
            nodes: vec![NodeId(1)],
            start_ns: 0,
            stop_ns: Some(1),
            effective,
            detail: "no effect (n2 still leads)".to_owned(),
            ok_meanwhile: 0,
        }
    }

    #[test]
    fn only_a_refusal_on_a_healthy_cluster_is_a_violation() {
        let replaced = [walk_move(Fault::MemberReplace { select: Select::All }, true)];
        let assess = |is_refused: Option<bool>, has_recovered: bool| {
            let change = is_refused.map(|is_refused| OpenChange {
                reason: "`add`: busy".to_owned(),
                is_refused,
                ..OpenChange::new(FaultKind::MemberReplace, NodeId(1))
            });
            let seen = Observations {
                stalled_change: change.map(|change| (change, 0..60_000_000_000)),
                progress: has_recovered.then(Vec::new),
                ..Observations::default()
            };
            BuiltInProperty::MemberChanges.property(assess_member_changes(&seen, &replaced).expect("a result"))
        };

        let cases = [assess(None, true), assess(Some(true), true), assess(Some(false), true)];
        BuiltInProperty::MemberChanges.assert_expected_outcomes(cases);
        assert_eq!(assess(Some(true), false).verdict(), Outcome::Vacuous);
        assert_eq!(assess_member_changes(&Observations::default(), &[]), None);
    }

    #[test]
    fn declared_handover_must_keep_having_an_effect() {
        let handover = |effective| walk_move(Fault::TransferLeader { select: Select::All }, effective);
        let missed = [handover(false), handover(false)];
        assert_eq!(ineffective_moves(&missed, |_| true).len(), 1);
        assert!(ineffective_moves(&missed, |_| false).is_empty());
        assert!(ineffective_moves(&[handover(true), handover(false)], |_| true).is_empty());

        let stopped = Vec::from_iter((0..=MISSES_MIN).map(|number| handover(number == 0)));
        assert_eq!(ineffective_moves(&stopped, |_| true).len(), 1);
    }
}
