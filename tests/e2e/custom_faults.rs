//! Faults that are written in Rust and act on the links and hosts of the bundled store.

use std::time::Duration;

use tribunal_history::report::FaultSummary;
use tribunal_runner::{Fault, FaultTarget, Injection, Registry, Test, TestBuilder, TestResult};

/// Cuts the links from the leader to its followers.
struct MuteLeader;

impl Fault for MuteLeader {
    fn name(&self) -> &str {
        "mute-leader"
    }

    fn target(&self) -> FaultTarget {
        FaultTarget::Leader
    }

    fn inject(&self, cluster: &mut Injection<'_>) {
        let leader = cluster.targets()[0];
        cluster.cut_links(cluster.others().into_iter().map(|follower| (leader, follower)));
    }
}

/// Kills its targets, and pauses all other nodes.
struct Blackout;

impl Fault for Blackout {
    fn name(&self) -> &str {
        "blackout"
    }

    fn inject(&self, cluster: &mut Injection<'_>) {
        cluster.kill(cluster.targets());
        cluster.pause(&cluster.others());
    }
}

fn run(builder: TestBuilder) -> TestResult {
    let runs = tempfile::tempdir().expect("a directory");
    tribunal_runner::use_tribunal_program(crate::support::program());
    let builder = builder.nemesis("none").seed(1).runs_dir(runs.path());
    let builder = builder.set("min-ok", "10").set("liveness-bound", "60s");
    builder.enable("no-sensitivity").run().expect("a report")
}

fn effective(result: &TestResult) -> Vec<&FaultSummary> {
    result.report().faults.iter().filter(|fault| fault.effective).collect()
}

#[test]
fn custom_fault_isolating_leader_causes_failover() {
    let builder = Test::builder().fault(MuteLeader).set("nemesis-interval", "6s");
    let result = run(builder.time_limit(Duration::from_secs(14)));
    result.assert_passed();
    let faults = effective(&result);
    assert!(
        faults.iter().any(|fault| fault.detail.starts_with("held ")),
        "{faults:?}"
    );
    let mut leaders = result.report().leaders.iter();
    assert!(leaders.any(|leader| leader.node != faults[0].nodes[0]), "{result}");
}

#[test]
fn a_trigger_starts_a_fault_on_several_nodes() {
    let mut registry = Registry::default();
    registry.add_fault(Blackout);
    let builder = TestBuilder::with_registry(registry).fault(MuteLeader);
    let builder = builder.set("trigger", "blackout majority for 500ms once on leader-change");
    let result = run(builder
        .set("nemesis-interval", "6s")
        .time_limit(Duration::from_secs(20)));
    result.assert_passed();
    let faults = effective(&result);
    let blackout = faults.iter().find(|fault| fault.detail.contains("became the leader"));
    assert_eq!(blackout.map(|fault| fault.nodes.len()), Some(2), "{faults:?}");
}
