//! Each property of a run from both sides: with a witness, violated, and without a witness.

use std::time::Duration;

use tribunal_history::{
    Completion, Event, Fault, Incarnation, Invocation, LeaderEvent, NemesisAction, NemesisEvent, NodeEvent, NodeId,
    NodeState, Outcome, Phase, PhaseEvent, ProcessId, Report, Schedule, Select, Seq, Term, Value,
};
use tribunal_workload::{Counts, NodeProgress, NodeReads};

use super::evidence::Snapshots;
use super::history::CheckedHistory;
use super::load::MachineLoad;
use super::load::tests::SECOND;
use super::observations::{FaultyCode, FollowerProbeResult, Observations};
use super::run::FinishedRun;
use crate::config::capabilities::LazyCapabilityProbe;
use crate::fixtures::resolved;
use crate::output::report;
use crate::verdict::Assessed;
use crate::verdict::BuiltInProperty;
use crate::verdict::outcome::ExitPolicy;

/// A healthy run on one register.
const HEALTHY: &str = "write 1, kill, read 1, heal, read 1, final, read 1";

/// Returns a history with one event each second. All operations go to n1, and a read of 0 finds no value.
pub(crate) fn history(steps: &str) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |event: &dyn Fn(Seq, u64) -> Event| {
        let index = events.len() as u64;
        events.push(event(Seq(index), index * SECOND));
    };
    let phase = |phase| move |seq, time_ns| Event::Phase(PhaseEvent { seq, time_ns, phase });
    add(&phase(Phase::Safety));

    for (step, text) in (0..).zip(steps.split_terminator(", ")) {
        let (verb, number) = text.split_once(' ').unwrap_or((text, "0"));
        let number: u16 = number.parse().expect("a number");
        let value = if number == 0 {
            Value::Null
        } else {
            Value::from(i64::from(number))
        };
        let process = ProcessId(step);
        match verb {
            "heal" => add(&phase(Phase::Liveness)),
            "final" => add(&phase(Phase::FinalReads)),
            "leader" => add(&|seq, time_ns| {
                Event::Leader(LeaderEvent {
                    seq,
                    time_ns,
                    node: NodeId(number),
                    term: Term(number.into()),
                })
            }),
            "down" | "up" => add(&|seq, time_ns| {
                Event::Node(NodeEvent {
                    seq,
                    time_ns,
                    node: NodeId(1),
                    incarnation: Incarnation(0),
                    state: if verb == "down" {
                        NodeState::Killed
                    } else {
                        NodeState::Started
                    },
                    detail: String::new(),
                })
            }),
            "kill" | "miss" => {
                let effect = if verb == "kill" {
                    NemesisAction::Effective
                } else {
                    NemesisAction::NoEffect
                };
                for action in [NemesisAction::Start, effect, NemesisAction::Stop] {
                    let fault = Fault::Kill { select: Select::All };
                    add(&|seq, time_ns| {
                        Event::Nemesis(NemesisEvent {
                            seq,
                            time_ns,
                            step,
                            action,
                            kind: fault.kind(),
                            fault: fault.clone(),
                            nodes: vec![NodeId(1)],
                            detail: String::new(),
                        })
                    });
                }
            }
            // Acknowledges the write that the step with this index has begun.
            "finish" => add(&|seq, time_ns| Event::Ok(Completion::new(seq, time_ns, ProcessId(number.into())))),
            _ => {
                let (function, input, output) = match verb {
                    "read" | "garbage" => ("read", Value::map([("key", "k".into())]), value),
                    _ => (
                        "write",
                        Value::map([("key", "k".into()), ("value", value)]),
                        Value::Null,
                    ),
                };
                add(&|seq, time_ns| {
                    Event::Invoke(Invocation {
                        seq,
                        time_ns,
                        process,
                        node: NodeId(1),
                        function: function.to_owned(),
                        input: input.clone(),
                    })
                });
                match verb {
                    "begin" => {}
                    "garbage" => add(&|seq, time_ns| {
                        let code = tribunal_history::CauseCode::BadReply;
                        let text = "x7".to_owned();
                        Event::Fail(Completion {
                            cause: Some(tribunal_history::Cause { code, text }),
                            ..Completion::new(seq, time_ns, process)
                        })
                    }),
                    "timeout" => add(&|seq, time_ns| Event::Info(Completion::new(seq, time_ns, process))),
                    _ => add(&|seq, time_ns| {
                        Event::Ok(Completion {
                            output: output.clone(),
                            ..Completion::new(seq, time_ns, process)
                        })
                    }),
                }
            }
        }
    }
    events
}

