//! The flags that each kind of test rejects. The steps that resolve a flag can then assume a test that takes it.

use anyhow::bail;

use super::ignored::explicit_flags;
use crate::config::RunConfig;
use crate::config::spec::TestKind;

/// The names of flags, separated by spaces, and the error for them.
type Rejection = (&'static str, &'static str);

const CRASH_STATE: Rejection = (
    "crash-state",
    "--crash-state needs the settings of its crash test; pass the directory to `tribunal rerun`",
);
const FINAL_RESTART: Rejection = (
    "final-restart",
    "--final-restart needs a live run on nodes that Tribunal can kill; leave it out",
);
const QUORUM: Rejection = (
    "quorum",
    "--quorum needs a live run on the processes of a --system; leave it out",
);

const IN_CRASH_TEST: &[Rejection] = &[
    (
        "nemesis trigger lie",
        "a crash test chooses its own faults; remove --nemesis, --trigger and --lie",
    ),
    (
        "bandwidth",
        "--bandwidth needs a live run; leave it out of a crash test",
    ),
    (
        "partial-partitions",
        "--partial-partitions needs a live run; leave it out of a crash test",
    ),
    FINAL_RESTART,
    QUORUM,
];

const IN_SIMULATION: &[Rejection] = &[
    (
        "bandwidth",
        "in simulation, use `tribunal simulate --slow-links` instead of --bandwidth",
    ),
    (
        "load read-share delete-share",
        "in simulation, the seed chooses the load; remove --load, --read-share and --delete-share",
    ),
    ("network", "the simulation has its own network; remove --network"),
    (
        "upgrade-to",
        "--upgrade-to does not work in simulation; remove it or --world",
    ),
    (
        "lie",
        "--lie does not work in simulation; use --defect instead, or remove --world",
    ),
    (
        "fail-fast",
        "--fail-fast does not apply to one simulated run; to stop at the first failing seed, use `tribunal simulate \
         --fail-fast`",
    ),
    CRASH_STATE,
    FINAL_RESTART,
    QUORUM,
];

pub(super) fn check_flags(config: &RunConfig, kind: TestKind) -> anyhow::Result<()> {
    let rejections = match kind {
        TestKind::Live => &[CRASH_STATE],
        TestKind::Crash => IN_CRASH_TEST,
        TestKind::Simulated(_) => IN_SIMULATION,
    };

    // Every test can do without faults and triggers.
    let mut given = explicit_flags(config);
    given.retain(|flag, value| {
        !["nemesis", "trigger"].contains(&flag.as_str()) || value.split('\n').any(|one| one != "none")
    });

    match rejections
        .iter()
        .find(|(flags, _)| flags.split(' ').any(|flag| given.contains_key(flag)))
    {
        Some((_, error)) => bail!("{error}"),
        None => Ok(()),
    }
}

#[cfg(all(test, feature = "bundled"))]
mod tests {
    use super::*;
    use crate::config::Registry;
    use crate::fixtures::resolved;

    const SAMPLES: &str = "--nemesis=kill --trigger=tour --lie=stale-read --bandwidth=64KiB --partial-partitions \
        --final-restart --quorum=replicated --load=bursts --read-share=0.1 --delete-share=0.1 --network=proxy \
        --upgrade-to=other --fail-fast --crash-state=state";

    fn sample(flag: &str) -> &'static str {
        let is_for_flag = |word: &&str| word[2..].split('=').next() == Some(flag);
        SAMPLES.split(' ').find(is_for_flag).expect(flag)
    }

    #[test]
    fn each_kind_rejects_its_listed_flags() {
        let simulate = |flag| RunConfig::from_words(&["--world=simulation", flag]).test(&Registry::default());
        for (flags, expected) in IN_SIMULATION {
            for flag in flags.split(' ') {
                assert_eq!(simulate(sample(flag)).expect_err(flag).to_string(), *expected);
            }
        }
        for (flags, expected) in IN_CRASH_TEST {
            for flag in flags.split(' ') {
                let error = resolved(&["--crash-test", sample(flag)], |_| {}).err();
                assert_eq!(error.as_deref(), Some(*expected));
            }
        }

        assert!(resolved(&["--crash-test", "--nemesis=none", "--trigger=none"], |_| {}).is_ok());
        assert_eq!(
            resolved(&["--crash-state=state"], |_| {}).err().as_deref(),
            Some(CRASH_STATE.1)
        );
    }
}
