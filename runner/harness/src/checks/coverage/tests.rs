use clap::ValueEnum as _;
use tribunal_history::{Fault, NodeId, Outcome};

use super::*;
use crate::config::capabilities::{Capabilities, LazyCapabilityProbe};
use crate::fixtures::resolved;
use crate::verdict::outcome::{decide, exit_code};
use crate::verdict::untested::{CoverageGap, allow_coverage_gaps};

const KILL: Fault = Fault::Kill { select: Select::All };
const PAUSE: Fault = Fault::Pause { select: Select::All };

/// The start time that marks a fault without an effect.
const NO_EFFECT: u64 = 0;

fn summary_of(fault: &Fault, start_ns: u64) -> FaultSummary {
    FaultSummary {
        step: 0,
        kind: fault.kind(),
        fault: fault.clone(),
        nodes: vec![NodeId(1)],
        start_ns,
        stop_ns: None,
        effective: start_ns != NO_EFFECT,
        detail: String::new(),
        ok_meanwhile: 0,
    }
}

/// A system file with `disk = "volatile"` and no `leader`, on a machine that has or lacks FUSE.
fn volatile_file(has_fuse: bool) -> impl FnOnce(&mut Capabilities) {
    move |capabilities| {
        capabilities.system.leadership = Leadership::Unknown;
        capabilities.defaults.prefers_volatile_disk = true;
        capabilities.volatile_disks = Some(LazyCapabilityProbe::new(move || {
            (!has_fuse).then(|| "no FUSE".to_owned())
        }));
    }
}

/// Returns the exit code, and the first failure or else the summary, for a run whose first write is acknowledged at 10.
fn verdict(flags: &str, machine: impl FnOnce(&mut Capabilities), faults: &[(Fault, u64)]) -> (u8, String) {
    let spec = resolved(&flags.split_whitespace().collect_vec(), machine).expect("valid flags");
    let faults = faults.iter().map(|(fault, at)| summary_of(fault, *at)).collect_vec();
    let has_no_turn = |kind: &FaultKind| faults.iter().all(|fault| fault.kind != *kind);
    let mut activity = ClientActivity::default();
    activity.writes_before_kill = faults
        .iter()
        .any(|fault| fault.fault == KILL && fault.start_ns > 10)
        .into();
    activity.writes_read_after_kill = activity.writes_before_kill;
    let seen = Observations {
        has_final_restart: true,
        ..Observations::default()
    };
    let account = RunCoverage {
        spec: &spec,
        schedule: &Schedule::default(),
        faults: &faults,
        not_tried: &spec.nemesis.kinds.iter().copied().filter(has_no_turn).collect_vec(),
        leaders: &[],
        activity: &activity,
        seen: &seen,
        is_cut_short: false,
    };
    let mut properties = account.properties();
    properties.push(BuiltInProperty::NoCrash.property(Assessment::from_observation_count(1, String::new())));
    allow_coverage_gaps(&spec.config.allow_untested, &mut properties);
    let failure = properties.iter().find(|property| property.verdict() == Outcome::Fail);
    let text = failure.map_or_else(|| account.summary(&properties), |failure| failure.detail().clone());
    (exit_code(decide(&properties, false)), text)
}

#[test]
fn an_unavailable_volatile_disk_exits_3_unless_that_is_accepted() {
    let run = |flags: &str, has_fuse| {
        verdict(
            &format!("--nemesis=kill {flags}"),
            volatile_file(has_fuse),
            &[(KILL, 20)],
        )
    };
    assert_eq!(run("", true), (0, "under 1 fault".to_owned()));
    let (code, text) = run("", false);
    assert!(
        code == 3 && text.contains("no FUSE") && text.contains("--allow-untested volatile-disk"),
        "{text}"
    );
    let accepted = "under 1 fault; not tested: the volatile disk".to_owned();
    assert_eq!(run("--allow-untested=volatile-disk", false), (0, accepted));
    assert_eq!(run("--allow-untested=faults", false).0, 3);
    assert_eq!(
        run("--disk=real", false),
        (0, "under 1 fault; not tested: power failures".to_owned())
    );
}

