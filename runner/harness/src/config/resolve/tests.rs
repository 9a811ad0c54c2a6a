use tribunal_history::FaultKind;

use super::*;
use crate::config::capabilities::{LazyCapabilityProbe, Leadership};
use crate::fixtures::resolved;
use crate::support::program::program;

fn without_fuse(capabilities: &mut Capabilities) {
    capabilities.volatile_disks = Some(LazyCapabilityProbe::new(|| Some("no FUSE".to_owned())));
}

fn unavailable(spec: &RunSpec) -> Vec<OptionalFeature> {
    spec.unavailable.iter().map(|missing| missing.request).collect()
}

#[test]
fn run_lists_unavailable_features() {
    let spec = resolved(&["--trigger=crash-points"], |capabilities| {
        without_fuse(capabilities);
        capabilities.defaults.prefers_volatile_disk = true;
        capabilities.network_fallback = Some("no namespaces".to_owned());
    });
    let spec = spec.expect("all of it is optional");
    use OptionalFeature::{FileEvents, PrivateNetwork, VolatileDisk};
    assert_eq!(unavailable(&spec), [PrivateNetwork, VolatileDisk, FileEvents]);
    assert!(!spec.cluster.has_volatile_disks && !spec.nemesis.triggers.needs_disks);

    let all = resolved(&["--nemesis=all"], without_fuse).expect("`all` adapts");
    assert!(unavailable(&all).contains(&OptionalFeature::Fault(FaultKind::DiskFull)));
    assert!(!all.nemesis.kinds.contains(&FaultKind::DiskFull) && all.nemesis.kinds.contains(&FaultKind::BitRot));
}

#[test]
fn rejects_explicit_flag_for_unavailable_feature() {
    for (flag, expected) in [
        ("--disk=volatile", "no FUSE"),
        ("--nemesis=disk-full", "no FUSE"),
        ("--trigger=kill before sync", "no FUSE"),
        ("--nemesis=kill,ring", "ring needs a switch"),
        ("--snapshot-count=5", "no snapshots here"),
    ] {
        let error = resolved(&[flag], |capabilities| {
            without_fuse(capabilities);
            capabilities.faults.remove(&FaultKind::Ring);
            capabilities.missing_faults = [(FaultKind::Ring, "ring needs a switch".to_owned())].into();
            capabilities.missing_features = [(BackendFeature::SnapshotSettings, "no snapshots here".to_owned())].into();
        });
        assert!(error.is_err_and(|error| error.contains(expected)), "{flag}");
    }
}

#[test]
fn host_capabilities_are_probed_lazily() {
    let spec = resolved(&[], |capabilities| {
        capabilities.volatile_disks = Some(LazyCapabilityProbe::new(|| panic!("probed")));
    });
    assert_eq!(unavailable(&spec.expect("the defaults")), []);
}

fn flag_word((flag, value): (&String, &String)) -> String {
    match value.as_str() {
        "true" => format!("--{flag}"),
        _ => format!("--{flag}={value}"),
    }
}

#[test]
fn the_recorded_settings_resolve_to_the_same_faults() {
    let system_file = |capabilities: &mut Capabilities| {
        capabilities.defaults.nemesis = "all";
        capabilities.defaults.default_faults_within = Some([FaultKind::Kill, FaultKind::LinkDelay].into());
    };
    let first = resolved(&[], system_file).expect("the defaults");
    let words = first.record.flags.iter().map(flag_word).collect_vec();
    let again = resolved(&words.iter().map(String::as_str).collect_vec(), system_file).expect("its own record");
    assert_eq!(first.record.flags["nemesis"], "kill,link-delay,majority-walk");
    assert_eq!(
        (again.schedule(), &again.record.flags),
        (first.schedule(), &first.record.flags)
    );
    assert_eq!(again.config.allow_untested, [CoverageGap::Faults]);
}

