//! No property holds if a source of the observations that it needs is blind.
//!
//! Each test runs a correct store, first as it is, and then with one source that fails in each way, on all nodes and on one.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::process::Command;

use tribunal_harness::verdict::BuiltInProperty;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Record as _, Report};

use self::Source::{Dump, FaultCheck, MemberList, Reads, Status, Values};
use crate::reference_store::edit_system_file;
use crate::status::{store, verdict_of};
use crate::support::program;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Status,
    Dump,
    MemberList,
    /// The responses of a node to reads.
    Reads,
    /// The values in those responses. A wrong one looks like any other, so only the history can refute it.
    Values,
    FaultCheck,
}

/// Defines the table. It does not compile unless it has every property.
macro_rules! table {
    ($($sources:expr => $($name:ident)+;)*) => {
        const TABLE: &[(&[Source], &[BuiltInProperty])] = &[$((&$sources, &[$(BuiltInProperty::$name),+])),*];
        const _: fn(BuiltInProperty) = |property| match property {
            $($(BuiltInProperty::$name)|+)|* => (),
        };
    };
}

table! {
    [Status] => OneLeader FollowersCatchUp Statuses;
    [Status, Dump] => MembersAgree;
    [Dump] => Replicas;
    [MemberList] => MemberChanges;
    [MemberList, FaultCheck] => Faults FaultsEffective;
    [Reads] => Recovery FinalReads;
    [Values] => Consistency;

    // These count the operations that have succeeded, so a source that fails gives them no witness.
    [] => Durability Conditions Retries Quorum Followers MaxOutage SlowLinks PartialPartitions SuccessRate Exercised
        EnoughOperations EveryFunction CompareAndSet ResponseRules Swaps Ranges ReplicasCaughtUp Concurrency FollowerReads
        LostWrites QuorumProbes MajorityRecall CrashRecovery BareQuorum Audited;
    // Tribunal observes these itself: processes, links, disks, evidence files, and its own plans.
    [] => QuorumDurability ProtocolInvariant NoCrash NoPanic Declarations Partitions PowerFailure LeaderChange MinorityFault
        Triggers Interruptions CrashPoints Snapshots VolatileDisk PrivateNetwork WithinLimits CrashSituation TourStep WholeCluster
        Recordings Cases EnoughTests Workloads CrashTests Tours HeavyLoad Ingredients ModelInvariant StoreFollowsModel
        EvidenceExplained ModelCoverage Upgraded WholeRun;
}

const WAYS: [&str; 5] = ["silent", "stopping", "empty", "garbage", "constant"];

const TIMEOUTS: &str = "timeouts = { holds = '1s', leader = '1s', probe = '1s', start = '20s' }";
const STATUS: &str = "status = { send = \"GET /status\" }";
const MEMBERS: &str = r#"
    membership.add = { send = "POST /add/{name}", ok = 200 }
    membership.remove = { send = "POST /remove/{name}", ok = 200 }
    membership.list = { send = "GET /members" }
    [sequence.once]
    rest = "1h"
    steps = [{ fault = "member-replace", target = "n2", at = "2s", for = "2s" }]
"#;

/// Returns a fault on n2 whose `check` fails in this way.
fn fault_with_check(way: &str) -> String {
    let check = match way {
        "silent" => "sleep 60",
        "stopping" => "sh -c 'test -e {data}/on && sleep 60'",
        "garbage" => "sh -c 'echo what; exit 2'",
        "constant" => "true",
        _ => "test -e {data}/on",
    };
    format!(
        r#"[fault.own]
        start = "touch {{data}}/on"
        stop = "rm {{data}}/on"
        check = "{check}"
        [sequence.once]
        rest = "1h"
        steps = [{{ fault = "own", target = "n2", at = "500ms", for = "2s" }}]"#
    )
}

/// Runs the store with only this source. `way` may end with a node, as in `silent.n2`.
fn run(source: Source, way: &str) -> Option<Report> {
    let (name, declared, flags) = match source {
        Status => ("status", STATUS.to_owned(), "none --time-limit 3s"),
        Dump => (
            "dump",
            "holds = { send = \"GET /dump\" }".to_owned(),
            "none --time-limit 3s",
        ),
        MemberList => ("members", MEMBERS.to_owned(), "once --time-limit 9s"),
        Reads | Values => ("reads", String::new(), "none --time-limit 3s --keys 1"),
        FaultCheck => ("check", fault_with_check(way), "once --time-limit 5s"),
    };
    let dir = store()?;
    edit_system_file(dir.path(), STATUS, &declared);

    // A store that is not blind gets its time on a busy machine.
    let mut limits = "--liveness-bound 1m --op-timeout 5s";
    if way != "sighted" {
        limits = "--liveness-bound 2s --op-timeout 1s";
        edit_system_file(dir.path(), "[client]", &format!("{TIMEOUTS}\n[client]"));
    }
    let arguments = format!(
        "run --system store.toml:bug={name}.{way} --nemesis {flags} {limits} --rate 30 --min-ok 1 --no-sensitivity --seed 1"
    );
    let command = Command::new(program())
        .args(arguments.split(' '))
        .current_dir(&dir)
        .output();
    let output = command.expect("the binary runs");
    let json = fs::read_to_string(dir.path().join("runs/run/latest/report.json"));
    let json = json.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    Some(Report::from_json(&json).expect("a report"))
}

fn assert_nothing_holds(source: Source, ways: &[&str], nodes: &[&str]) {
    let rows = TABLE.iter().filter(|(sources, _)| sources.contains(&source));
    let ids = rows
        .flat_map(|(_, properties)| *properties)
        .map(|property| match property {
            BuiltInProperty::Consistency => "linearizable",
            other => other.id(),
        });
    let ids = Vec::from_iter(ids);
    let holding = |report: &Report| {
        let holds = |id: &&&str| verdict_of(report, id) == Some(Outcome::Pass);
        Vec::from_iter(ids.iter().filter(holds).copied())
    };

    let Some(sighted) = run(source, "sighted") else { return };
    assert_eq!(holding(&sighted), ids, "{sighted:?}");

    for way in ways {
        for node in nodes {
            let report = run(source, &format!("{way}{node}")).expect("a report");
            let headline = &report.verdict.headline;
            assert_eq!(holding(&report), [""; 0], "{way}{node}: {headline}");
            assert_ne!(report.verdict.outcome, RunOutcome::Pass, "{way}{node}: {headline}");
        }
    }
}

#[test]
fn status() {
    assert_nothing_holds(Status, &WAYS, &["", ".n2"]);
}

#[test]
fn dump() {
    assert_nothing_holds(Dump, &WAYS, &["", ".n2"]);
}

/// The list of any one node proves a change.
#[test]
#[ignore = "full tier: each change that cannot be proved takes a minute"]
fn member_list() {
    assert_nothing_holds(MemberList, &WAYS, &[""]);
}

#[test]
#[ignore = "full tier: each store that never responds gets the time for its start"]
fn reads() {
    assert_nothing_holds(Reads, &["silent", "stopping", "garbage"], &["", ".n2"]);
    assert_nothing_holds(Values, &["empty", "constant"], &["", ".n2"]);
}

/// The fault is on one node. A `check` needs no output, and one that prints its evidence is believed.
#[test]
fn fault_check() {
    assert_nothing_holds(FaultCheck, &["silent", "stopping", "garbage", "constant"], &[""]);
}