/// A run of a system that asks for a volatile disk, and is killed.
#[derive(Default)]
struct Run {
    flag: Option<&'static str>,
    lacks_privileges: bool,
    seen: Observations,
}

fn run(steps: &str, change: impl FnOnce(&mut Run)) -> Report {
    let mut run = Run::default();
    run.seen.started = true;
    change(&mut run);

    let flags = Vec::from_iter(
        ["--nemesis=kill", "--min-ok=1", "--no-sensitivity"]
            .into_iter()
            .chain(run.flag),
    );
    let spec = resolved(&flags, |machine| {
        let obstacle = run.lacks_privileges.then(|| "no namespaces".to_owned());
        machine.defaults.prefers_volatile_disk = true;
        machine.network_fallback.clone_from(&obstacle);
        machine.volatile_disks = Some(LazyCapabilityProbe::new(|| obstacle));
    });
    let spec = &spec.expect("valid flags");
    let finished = FinishedRun {
        spec,
        schedule: &Schedule::default(),
        seen: &run.seen,
        load: &MachineLoad::default(),
    };
    report::evaluate_run(
        finished,
        CheckedHistory::check_in_memory(spec, &history(steps)),
        String::new(),
        Vec::new(),
        &[],
    )
    .render(&ExitPolicy::default(), crate::output::Sources::default())
    .report
}

fn default_report(steps: &str) -> Report {
    run(steps, |_| {})
}

/// Returns the property with this ID from each report.
fn each<const N: usize>(id: &str, reports: [Report; N]) -> [Assessed; N] {
    reports.map(|report| report.properties.into_iter().find(|one| one.id == id).expect(id).into())
}

/// Adds clients for three nodes to the phases after the heal.
fn with_clients(run: &mut Run, served_after: Option<Duration>) {
    let nodes = [1, 2, 3].map(NodeId);
    let progress = |node| NodeProgress {
        node,
        write_after: served_after,
        read_after: served_after,
        obstacle: None,
        counts: Counts::default(),
        stall: Duration::ZERO,
    };
    let reads = |node| NodeReads {
        node,
        read: ["k".to_owned()].into(),
        unread: [].into(),
        counts: Counts::default(),
    };
    run.seen.progress = Some(nodes.map(progress).into());
    run.seen.final_reads = Some(nodes.map(reads).into());
}

#[test]
fn final_reads_of_a_walk_do_not_count_as_load() {
    let steps = "timeout 1, kill, heal, final, read 0, read 0";
    let reports = [1, 2].map(|extra| run(steps, |run| run.seen.extra_final_reads = extra));
    let [enough, too_few] = each("enough-operations", reports);
    assert_eq!([enough.verdict(), too_few.verdict()], [Outcome::Pass, Outcome::Fail]);
    assert_eq!(
        enough.detail(),
        "1 operation succeeded (minimum 1), not counting 1 final read of the walk's keys"
    );
}

#[test]
fn history_checks_pass_only_with_reads_and_acknowledged_writes() {
    let lost = "write 1, kill, heal, final, read 0";
    BuiltInProperty::Consistency
        .assert_expected_outcomes(each("linearizable", [HEALTHY, lost, "write 1"].map(default_report)));
    BuiltInProperty::Durability.assert_expected_outcomes(each(
        "durability",
        [HEALTHY, lost, "heal, final, read 0"].map(default_report),
    ));
    BuiltInProperty::EnoughOperations
        .assert_expected_outcomes(each("enough-operations", [HEALTHY, "timeout 1"].map(default_report)));

    let accepted = run("write 1", |run| run.flag = Some("--allow-untested=exercised"));
    BuiltInProperty::Exercised.assert_expected_outcomes(each("exercised", [default_report("write 1"), accepted]));
}

