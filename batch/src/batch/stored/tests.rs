use std::collections::BTreeMap;

use tribunal_history::campaign::CampaignSummary;
use tribunal_history::crash::{NodeExit, Termination};
use tribunal_history::{Incarnation, NodeId, Outcome};

use super::*;
use crate::batch::summary::tests::{plan, run, summary};
use crate::batch::summary::{Comparison, Tally};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::identify_failures;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::Report;
use tribunal_history::campaign::Failure;

/// Returns the failures of a run with the faults `nemesis`, each once. A report says less about a crash than a campaign
/// knows, so an ID may lack its last parts.
pub(crate) fn failures(report: &Report, nemesis: &str) -> Vec<Failure> {
    let mut properties = report.properties.iter().map(read_property).collect_vec();
    for property in &mut properties {
        let finding = report.findings.iter().find(|finding| finding.property == property.id());
        if outage::PROPERTIES.contains(&property.id()) && property.causes().is_empty() {
            property.set_causes(vec![Cause::of_error(finding.and_then(outage::cause))]);
        } else if let Some(promise) = finding.and_then(|finding| promise_in(finding.sentence.as_str())) {
            property.amend(|violation| violation.with_promise(promise));
        }
    }

    let test = RenderedTest {
        lanes: Vec::new(),
        failures: identify_failures(&properties, &report.findings, &[]),
        report: report.clone(),
        properties,
        course: Course::default(),
    };
    RunRecord::new(test, String::new(), |_| nemesis.to_owned()).failures
}

const SHORT_READ: &str = "thread 'main' panicked at src/wal/mod.rs:10:5:\nshort read";
const MOVED_BACK: &str = "thread 'main' panicked at src/raft/mod.rs:77:9:\ncommit index moved backwards";
const KEY_ERROR: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1, in vote\nKeyError: 'term'";
const DISK_ERROR: &str = "disk error while opening the log";

/// Returns a run of this release with one failure.
fn failing(id: &str, output: Option<&CrashCause>) -> RunRecord {
    let outputs = output.map(|output| (FailureId::from(id.to_owned()), output.clone()));
    RunRecord {
        outputs: Some(BTreeMap::from_iter(outputs)),
        ..read_run(&run(1, &[&format!("{id}/kill")], Outcome::Pass))
    }
}

fn crashing(output: &str) -> RunRecord {
    let exit = NodeExit::new(
        NodeId(1),
        Incarnation(0),
        Termination::Code(1),
        CrashCause::from_output(output, Termination::Code(1)),
    );
    let id = FailureId::of_property("no-crash").with_cause(Some(&Cause::of_exit(&exit)));
    failing(&id.to_string(), Some(exit.cause()))
}

fn tally(run: &RunRecord, accepted: &[&str], baseline: Option<&CampaignSummary>) -> CampaignSummary {
    let plan = plan(&Vec::from_iter(accepted.iter().map(|entry| (*entry, "2999-01-01"))));
    let mut tally = Tally::new(&plan);
    tally.add(run);

    let comparison = Comparison {
        baseline,
        only_new: true,
        today: "2027-01-01",
        policy: &ExitPolicy::default(),
    };
    tally.finish(&comparison, Vec::new(), false)
}

/// Returns true if a failure that an earlier release has recorded excuses this run.
fn is_known(id: &str, sentence: &str, now: &RunRecord) -> bool {
    let mut old = run(1, &[id], Outcome::Pass);
    old.failures[0].sentence = sentence.to_owned();
    let baseline = summary(&plan(&[]), &[old], None);
    tally(now, &[], Some(&baseline)).exit_code == 0
}

#[test]
fn earlier_id_of_a_crash_matches_only_the_crash_that_it_was_recorded_for() {
    let panic = "n1 exited unexpectedly (exit status 101): thread 'main' panicked at src/wal/mod.rs:10:5: short read";
    let key_error = "n2 exited unexpectedly (exit status 1): KeyError: 'term'";
    let statistics = "error: short file\na: 1\nb: 1\nc: 1\nd: 1\ne: 1\nkeys expired";
    for (id, sentence, same, other) in [
        ("no-crash/mod_rs/kill", panic, SHORT_READ, MOVED_BACK),
        (
            "no-crash/thread-main-panicked-at-short-read/all",
            panic,
            SHORT_READ,
            MOVED_BACK,
        ),
        ("no-crash/keyerror-term/pause", key_error, KEY_ERROR, DISK_ERROR),
        ("no-crash/kill", key_error, KEY_ERROR, DISK_ERROR),
        ("no-crash/no-error/kill", "", "served", DISK_ERROR),
        ("no-crash/no-error/kill", "", statistics, KEY_ERROR),
        ("no-crash/keys-expired/all", "", statistics, "served"),
    ] {
        assert!(is_known(id, sentence, &crashing(same)), "{id}: {same}");
        assert!(!is_known(id, sentence, &crashing(other)), "{id}: {other}");
    }
}

