//! Checks that faults took effect: without proof of that, a passing run says nothing.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::fault::{FaultRole, Injected};
use tribunal_history::{Event, FaultKind, NemesisAction, NemesisEvent, Outcome, Property, PropertyClass, Schedule};

/// Effects of the faults in a run, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Kinds that were tried at least once.
    pub kinds: BTreeMap<FaultKind, KindCoverage>,
    /// Kinds that were requested but never started: they have no step in the schedule, or the run ended first.
    pub not_tried: Vec<FaultKind>,
}

/// Effects of the faults of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KindCoverage {
    /// Number of faults that were started, or that could not be.
    pub tried: u32,
    /// Number of those whose effect was proved.
    pub effective: u32,
    /// Reason why the last fault without an effect had none; none if all had one.
    pub miss: Option<String>,
}

impl Coverage {
    /// Counts the nemesis events of a run against its schedule.
    pub fn of<'a>(schedule: &Schedule, events: impl IntoIterator<Item = &'a Event>) -> Self {
        let mut kinds: BTreeMap<FaultKind, KindCoverage> = BTreeMap::new();
        let mut tried: BTreeSet<u32> = BTreeSet::new();
        let mut effective: BTreeSet<u32> = BTreeSet::new();
        let nemesis = events.into_iter().filter_map(|event| match event {
            // A walk counts as one fault, since many of its own are too short to be proved.
            Event::Nemesis(event) if FaultRole::of(event.step, &event.fault) == FaultRole::Whole => Some(event),
            _ => None,
        });
        for NemesisEvent {
            step,
            action,
            kind,
            detail,
            ..
        } in nemesis
        {
            let kind = kinds.entry(*kind).or_default();
            if tried.insert(*step) {
                kind.tried += 1;
            }
            match action {
                NemesisAction::Effective if effective.insert(*step) => kind.effective += 1,
                NemesisAction::NoEffect | NemesisAction::Error if !effective.contains(step) => {
                    kind.miss = Some(detail.clone());
                }
                _ => {}
            }
        }
        let requested: BTreeSet<FaultKind> = schedule
            .steps
            .iter()
            .map(|step| step.fault.kind())
            .chain(schedule.not_tried.iter().copied())
            .collect();
        let not_tried = requested.into_iter().filter(|kind| !kinds.contains_key(kind)).collect();
        Self { kinds, not_tried }
    }

    /// Returns the property that every kind of fault which was tried took effect at least once. It is vacuous if none
    /// was requested, and violated if none of those was tried. Kinds that were not reached in time, and those that need
    /// luck to take effect, are listed but do not decide. The detail begins with the kinds that violate the property,
    /// if any, followed by ` · all kinds: `.
    pub fn property(&self, names: &[&str], events: &[Event]) -> Property {
        self.property_and_misses(names, events).0
    }

    /// Like [`Coverage::property`], and also returns the beginning of the detail if some faults never took effect.
    pub fn property_and_misses(&self, names: &[&str], events: &[Event]) -> (Property, Option<String>) {
        let kinds = self
            .kinds
            .iter()
            .filter(|(kind, _)| names.is_empty() || **kind != FaultKind::Recorded);
        let mut rows: Vec<FaultCounts<'_>> = kinds
            .map(|(kind, counts)| (kind.name(), is_certain(*kind), counts.clone()))
            .collect();
        let not_tried = self.not_tried.iter().filter(|kind| **kind != FaultKind::Recorded);
        let mut not_tried: Vec<&str> = not_tried.map(|kind| kind.name()).collect();
        for name in names {
            let named = Injected::Named(name).to_fault();
            let own = events
                .iter()
                .filter(|event| matches!(event, Event::Nemesis(event) if event.fault == named));
            match Self::of(&Schedule::default(), own).kinds.pop_first() {
                Some((_, counts)) => rows.push((name, true, counts)),
                None => not_tried.push(name),
            }
        }
        let is_missed = |(_, is_certain, counts): &FaultCounts<'_>| *is_certain && counts.effective == 0;
        let missed = describe_by_reason(rows.iter().filter(|row| is_missed(row)));
        let verdict = match (rows.is_empty(), not_tried.is_empty()) {
            (true, true) => Outcome::Vacuous,
            (true, false) => Outcome::Fail,
            (false, _) if !missed.is_empty() => Outcome::Fail,
            (false, _) => Outcome::Pass,
        };
        // The start of the detail has given their reasons.
        for row in rows.iter_mut().filter(|row| is_missed(row)) {
            row.2.miss = None;
        }
        let mut parts = describe_by_reason(rows.iter());
        if parts.is_empty() {
            parts.push("no fault was tried".to_owned());
        }
        if !not_tried.is_empty() {
            parts.push(format!("not tried: {}", not_tried.join(", ")));
        }
        let all = parts.join("; ");
        let misses = (!missed.is_empty()).then(|| format!("never took effect: {}", missed.join("; ")));
        let property = Property {
            id: "faults-effective".to_owned(),
            title: "Injected faults that took effect".to_owned(),
            class: PropertyClass::Coverage,
            verdict,
            detail: match &misses {
                None => all,
                Some(misses) => format!("{misses} · all kinds: {all}"),
            },
        };
        (property, misses)
    }
}

/// The name of a fault, whether it must take effect, and its counts.
type FaultCounts<'a> = (&'a str, bool, KindCoverage);