#[test]
fn no_crash_and_no_panic_pass_only_if_requests_were_sent() {
    let crashed = run(HEALTHY, |run| run.seen.unexpected_exits.push("n1 exited".into()));
    BuiltInProperty::NoCrash
        .assert_expected_outcomes(each("no-crash", [default_report(HEALTHY), crashed, default_report("")]));

    let panic = FaultyCode {
        title: "n1 panicked".to_owned(),
        backtrace: None,
    };
    let cases = [(HEALTHY, vec![]), (HEALTHY, vec![panic]), ("", vec![])];
    let reports = cases.map(|(steps, found)| run(steps, |run| run.seen.faulty_code = Some(found)));
    BuiltInProperty::NoPanic.assert_expected_outcomes(each("no-panic", reports));
}

#[test]
fn recovery_report_lists_only_nodes_that_served_requests() {
    let routed = || run(HEALTHY, |run| with_clients(run, Some(Duration::ZERO)));
    let late = run(HEALTHY, |run| with_clients(run, None));
    let recovery = each("progress-after-heal", [routed(), late, default_report(HEALTHY)]);
    let reads = each("final-reads", [routed(), default_report(HEALTHY)]);

    assert_eq!(recovery[0].detail(), "n1 completed a write and a read within 0.00 s");
    assert_eq!(reads[0].detail(), "3 reads, all served by n1");
    for property in [&recovery[0], &reads[0]] {
        assert!(!property.title().as_text_to_render().as_str().contains("node"));
    }
    BuiltInProperty::Recovery.assert_expected_outcomes(recovery);
    BuiltInProperty::FinalReads.assert_expected_outcomes(reads);
}

#[test]
fn untested_followers_are_named_without_failing_the_run() {
    let followers = || vec![NodeId(2), NodeId(3)];
    let probes = [
        FollowerProbeResult::Passed { followers: followers() },
        FollowerProbeResult::Failed {
            paused: vec![NodeId(1)],
            running: followers(),
            span_ns: 0..1,
        },
        FollowerProbeResult::Skipped {
            followers: followers(),
            reason: "",
        },
    ];
    let reports = probes.map(|probe| run(HEALTHY, |run| run.seen.followers = Some(probe)));
    assert_eq!(reports.each_ref().map(|report| report.verdict.exit_code), [0, 1, 0]);
    assert!(reports[2].verdict.headline.ends_with("the followers"));
    BuiltInProperty::Followers.assert_expected_outcomes(each("followers", reports));
}

#[test]
fn power_failure_coverage_needs_write_data_file_and_later_read() {
    for untested in [
        default_report("kill, write 1, read 1"),
        default_report("write 1, read 1, kill"),
        default_report("begin 1, kill, finish 0, read 1"),
        run(HEALTHY, |run| run.seen.nodes_without_files = vec![NodeId(1)]),
        run(HEALTHY, |run| {
            run.seen.files_outside_data = ["a.log".into(), "wal/1".into()].into()
        }),
    ] {
        assert_eq!(untested.verdict.exit_code, 3);
        BuiltInProperty::PowerFailure
            .assert_expected_outcomes(each("power-failure", [default_report(HEALTHY), untested]));
    }
}

#[test]
fn file_outside_data_directory_is_reported_without_failing_run() {
    let verdict = run(HEALTHY, |run| {
        run.seen.files_outside_data = ["server.log".into()].into()
    })
    .verdict;
    assert!(
        verdict.exit_code == 0 && verdict.headline.contains("not tested: power failures"),
        "{verdict:?}"
    );
}

