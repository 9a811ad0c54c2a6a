//! Draws one trigger that a test fires again and again.
//!
//! A generated scenario takes seconds, and no two are alike. Many bugs need only one fault at the right moment, but show
//! after one in ten such faults. A test with a single trigger injects dozens.

use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};

/// A trigger, and the random fault that has to run beside it so that its event occurs.
pub(super) struct AimedFault {
    pub trigger: String,
    pub provoked_by: Option<String>,
}

/// Draws a trigger from the `faults` that the system supports, which include `kill`.
pub(super) fn draw(faults: &[String], knows_leader: bool, rng: &mut impl Rng) -> AimedFault {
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
    let (trigger, provoked_by) = match rng.random_range(0..9 + u32::from(knows_leader)) {
        // A write has reached some replicas and not others.
        0..4 => (
            format!("{crash} {}", pick(rng, &["after sync", "after sync", "before sync"])),
            None,
        ),
        // Files are replaced during maintenance, and when a node restarts.
        4..7 => {
            let event = pick(rng, &["after rename", "after delete", "before rename", "after create"]);
            (format!("{crash} {event}"), Some("kill"))
        }
        7..9 => {
            let (target, delay) = (pick(rng, &["node", "node", leader]), rng.random_range(0..5) * 50);
            (format!("{fault} {target} delay {delay}ms on catch-up"), Some(outage))
        }
        _ => (format!("{fault} on leader-change"), Some(outage)),
    };
    AimedFault {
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
    use crate::nemesis::triggers::syntax::Trigger;

    #[test]
    fn triggers_are_valid_and_use_only_what_the_system_has() {
        let (faults, mut rng) = (["kill", "pause"].map(str::to_owned), ChaCha8Rng::seed_from_u64(1));
        for _ in 0..500 {
            let aimed = draw(&faults, false, &mut rng);
            let trigger = Trigger::parse(&aimed.trigger, &[]).expect("valid");
            assert!(faults.contains(&trigger.fault.kind().name().to_owned()), "{trigger}");
            assert!(aimed.provoked_by.is_none_or(|fault| faults.contains(&fault)));
            assert!(!aimed.trigger.contains("leader"), "{trigger}");
        }
    }
}