/// Formats the counts of faults. Those that missed for the same reason share it, since it can be long.
fn describe_by_reason<'a>(rows: impl Iterator<Item = &'a FaultCounts<'a>>) -> Vec<String> {
    let mut groups: Vec<(Option<&String>, Vec<String>)> = Vec::new();
    for (name, _, counts) in rows {
        let count = format!("{name} {} of {}", counts.effective, counts.tried);
        match groups
            .iter_mut()
            .find(|(miss, _)| miss.is_some() && *miss == counts.miss.as_ref())
        {
            Some((_, group)) => group.push(count),
            None => groups.push((counts.miss.as_ref(), vec![count])),
        }
    }

    let describe = |(miss, group): (Option<&String>, Vec<String>)| match miss {
        Some(miss) => format!("{} ({miss})", group.join(", ")),
        None => group.join(", "),
    };
    groups.into_iter().map(describe).collect()
}

/// Returns true if a fault always takes effect when it is applied for long enough. The others depend on actions that
/// the nodes may not take in that time: pass a point, write where a write would fail, agree on members.
pub fn is_certain(kind: FaultKind) -> bool {
    kind.declaration().is_certain
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Fault, NodeId, Select, Seq, Step};

    use super::*;

    fn kill() -> Fault {
        Fault::Kill { select: Select::All }
    }

    fn pause() -> Fault {
        Fault::Pause { select: Select::All }
    }

    fn schedule(faults: &[Fault], not_tried: &[FaultKind]) -> Schedule {
        Schedule {
            seed: 1,
            steps: faults
                .iter()
                .map(|fault| Step {
                    at_ms: 0,
                    duration_ms: 1,
                    fault: fault.clone(),
                })
                .collect(),
            not_tried: not_tried.to_vec(),
        }
    }

    fn event(step: u32, fault: &Fault, action: NemesisAction, detail: &str) -> Event {
        Event::Nemesis(NemesisEvent {
            seq: Seq(0),
            time_ns: 0,
            step,
            action,
            kind: fault.kind(),
            fault: fault.clone(),
            nodes: vec![NodeId(1)],
            detail: detail.to_owned(),
        })
    }

    #[test]
    fn one_effective_fault_covers_its_kind() {
        let schedule = schedule(&[kill(), kill(), pause()], &[FaultKind::Isolate]);
        let events = [
            event(0, &kill(), NemesisAction::Start, ""),
            event(0, &kill(), NemesisAction::NoEffect, "the process was gone before"),
            event(0, &kill(), NemesisAction::Stop, ""),
            event(1, &kill(), NemesisAction::Start, ""),
            event(1, &kill(), NemesisAction::Effective, "gone"),
            event(1, &kill(), NemesisAction::Stop, ""),
            event(2, &pause(), NemesisAction::Start, ""),
            event(2, &pause(), NemesisAction::Effective, "stopped"),
        ];
        let property = Coverage::of(&schedule, &events).property(&[], &[]);
        assert_eq!(property.verdict, Outcome::Pass);
        assert_eq!(
            property.detail,
            "kill 1 of 2 (the process was gone before); pause 1 of 1; not tried: isolate"
        );
    }

    #[test]
    fn ineffective_kind_fails_coverage_and_errors_count_as_attempts() {
        let events = [
            event(0, &kill(), NemesisAction::Start, ""),
            event(0, &kill(), NemesisAction::Effective, "gone"),
            event(1, &pause(), NemesisAction::Start, ""),
            event(1, &pause(), NemesisAction::Error, "no such process"),
            event(1, &pause(), NemesisAction::Stop, ""),
        ];
        let property = Coverage::of(&schedule(&[kill(), pause()], &[]), &events).property(&[], &[]);
        assert_eq!(property.verdict, Outcome::Fail);
        assert_eq!(
            property.detail,
            "never took effect: pause 0 of 1 (no such process) · all kinds: kill 1 of 1; pause 0 of 1"
        );
    }

    #[test]
    fn kinds_that_missed_for_one_reason_share_it() {
        let events = [
            event(0, &kill(), NemesisAction::Start, ""),
            event(0, &kill(), NemesisAction::Error, "no such process"),
            event(1, &pause(), NemesisAction::Start, ""),
            event(1, &pause(), NemesisAction::Error, "no such process"),
        ];
        let detail = Coverage::of(&schedule(&[kill(), pause()], &[]), &events)
            .property(&[], &[])
            .detail;
        let expected =
            "never took effect: kill 0 of 1, pause 0 of 1 (no such process) · all kinds: kill 0 of 1; pause 0 of 1";
        assert_eq!(detail, expected);
    }

    #[test]
    fn empty_schedule_is_reported_as_not_exercised() {
        let coverage = Coverage::of(&schedule(&[kill()], &[]), &[]);
        assert_eq!(coverage.not_tried, [FaultKind::Kill], "the run ended before its step");
        assert_eq!(coverage.property(&[], &[]).verdict, Outcome::Fail);
        assert_eq!(
            coverage.property(&[], &[]).detail,
            "no fault was tried; not tried: kill"
        );
        let nothing = Coverage::of(&Schedule::default(), &[]).property(&[], &[]);
        assert_eq!(
            (nothing.verdict, nothing.detail.as_str()),
            (Outcome::Vacuous, "no fault was tried")
        );
    }
}