#[test]
fn paused_node_is_down_only_once_the_pause_is_verified() {
    for (steps, is_bypassed) in [("down, read 0, kill, up", false), ("down, kill, read 0, up", true)] {
        let mut events = history(steps);
        for event in &mut events {
            match event {
                Event::Node(event) if event.state == NodeState::Killed => event.state = NodeState::Paused,
                Event::Nemesis(event) => {
                    event.kind = tribunal_history::FaultKind::Pause;
                    event.nodes = vec![NodeId(1)];
                }
                _ => {}
            }
        }
        let activity = super::activity::ClientActivity::from_events(&events, &Default::default());
        assert_eq!(activity.bypassed.contains(&NodeId(1)), is_bypassed, "{steps}");
    }
}

#[test]
fn response_from_down_node_marks_it_as_bypassed() {
    let bypassed = |steps| {
        super::activity::ClientActivity::from_events(&history(steps), &Default::default())
            .bypassed
            .len()
    };
    assert_eq!(bypassed("down, read 0, up"), 1);
    assert_eq!(bypassed("begin 1, down, finish 0, timeout 2, begin 3, up, finish 4"), 0);
}

#[test]
fn concurrency_coverage_requires_overlapping_transactions() {
    let concurrent = "begin 1, read 0, finish 0, kill, read 1";
    BuiltInProperty::Concurrency
        .assert_expected_outcomes(each("concurrency", [concurrent, HEALTHY].map(default_report)));

    let pooled = [5, 0].map(|count| run(concurrent, |run| run.seen.overlapping_transactions = Some(count)));
    assert_eq!(pooled.map(|report| report.verdict.exit_code), [0, 3]);
}

#[test]
fn fault_coverage_requires_effective_fault() {
    BuiltInProperty::Faults.assert_expected_outcomes(each("faults", [HEALTHY, "write 1"].map(default_report)));
    BuiltInProperty::FaultsEffective
        .assert_expected_outcomes(each("faults-effective", [HEALTHY, "miss"].map(default_report)));
    BuiltInProperty::LeaderChange.assert_expected_outcomes(each(
        "leader-change",
        ["leader 1, leader 2", "leader 1"].map(default_report),
    ));
    BuiltInProperty::Snapshots.assert_expected_outcomes([1, 0].map(|received| {
        Snapshots {
            made: 1,
            received,
            purges: 1,
        }
        .assess()
    }));

    let headline = default_report(HEALTHY).verdict.headline;
    assert!(
        headline.contains("; 1 fault saw no successful operation (see --max-outage)"),
        "{headline}"
    );
}

#[test]
fn missing_privileges_are_reported() {
    let unprivileged = |flag| {
        run(HEALTHY, |run| {
            run.lacks_privileges = true;
            run.flag = flag;
        })
    };
    let reports = [None, Some("--allow-untested=volatile-disk")].map(unprivileged);
    BuiltInProperty::VolatileDisk.assert_expected_outcomes(each("volatile-disk", reports));
    BuiltInProperty::PrivateNetwork.assert_expected_outcomes(each("private-network", [unprivileged(None)]));
}

#[cfg(feature = "bundled")]
#[test]
fn unevaluated_invariant_does_not_pass() {
    use tribunal_history::Outcome::{Fail, Pass};

    BuiltInProperty::ProtocolInvariant.assert_expected_outcomes([(Pass, 3, 0), (Fail, 3, 1), (Pass, 0, 0)].map(
        |(outcome, judged, broken)| {
            super::observations::invariant_property(&tribunal_checker::raft::PropertyResult {
                id: "one-leader",
                title: "",
                outcome,
                judged,
                broken,
            })
        },
    ));
}

#[test]
fn empty_history_is_vacuous_for_every_specification() {
    for specification in tribunal_checker::specifications() {
        let judgement = tribunal_checker::check(specification.name, &[], &Default::default());
        let property = crate::verdict::consistency_property(specification.consistency, judgement, &mut Vec::new());
        assert_eq!(property.verdict(), Outcome::Vacuous, "{property:?}");
    }
}