#[test]
fn id_with_a_plain_site_matches_only_the_crash_that_it_was_recorded_for() {
    let panic = |path: &str| format!("thread 'main' panicked at {path}:41:18:\nexplicit panic");
    let after_exception = |error: &str| format!("{KEY_ERROR}\n{}FATAL {error}", "served\n".repeat(40));
    for (id, sentence, same, other) in [
        (
            "no-crash/explicit-panic/in-lib_rs",
            "n1 exited: thread 'main' panicked at wal/src/lib.rs:7:18: explicit panic",
            panic("wal/src/lib.rs"),
            panic("raft/src/lib.rs"),
        ),
        (
            "no-crash/keyerror-term/in-a-vote",
            "n1 exited: KeyError: 'term'; its last line: FATAL bad index 7",
            after_exception("bad index 9"),
            after_exception("short read"),
        ),
    ] {
        let mut known = failing(id, None);
        known.failures[0].sentence = sentence.to_owned();
        let baseline = tally(&known, &[], None);
        let codes = [same, other].map(|output| tally(&crashing(&output), &[], Some(&baseline)).exit_code);
        assert_eq!(codes, [0, 1], "{id}");
    }
}

#[test]
fn earlier_id_of_a_quorum_violation_matches_only_its_promise() {
    let sentence = "n1 acknowledged a write that only n1 could sync, but a quorum is 2 of 3";
    let is_excused = |promise: &str| {
        let now = failing(&format!("quorum-of-3/broken-promise/{promise}"), None);
        is_known("quorum-of-3/broken-promise/none", sentence, &now)
    };
    assert_eq!(["durable", "replicated"].map(is_excused), [true, false]);
}

#[test]
fn earlier_outage_does_not_excuse_an_unreadable_key() {
    let is_excused = |state: &str| {
        let now = failing(&format!("progress-after-heal/no-error/{state}"), None);
        is_known("progress-after-heal/no-error/kill", "", &now)
    };
    assert_eq!(["not-serving", UNREADABLE_KEY].map(is_excused), [true, false]);
}

#[test]
fn id_that_only_campaigns_had_still_names_its_failure() {
    let exits = "crash-recovery/broken-promise/the-node-exits/short-read";
    let diverges = "crash-recovery/broken-promise/the-replicas-diverge";
    let divergence = "members-agree/members-differ";
    let lost = "crash-recovery/lost-write/read";
    for (old, property, now, expected) in [
        (exits, "crash-recovery", "no-crash/short-read", 0),
        (exits, "crash-recovery", "no-crash/bad-index", 1),
        (exits, "no-crash", "no-crash/short-read", 1),
        (diverges, "crash-recovery", divergence, 0),
        (lost, "crash-recovery", "linearizable/lost-write/read", 0),
        (lost, "crash-recovery", "linearizable/stale-read/read", 1),
        (lost, "linearizable", "linearizable/lost-write/read", 1),
        ("members-agree/members-differ/update", "members-agree", divergence, 0),
    ] {
        let baseline = tally(&failing(old, None), &[], None);
        let mut run = failing(now, None);
        run.failures[0].property = property.to_owned();

        let codes = [
            tally(&run, &[], Some(&baseline)),
            tally(&run, &[old], None),
            tally(&run, &[&format!("{old}/pause")], None),
        ];
        assert_eq!(codes.map(|one| one.exit_code), [expected; 3], "{old} as {now}");
    }
}

#[test]
fn current_id_is_never_read_as_an_earlier_one() {
    let baseline = tally(&crashing("KeyError: 'term'"), &[], None);
    let codes = ["KeyError: 'term'", KEY_ERROR].map(|now| tally(&crashing(now), &[], Some(&baseline)).exit_code);
    assert_eq!(codes, [0, 1]);
}

#[test]
fn accepted_entry_covers_only_the_crashes_that_it_names() {
    for (entry, same, other) in [
        ("no-crash/disk-error-while-opening-the-log", DISK_ERROR, KEY_ERROR),
        ("no-crash/disk-error", "disk error", KEY_ERROR),
        ("no-crash/kill-failed", "kill failed", DISK_ERROR),
        ("no-crash/short-read/in-wal-mod_rs/pause", SHORT_READ, MOVED_BACK),
        ("no-crash/keyerror-term/pause", KEY_ERROR, DISK_ERROR),
        ("no-crash/mod_rs", SHORT_READ, KEY_ERROR),
    ] {
        let codes = [same, other].map(|output| tally(&crashing(output), &[entry], None).exit_code);
        assert_eq!(codes, [0, 1], "{entry}");
    }
}

#[test]
fn run_of_an_earlier_release_keeps_its_line() {
    let mut old = run(1, &["a"], Outcome::Fail);
    old.properties[1].detail = "kill had no turn (to accept this, use --allow-untested faults)".to_owned();

    let record = read_run(&old);
    assert_eq!(
        record.properties[1].gap().map(|gap| gap.subjects()),
        Some(&["kill".to_owned()][..])
    );
    assert_eq!(record.to_campaign_run(), old);
}
