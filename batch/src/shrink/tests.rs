//! The commands that a run and its smaller tests print, and the settings that they record, parse back to the same tests.

use std::path::Path;
use std::time::Duration;

use itertools::Itertools as _;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Fault, Step};

use super::sequence::{SmallerTests, time_needed};
use super::tries::FaultSource;
use tribunal_harness::backend::Test;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::verdict::FailureId;

const SEEDS: u64 = 40;

const SYSTEM: &str = "leader = 'true'\noptions.mode = 'a'\nnode.command = 'server {option.mode}'\n\
    [client]\ncommand = 'client'\nfunctions.register = ['read', 'write', 'cas']\nfunctions.set = ['add', 'read']\n\
    [fault.flush]\nstart = 'true'\n\
    [sequence.twice]\nsteps = [{ fault = 'pause', target = 'leader' }, { fault = 'kill', target = 'step 1' }]\n";

/// Each flag with the values that are drawn for it. They include the defaults, which a command leaves out.
const FLAGS: [(&str, &[&str]); 18] = [
    (
        "nemesis",
        &[
            "kill",
            "none",
            "pause,flush",
            "link-delay,isolate,slow",
            "majority-walk",
            "twice",
        ],
    ),
    ("time-limit", &["30s", "50s", "1m30s"]),
    ("nemesis-interval", &["1500ms", "3s"]),
    ("fault-timing", &["adaptive", "fixed"]),
    ("overlap", &["1", "2"]),
    ("exclude", &["n1", "kill:all", "none"]),
    ("trigger", &["pause on log it's ready", "none"]),
    ("nodes", &["1", "3", "5"]),
    ("workload", &["register", "set"]),
    ("keys", &["1", "10"]),
    ("rate", &["200", "12.5"]),
    ("concurrency", &["2n", "3"]),
    ("max-outage", &["5s"]),
    ("min-ok", &["7"]),
    ("quorum", &["replicated"]),
    ("allow-untested", &["faults", "triggers,swaps"]),
    ("op-timeout", &["1s", "1s500ms"]),
    ("interrupt", &["recovery", "catch-up:kill,recovery:pause:rest"]),
];

/// Returns random settings, which need not fit together.
fn draw_settings(rng: &mut ChaCha8Rng, dir: &Path) -> RunConfig {
    let mut words = vec![
        format!("--system={}:mode=b c", dir.join("my store.toml").display()),
        format!("--runs-dir={}", dir.display()),
        format!("--seed={}", rng.random::<u32>()),
    ];
    for (flag, values) in FLAGS {
        if rng.random_ratio(1, 5) {
            words.push(format!("--{flag}={}", values.choose(rng).expect("a value")));
        }
    }
    RunConfig::parse_words(words).expect("valid flags")
}

/// Returns what decides a test.
fn outline(test: &Test) -> String {
    let spec = &test.spec;
    let config = &spec.config;
    let faults = (
        test.schedule().steps,
        &spec.nemesis.triggers.triggers,
        spec.nemesis.adaptive_timing,
    );
    let phases = (spec.time_limit, config.final_restart, config.quorum, config.max_outage);
    let clients = &spec.clients;

    // A record leaves out the number of keys of a set, which has no effect.
    let keys = (clients.workload.name() == "register").then_some(clients.keys);
    let load = (
        clients.workload.name(),
        clients.count,
        keys,
        clients.rate,
        clients.limits,
    );
    format!(
        "{faults:?} {phases:?} {load:?} {:?}",
        (spec.cluster.nodes, spec.checks.ok_min, config.op_timeout())
    )
}

/// Checks the command and the record of a test, and returns the settings that `rerun` takes from the record.
fn assert_repeats(test: &Test) -> RunConfig {
    let command = test.command();
    let words = shlex::split(&command).expect("valid quoting").into_iter();
    let typed =
        RunConfig::parse_words(words.skip_while(|word| !word.starts_with("--") || word == "--" || word == "--release"));
    let recorded = RunConfig::from_flags(&test.spec.record.flags).expect(&command);
    let recorded = RunConfig::default().with_recorded(recorded);

    for settings in [&typed.expect(&command), &recorded] {
        let again = settings.test(&Registry::default());
        assert_eq!(outline(&again.expect(&command)), outline(test), "{command}");
    }
    recorded
}

#[test]
fn commands_of_random_runs_and_of_their_smaller_tests_parse_back() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("my store.toml"), SYSTEM).expect("written");

    let mut valid = 0;
    for seed in 0..SEEDS {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let Ok(test) = draw_settings(rng, dir.path()).test(&Registry::default()) else {
            continue;
        };
        valid += 1;
        let mut settings = assert_repeats(&test);
        settings.write_into(dir.path().to_owned());

        let mut steps = test.schedule().steps;
        steps.retain(|_| rng.random_ratio(1, 3));
        let triggers = test.spec.nemesis.triggers.triggers.iter().filter(|_| rng.random());
        let triggers = triggers.cloned().map(FaultSource::Trigger);
        let causes = steps
            .iter()
            .cloned()
            .map(FaultSource::of_step)
            .chain(triggers)
            .collect_vec();

        let length = time_needed(&steps).unwrap_or(Duration::from_secs(5));
        let tests = SmallerTests::new(settings, test.clone()).expect("a directory");
        let smaller = tests.settings(&causes, &[], length, &FailureId::of_property("linearizable"));
        let smaller = smaller.and_then(|settings| settings.test(&Registry::default()));
        let smaller = smaller.unwrap_or_else(|error| panic!("{}: {error:#}", test.command()));
        assert_repeats(&smaller);

        // The stand-in for an unknown leader is drawn again.
        let describe = |step: &Step| {
            let link = match step.fault {
                Fault::Link { direction, effect, .. } => Some((direction, effect)),
                _ => None,
            };
            (step.fault.kind(), step.at_ms, step.duration_ms, link)
        };
        let [before, after] = [steps, smaller.schedule().steps].map(|steps| steps.iter().map(describe).collect_vec());
        assert_eq!(before, after, "{}", test.command());
    }
    assert!(valid > SEEDS / 2, "only {valid} settings were valid");
}
