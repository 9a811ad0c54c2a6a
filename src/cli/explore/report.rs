//! Writes the report of an exploration, in the same form as that of a run.

use itertools::Itertools as _;
use tribunal_exploration::{Counterexample, Defect, Invariant, Settings, State, Step, Taken};
use tribunal_history::picture::{Basis, Holding, MemberPicture, Standing};
use tribunal_history::report::RunOutcome;
use tribunal_history::{
    AnomalyClass, Finding, LogIndex, MemberId, NodeId, Outcome, Picture, Property, Sequence, SequenceStep, Term,
};

use super::check::{Part, Stopped};
use crate::cli::bare::{Bare, ReportArgs};
use tribunal_runner::judge::{coverage, grouped, safety};

/// An exploration and the options of its report.
pub struct Exploration<'a> {
    /// The command that repeats it.
    pub command: String,
    /// Start time.
    pub started: jiff::Timestamp,
    /// The planted bug, if there is one.
    pub defect: Option<Defect>,
    /// The result of each layer.
    pub parts: &'a [Part],
    /// The flags for the report.
    pub report: &'a ReportArgs,
}

/// Writes the report, prints its closing lines, and returns the exit code.
pub fn report(exploration: &Exploration<'_>) -> anyhow::Result<u8> {
    let parts = exploration.parts;
    let mut properties = Invariant::ALL.map(|invariant| judged(invariant, parts)).to_vec();
    properties.extend(parts.iter().map(reached));
    // The violation that the planted bug must cause comes first, then those on the way there.
    let mut violations: Vec<(&Part, &Counterexample)> = parts
        .iter()
        .flat_map(|part| part.explored.violations.iter().map(move |violation| (part, violation)))
        .collect();
    let harm = exploration.defect.map(|defect| defect.harm());
    violations.sort_by_key(|(_, violation)| harm != Some(violation.invariant));
    if !exploration.report.json {
        for (_, violation) in &violations {
            answer!("{}: {}", violation.invariant, violation.invariant.title());
            print_steps(&violation.steps);
        }
    }
    let states: u64 = parts.iter().map(|part| part.explored.progress.distinct).sum();
    let headline = |_: RunOutcome| match violations.first() {
        Some((_, violation)) => format!(
            "{} · {} steps lead there",
            violation.invariant.title(),
            violation.steps.len()
        ),
        None if parts.iter().any(|part| part.traces.is_some()) => {
            format!("no violation in {} random steps", grouped(states))
        }
        None if parts.iter().all(Part::is_done) => {
            format!(
                "every invariant holds in all {} states within the bounds",
                grouped(states)
            )
        }
        None => format!("no violation in {} states, but there are more", grouped(states)),
    };
    Bare {
        report: exploration.report,
        name: "explore",
        workload: parts.iter().map(|part| part.name).collect::<Vec<_>>().join(", "),
        system: "the protocol's model".to_owned(),
        nodes: parts
            .iter()
            .map(|part| usize::from(part.settings.nodes))
            .max()
            .unwrap_or(0),
        defect: exploration.defect.map(|defect| defect.name().to_owned()),
        started: exploration.started,
        took: parts.iter().map(|part| part.explored.progress.took).sum(),
        command: exploration.command.clone(),
        properties,
        findings: violations
            .iter()
            .map(|(part, violation)| finding(part, violation))
            .collect(),
        traces: violations
            .iter()
            .map(|(part, violation)| Some(sequence(&part.settings, &violation.steps)))
            .collect(),
        is_interrupted: parts.iter().any(|part| part.stopped == Some(Stopped::Interrupted)),
        headline: &headline,
    }
    .finish()
}

/// Returns the property for an invariant, over all parts in which it can be violated.
fn judged(invariant: Invariant, parts: &[Part]) -> Property {
    let speaks = |part: &&Part| match invariant {
        Invariant::ReadIndexFresh | Invariant::ReadsConfirmed => part.settings.has_reads,
        Invariant::AcknowledgedOnQuorum => part.settings.has_writes,
        _ => true,
    };
    let broken = parts.iter().find_map(|part| {
        let found = part
            .explored
            .violations
            .iter()
            .find(|violation| violation.invariant == invariant)?;
        Some((part, found))
    });
    let about: Vec<&Part> = parts.iter().filter(speaks).collect();
    let states: u64 = about.iter().map(|part| part.explored.progress.distinct).sum();
    let (verdict, detail) = if let Some((part, violation)) = broken {
        let steps = violation.steps.len();
        (
            Outcome::Fail,
            format!("violated after {steps} steps, with {}", part.settings),
        )
    } else if about.is_empty() {
        (Outcome::Vacuous, "it applies to no explored layer".to_owned())
    } else if about.iter().all(|part| part.is_done()) {
        let what = if about.iter().any(|part| part.traces.is_some()) {
            format!("after each of {} random steps", grouped(states))
        } else {
            format!("in all {} states", grouped(states))
        };
        (Outcome::Pass, what)
    } else {
        (
            Outcome::Unknown,
            format!("in {} states; there are more", grouped(states)),
        )
    };
    safety(invariant.id(), invariant.title(), verdict, detail)
}

