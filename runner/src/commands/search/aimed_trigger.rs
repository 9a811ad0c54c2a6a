//! Draws one trigger that a test fires again and again.
//!
//! A generated scenario takes seconds, and no two are alike. Many bugs need only one fault at the right moment, but show
//! after one in ten such faults. A test with a single trigger injects dozens.

use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};

/// The moments that successive tests aim at.
const MOMENTS: [TriggerMoment; 8] = {
    use TriggerMoment::{CatchUp, Election, Replacement, Write};
    [
        Election,
        Write,
        Replacement,
        Write,
        CatchUp,
        Replacement,
        Write,
        CatchUp,
    ]
};

#[derive(Clone, Copy)]
enum TriggerMoment {
    /// A write has reached some replicas and not others.
    Write,
    /// A file is replaced, as happens in maintenance and when a node restarts.
    Replacement,
    CatchUp,
    Election,
}

/// A trigger, and the random fault that has to run beside it so that its event occurs.
pub(super) struct TriggerWithBackgroundFault {
    pub trigger: String,
    pub provoked_by: Option<String>,
}

/// Draws a trigger from the `faults` that the system supports, which include `kill`. Its event follows from `round`.
pub(super) fn draw(
    faults: &[String],
    knows_leader: bool,
    round: u64,
    rng: &mut impl Rng,
) -> TriggerWithBackgroundFault {
    let usable = |names: &[&'static str]| -> Vec<&'static str> {
        let names = names.iter().copied();
        names.filter(|name| faults.iter().any(|fault| fault == name)).collect()
    };
    let leader = if knows_leader { "leader" } else { "other" };
    let crash = format!(
        "kill {} for 100ms",
        pick(rng, &["all", "all", "all", "majority", "node"])
    );
    let fault = pick(rng, &usable(&["kill", "kill", "kill", "pause", "isolate", "restart"]));
    let outage = pick(rng, &usable(&["kill", "kill", "pause", "isolate"]));
    let (trigger, provoked_by) = match MOMENTS[(round % MOMENTS.len() as u64) as usize] {
        TriggerMoment::Write => {
            let event = pick(rng, &["after sync", "after sync", "before sync"]);
            (format!("{crash} {event}"), None)
        }
        TriggerMoment::Replacement => {
            let event = pick(rng, &["after rename", "after delete", "before rename", "after create"]);
            (format!("{crash} {event}"), Some("kill"))
        }
        TriggerMoment::Election if knows_leader => (format!("{fault} on leader-change"), Some(outage)),
        TriggerMoment::CatchUp | TriggerMoment::Election => {
            let target = pick(rng, &["node", "node", leader]);
            let delay = rng.random_range(1..=8) * 25;
            (format!("{fault} {target} delay {delay}ms on catch-up"), Some(outage))
        }
    };
    TriggerWithBackgroundFault {
        trigger,
        provoked_by: provoked_by.map(str::to_owned),
    }
}

fn pick<'a>(rng: &mut impl Rng, choices: &[&'a str]) -> &'a str {
    choices.choose(rng).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::config::nemesis::trigger::Trigger;

    #[test]
    fn generated_triggers_are_valid_and_use_only_supported_features() {
        let faults = ["kill", "pause"].map(str::to_owned);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for round in 0..500 {
            let aimed = draw(&faults, false, round, &mut rng);
            let trigger = Trigger::parse(&aimed.trigger, &[]).expect("valid");
            assert!(faults.contains(&trigger.fault.kind().name().to_owned()), "{trigger}");
            assert!(aimed.provoked_by.is_none_or(|fault| faults.contains(&fault)));
            assert!(!aimed.trigger.contains("leader"), "{trigger}");
        }
    }
}