#[test]
fn a_power_failure_counts_only_after_an_acknowledged_write() {
    let run = |kills: &[(Fault, u64)]| verdict("--nemesis=kill", volatile_file(true), kills);
    let (code, text) = run(&[(KILL, 5)]);
    assert!(code == 3 && text.contains("no write was acknowledged before"), "{text}");
    assert_eq!(run(&[(KILL, 5), (KILL, 11)]).0, 0);
    assert_eq!(
        verdict("", volatile_file(true), &[(PAUSE, 20)]).0,
        3,
        "the kill had no turn"
    );
    assert_eq!(verdict("--nemesis=pause", volatile_file(true), &[(PAUSE, 20)]).0, 0);
}

#[test]
fn requested_fault_must_take_effect_and_dropped_default_is_reported() {
    let run = |flags: &str| {
        let machine = |capabilities: &mut Capabilities| {
            capabilities.system.leadership = Leadership::Unknown;
            capabilities.system.disk = DiskModel::Unused;
            capabilities.defaults.nemesis = "kill,pause";
        };
        verdict(flags, machine, &[(KILL, 20)])
    };
    let named = (0, "under 1 fault; not tested: pause".to_owned());
    assert_eq!(
        run("--time-limit=30s"),
        (0, "under 1 fault; not tested: majority-walk, pause".to_owned())
    );
    assert_eq!(run("--nemesis=kill,pause --allow-untested=faults"), named);
    for (flags, expected) in [
        (
            "--nemesis=kill,pause,clock",
            "clock and pause had no turn; raise --time-limit",
        ),
        (
            "--nemesis=kill,ring",
            "ring cannot be injected into this cluster; raise --nodes",
        ),
    ] {
        let (code, text) = run(flags);
        assert!(code == 3 && text.starts_with(expected), "{text}");
    }
    let (code, text) = run("--nemesis=all");
    assert!(code == 0 && text.ends_with(" kinds of faults"), "{text}");
}

#[test]
fn ineffective_default_fault_is_listed_as_untested() {
    let machine = |capabilities: &mut Capabilities| {
        capabilities.system.leadership = Leadership::Unknown;
        capabilities.system.disk = DiskModel::Unused;
        capabilities.defaults.nemesis = "kill,pause";
    };
    let (_, text) = verdict("", machine, &[(KILL, NO_EFFECT), (KILL, 20), (PAUSE, NO_EFFECT)]);
    assert_eq!(text, "under 1 fault; not tested: majority-walk, pause");
}

#[test]
fn reports_leader_command_that_never_returned_node() {
    let named = |capabilities: &mut Capabilities| capabilities.system.leadership = Leadership::Named;
    let (code, text) = verdict("--nemesis=pause", named, &[(PAUSE, 20)]);
    assert!(code == 3 && text.starts_with("`leader` never named a node"), "{text}");
}

#[test]
fn allow_untested_values_match_property_ids() {
    for gap in CoverageGap::value_variants() {
        assert_eq!(CoverageGap::from_str(gap.id(), false), Ok(*gap));
    }
}

#[test]
fn early_end_is_a_gap_unless_another_run_reaches_the_end() {
    BuiltInProperty::WholeRun.assert_expected_outcomes([1, 0].map(whole_run_property));

    let mut ended_early = whole_run_property(0);
    ended_early.excuse(crate::verdict::Excuse::EndedEarly);
    let mut sum = crate::verdict::outcome::PropertySum::default();
    let verdicts = [ended_early, whole_run_property(1)].map(|run| {
        sum.add(&[run]);
        sum.properties()[0].verdict()
    });
    assert_eq!(verdicts, [Outcome::Fail, Outcome::Pass]);
}

#[test]
fn pass_needs_one_interruption_of_each_requested_activity() {
    let named = |pattern| Situation::matching(pattern).expect("a valid name");
    let requested = [named("snapshot:kill"), named("election:kill")].concat();
    let after = |reached: &[Situation]| interruptions_property(&requested, &reached.iter().copied().collect());

    let cases = [&requested[..], &requested[..3]].map(|reached| after(reached).expect("a property"));
    BuiltInProperty::Interruptions.assert_expected_outcomes(cases.clone());
    assert_eq!(cases[1].verdict(), Outcome::Fail);
    assert_eq!(after(&requested[2..4]).map(|one| one.verdict()), Some(Outcome::Vacuous));
    assert!(interruptions_property(&[], &BTreeSet::new()).is_none());
}