/// Returns the property that a part was explored completely, and reached the events that make it worth exploring.
fn reached(part: &Part) -> Property {
    let explored = &part.explored;
    let never: Vec<&str> = explored
        .happened
        .iter()
        .filter(|(_, happened)| !happened)
        .map(|(name, _)| *name)
        .collect();
    let states = grouped(explored.progress.distinct);
    if let Some(traces) = part.traces {
        let detail = format!("{} traces, {states} steps, with {}", grouped(traces), part.settings);
        return coverage("walked", "Random traces were followed", Outcome::Pass, detail);
    }
    let (verdict, detail) = if explored.is_complete && !never.is_empty() {
        (
            Outcome::Fail,
            format!("these bounds are too small: never seen: {}", never.join("; ")),
        )
    } else if explored.is_complete {
        (
            Outcome::Pass,
            format!(
                "all {states} states with {}, up to {} steps",
                part.settings, explored.progress.depth
            ),
        )
    } else {
        let (verdict, why) = match part.stopped {
            Some(stopped) => (Outcome::Unknown, stopped.to_string()),
            None => (Outcome::Vacuous, "a violation ended it".to_owned()),
        };
        (verdict, format!("{states} states with {}: {why}", part.settings))
    };
    let title = format!("The part {} was explored completely", part.name);
    coverage(&format!("explored-{}", part.name), &title, verdict, detail)
}

fn finding(part: &Part, violation: &Counterexample) -> Finding {
    let sentence = format!(
        "Violated in the model, with {}: {}",
        part.settings,
        violation.invariant.title()
    );
    Finding {
        context: format!("The shortest trace: {}.", in_one_line(&violation.steps)),
        picture: violation
            .steps
            .last()
            .map(|last| picture(&last.state, part.settings.nodes)),
        ..Finding::new(violation.invariant.id(), AnomalyClass::BrokenPromise, sentence)
    }
}

/// Prints the steps of a trace, one per line.
pub fn print_steps(trace: &[Taken]) {
    for (number, taken) in (1..).zip(trace) {
        answer!("  {number:>2}. {}", taken.sentence);
    }
}

/// Formats the steps of a trace in one line.
pub fn in_one_line(trace: &[Taken]) -> String {
    let step = |(number, taken): (u32, &Taken)| format!("({number}) {}", taken.sentence);
    (1..).zip(trace).map(step).join("; ")
}

/// Returns the name of the node with this index in the model.
pub fn name(index: u8) -> NodeId {
    NodeId(u16::from(index) + 1)
}

/// Returns a trace of the model as steps to draw.
pub fn sequence(settings: &Settings, trace: &[Taken]) -> Sequence {
    let steps = trace.iter().map(|taken| {
        let (from, to) = taken.step.between();
        SequenceStep {
            from: name(from),
            to: to.map(name),
            is_crash: matches!(taken.step, Step::Crash { .. }),
            leaders: (0..settings.nodes)
                .filter(|node| taken.state.node(*node).leads())
                .map(name)
                .collect(),
            text: taken.sentence.clone(),
        }
    });
    Sequence {
        nodes: (0..settings.nodes).map(name).collect(),
        steps: steps.collect(),
    }
}

/// Returns the state of the cluster at the end of a trace, with regard to the last committed entry.
fn picture(state: &State, nodes: u8) -> Picture {
    let committed = state.committed;
    let voters = (0..nodes)
        .find(|node| state.node(*node).leads())
        .map(|leader| state.voters(leader));
    let voters = voters.unwrap_or(state.founders);
    let member = |index: u8| {
        let node = state.node(index);
        let durable = node.log.upto(node.durable);
        let holds = match committed.last() {
            0 => Holding::Unknown,
            _ if durable.starts_with(&committed) => Holding::Log,
            last if durable.last() >= last => Holding::Other,
            _ => Holding::No,
        };
        MemberPicture {
            node: Some(name(index)),
            member: MemberId(u64::from(index) + 1),
            standing: if voters.has(index) {
                Standing::Voter
            } else {
                Standing::Learner
            },
            is_up: Some(true),
            term: Some(Term(u64::from(node.vote.term))),
            leads: node.leads().then_some(Term(u64::from(node.vote.term))),
            durable_last: Some(LogIndex(u64::from(node.durable))),
            holds,
            at_entry: (holds == Holding::Other).then(|| Term(u64::from(durable.entry(committed.last()).term()))),
            committed: Some(LogIndex(u64::from(node.commit))),
            basis: Basis::DurableImage,
            ..MemberPicture::default()
        }
    };
    Picture {
        entry: (committed.last() > 0).then(|| LogIndex(u64::from(committed.last()))),
        term: (committed.last() > 0).then(|| Term(u64::from(committed.last_term()))),
        chain: None,
        members: (0..nodes).map(member).collect(),
    }
}