#[test]
fn faults_outlast_the_longest_allowed_outage() {
    let spec = resolved(
        &["--max-outage=5s", "--nemesis=kill,pause,isolate", "--time-limit=5m"],
        |_| {},
    );
    let steps = spec.expect("valid flags").schedule().steps;
    let long = steps.iter().filter(|step| step.duration_ms > 5_000).count();
    assert!(long * 2 > steps.len(), "{steps:?}");
    assert!(resolved(&["--max-outage=1s", "--rate=5"], |_| {}).is_err_and(|error| error.contains("--rate 30")));
}

#[test]
fn the_pauses_for_leases_overlap_no_other_fault() {
    let spec = resolved(&["--workload=lease", "--nemesis=pause,kill"], |_| {});
    let steps = spec.expect("valid flags").schedule().steps;
    let kinds = steps.iter().map(|step| step.fault.kind()).unique().sorted();
    assert_eq!(kinds.collect_vec(), [FaultKind::Kill, FaultKind::Pause]);
    for pair in steps.windows(2) {
        assert!(pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms, "{pair:?}");
    }
}

#[test]
fn rerun_command_omits_redundant_flags() {
    let command = |words: &[&str]| {
        let test = RunConfig::from_words(words).test(&Registry::default());
        test.expect("valid flags").command()
    };
    let program = program();
    assert_eq!(
        command(&["--seed=9", "--value-bytes=0"]),
        format!("{program} run --seed 9")
    );
    assert_eq!(
        command(&["--world=simulation", "--seed=9", "--time-limit=5s", "--nodes=3"]),
        format!("{program} run --nodes 3 --seed 9 --time-limit 5s --world simulation")
    );
}

#[test]
fn fault_timing_defaults_to_adaptive_and_is_kept_in_rerun() {
    let named = |flags: &[&str]| {
        let spec = resolved(flags, |capabilities| capabilities.system.leadership = Leadership::Named);
        spec.expect("valid flags")
    };
    for (flags, is_adaptive) in [
        (&[][..], true),
        (&["--time-limit=30s"], false),
        (&["--time-limit=1m"], false),
        (&["--nemesis-interval=3s"], false),
        (&["--fault-timing=fixed"], false),
        (&["--fault-timing=adaptive", "--time-limit=1m"], true),
        (&["--trigger=pause on log ready"], false),
    ] {
        let spec = named(flags);
        assert_eq!(spec.nemesis.adaptive_timing.is_some(), is_adaptive, "{flags:?}");
        for recorded in [&spec.record.flags, &spec.record.changed_flags] {
            let words = recorded.iter().map(flag_word).collect_vec();
            let again = named(&words.iter().map(String::as_str).collect_vec());
            assert_eq!(again.nemesis.adaptive_timing, spec.nemesis.adaptive_timing, "{words:?}");
            assert_eq!(again.schedule(), spec.schedule());
        }
    }
    assert_eq!(
        resolved(&[], |_| {}).expect("the defaults").nemesis.adaptive_timing,
        None
    );
}

#[test]
fn sequence_that_conflicts_with_exclusion_gets_warning() {
    for (exclusion, expected) in [("pause:leader", 1), ("pause:majority", 0), ("kill:leader", 0)] {
        let spec = resolved(&["--nemesis=late-acks", "--exclude", exclusion], |capabilities| {
            capabilities.system.leadership = Leadership::Elected;
        });
        let usage = ignored::SettingUsage::from_run(&RunConfig::default(), &spec.expect("it still runs"));
        assert_eq!(usage.ignored_settings().len(), expected, "{exclusion}");
    }
}

#[test]
fn run_accepts_and_stores_every_model_of_transactions() {
    for model in Consistency::ALL.into_iter().filter(|model| model.is_of_transactions()) {
        let spec = resolved(&["--workload=append", "--consistency", model.name()], |_| {}).unwrap();
        assert_eq!(spec.checks.settings().consistency, [model.name()]);

        let result = spec.checks.history[0].check(&crate::config::History::new(&[], &spec.checks.options));
        assert_eq!(result.property.id(), model.name());
    }

    let error = resolved(&["--consistency=causal"], |_| {}).err().unwrap();
    assert!(error.contains("register cannot be checked against causal"), "{error}");
}
