//! Link faults: links that are cut, held or degraded.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::text::plural;
use tribunal_history::{Direction, Fault, LinkEffect};
use tribunal_nemesis::Effect;
use tribunal_nemesis::links::Pair;
use tribunal_simulation::{Cut, Delay, Host, LinkCounters, LinkSettings, World as Simulator};

use super::ActiveFault;

/// The faults of one link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct LinkState {
    cut: Option<Cut>,
    is_held: bool,
    settings: Option<LinkSettings>,
}

pub(super) fn counters(simulator: &Simulator, (from, to): Pair) -> LinkCounters {
    simulator.link_counters(Host::Node(from), Host::Node(to))
}

/// Applies the faults in force to all links.
pub(super) fn apply_active_faults(
    simulator: &Simulator,
    in_force: &[ActiveFault],
    now: &mut BTreeMap<Pair, LinkState>,
) {
    let usual = simulator.links();
    let mut wanted: BTreeMap<Pair, LinkState> = BTreeMap::new();
    for active in in_force {
        for pair in active.links.keys() {
            add_fault(wanted.entry(*pair).or_default(), &active.fault, &usual);
        }
    }
    let known: BTreeSet<Pair> = now.keys().chain(wanted.keys()).copied().collect();
    for pair in known {
        let before = now.get(&pair).copied().unwrap_or_default();
        let after = wanted.get(&pair).copied().unwrap_or_default();
        let from = Host::Node(pair.0);
        let to = Host::Node(pair.1);
        if before.settings != after.settings {
            simulator.set_link(from, to, after.settings);
        }
        match (before.cut, after.cut) {
            (before, Some(cut)) if before != Some(cut) => simulator.cut(from, to, cut),
            (Some(_), None) => simulator.heal(from, to),
            _ => {}
        }
        match (before.is_held, after.is_held) {
            (false, true) => simulator.hold(from, to),
            (true, false) => drop(simulator.release(from, to)),
            _ => {}
        }
    }
    *now = wanted;
}

/// Adds one more fault to the state of a link: of two faults that concern the same property, the worse one counts.
fn add_fault(state: &mut LinkState, fault: &Fault, usual: &LinkSettings) {
    let (Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. }) = fault else {
        state.cut = Some(Cut::Silent);
        return;
    };
    let mut settings = state.settings.unwrap_or(*usual);
    match *effect {
        LinkEffect::Hold => {
            state.is_held = true;
            return;
        }
        LinkEffect::Refuse => {
            state.cut = state.cut.or(Some(Cut::Refusing));
            return;
        }
        LinkEffect::Delay { min_ms, max_ms } => {
            let millis = std::time::Duration::from_millis;
            let delay = Delay::uniform(millis(min_ms), millis(max_ms));
            if delay.max >= settings.delay.max {
                settings.delay = delay;
            }
        }
        LinkEffect::Loss { percent } => settings.loss = settings.loss.max(percent_to_fraction(percent)),
        LinkEffect::Duplicate { percent } => {
            settings.duplication = settings.duplication.max(percent_to_fraction(percent))
        }
        LinkEffect::Reorder { percent, max_ms } => {
            settings.reordering = settings.reordering.max(percent_to_fraction(percent));
            settings.reordering_max = std::time::Duration::from_millis(max_ms);
        }
        LinkEffect::Slow { bytes_per_second } => {
            let slowest = settings.bytes_per_second.unwrap_or(u64::MAX).min(bytes_per_second);
            settings.bytes_per_second = Some(slowest);
        }
    }
    state.settings = Some(settings);
}

fn percent_to_fraction(percent: u32) -> f64 {
    f64::from(percent.min(100)) / 100.0
}

/// Returns the effect of a link fault, from the counters of its links.
pub(super) fn observed_effect(simulator: &Simulator, active: &ActiveFault) -> Effect {
    let sum = |ours: &dyn Fn(&Pair) -> bool, count: fn(&LinkCounters) -> u64| -> u64 {
        let pairs = active.links.iter().filter(|(pair, _)| ours(pair));
        pairs
            .map(|(pair, before)| count(&counters(simulator, *pair)) - count(before))
            .sum()
    };
    let all = |_: &Pair| true;
    let (count, what): (fn(&LinkCounters) -> u64, &str) = match &active.fault {
        Fault::Isolate { direction, .. } => {
            let mut proofs = Vec::new();
            for &node in &active.nodes {
                let ways = [
                    (
                        "to",
                        *direction != Direction::Outbound,
                        sum(&|pair| pair.1 == node, |link| link.cut),
                    ),
                    (
                        "from",
                        *direction != Direction::Inbound,
                        sum(&|pair| pair.0 == node, |link| link.cut),
                    ),
                ];
                for (way, is_cut, stopped) in ways {
                    if is_cut && stopped == 0 {
                        return Effect::NotYet(format!("no message was sent {way} {node} during the fault"));
                    }
                    if is_cut {
                        proofs.push(format!("{stopped} {way} {node}", stopped = plural(stopped, "message")));
                    }
                }
            }
            return Effect::Proved(format!("blocked {}", proofs.join(", ")));
        }
        Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => match effect {
            LinkEffect::Delay { .. } | LinkEffect::Slow { .. } => (|link| link.sent, "slowed down"),
            LinkEffect::Loss { .. } => (|link| link.lost, "dropped"),
            LinkEffect::Duplicate { .. } => (|link| link.duplicated, "duplicated"),
            LinkEffect::Reorder { .. } => (|link| link.reordered, "reordered"),
            LinkEffect::Hold => (|link| link.held, "held"),
            LinkEffect::Refuse => (|link| link.cut, "rejected"),
        },
        _ => (|link| link.cut, "blocked"),
    };
    match sum(&all, count) {
        0 => Effect::NotYet(format!("no message was {what} on its links")),
        messages => Effect::Proved(format!("{messages} {what}", messages = plural(messages, "message"))),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Select;

    use super::*;

    #[test]
    fn faults_on_one_link_add_up() {
        let select = || Select::All;
        let link = |effect| Fault::Link {
            select: select(),
            direction: Direction::Both,
            effect,
        };
        let usual = LinkSettings::default();
        let mut state = LinkState::default();
        add_fault(&mut state, &link(LinkEffect::Loss { percent: 20 }), &usual);
        add_fault(&mut state, &link(LinkEffect::Loss { percent: 5 }), &usual);
        add_fault(&mut state, &link(LinkEffect::Slow { bytes_per_second: 9 }), &usual);
        let settings = state.settings.expect("changed");
        assert_eq!((settings.loss, settings.bytes_per_second), (0.2, Some(9)));
        add_fault(&mut state, &link(LinkEffect::Refuse), &usual);
        assert_eq!(state.cut, Some(Cut::Refusing));
        add_fault(&mut state, &Fault::Split { select: select() }, &usual);
        assert_eq!(state.cut, Some(Cut::Silent), "silence is worse than a refusal");
        add_fault(&mut state, &link(LinkEffect::Refuse), &usual);
        assert_eq!(state.cut, Some(Cut::Silent));
    }
}
