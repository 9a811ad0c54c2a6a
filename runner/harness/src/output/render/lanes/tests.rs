use tribunal_history::report::{FaultSummary, RunSummary};
use tribunal_history::{
    Completion, Direction, Event, Fault, Incarnation, Invocation, LeaderEvent, NodeEvent, NodeState, ProcessId, Select,
    Seq, Term, Value,
};
use tribunal_world_process::system::file::StatusChecks;

use super::*;
use crate::checks::status::StatusLog;
use crate::checks::status::tests::sample;
use crate::verdict::outcome::ExitPolicy;

const MS: u64 = 1_000_000;

fn isolation(number: u32, node: u16, start_ms: u64, stop_ms: u64) -> FaultSummary {
    let nodes = vec![NodeId(node)];
    FaultSummary {
        step: FaultRole::WalkMove.step(number),
        kind: FaultKind::Isolate,
        fault: Fault::Isolate {
            select: Select::Nodes { nodes: nodes.clone() },
            direction: Direction::Both,
        },
        nodes,
        start_ns: start_ms * MS,
        stop_ns: Some(stop_ms * MS),
        effective: true,
        detail: String::new(),
        ok_meanwhile: 0,
    }
}

/// n1 acknowledges writes to two keys while n2 is cut off. Then n2 leads, and both are missing.
fn lost_writes(statuses: &StatusLog) -> crate::output::RenderedTest {
    lost_writes_with_election(2_500, statuses)
}

fn lost_writes_with_election(election_ms: u64, statuses: &StatusLog) -> crate::output::RenderedTest {
    let mut events = Vec::new();
    let leader = |ms, node, term| {
        Event::Leader(LeaderEvent {
            seq: Seq(0),
            time_ns: ms * MS,
            node: NodeId(node),
            term: Term(term),
        })
    };
    events.extend([leader(100, 1, 1), leader(election_ms, 2, 2)]);
    for (process, (ms, node, function, input)) in (0..).zip([
        (1_500, 1, "write", r#"{"key":"a","value":1}"#),
        (1_600, 1, "write", r#"{"key":"b","value":2}"#),
        (3_000, 2, "read", r#"{"key":"a"}"#),
        (3_100, 2, "read", r#"{"key":"b"}"#),
    ]) {
        events.push(Event::Invoke(Invocation {
            seq: Seq(0),
            time_ns: ms * MS,
            process: ProcessId(process),
            node: NodeId(node),
            function: function.to_owned(),
            input: serde_json::from_str::<Value>(input).expect("a value"),
        }));
        events.push(Event::Ok(Completion::new(Seq(0), (ms + 5) * MS, ProcessId(process))));
    }
    events.sort_by_key(Event::time_ns);
    (0..)
        .zip(&mut events)
        .for_each(|(seq, event)| *event.seq_mut() = Seq(seq));

    let operations = pair(&events).expect("a history");
    let findings = ["a", "b"].into_iter().enumerate().map(|(index, key)| Finding {
        key: Some(key.to_owned()),
        time_ns: operations[index + 2].completed_ns.expect("an end"),
        operations: Vec::from([(index, "write"), (index + 2, "read")].map(|(index, function)| {
            tribunal_checker::explain::labelled(&operations[index], format!("{function} {key}"))
        })),
        ..Finding::new("linearizable", AnomalyClass::LostWrite, "It was lost.")
    });
    let run = RunSummary {
        name: String::new(),
        seed: None,
        workload: String::new(),
        system: String::new(),
        nodes: 3,
        clients: 4,
        defect: None,
        started: None,
        duration_ns: 4_000 * MS,
        disk: None,
    };
    let checks = StatusChecks::default();
    let results = TestResults {
        findings: findings.chain(statuses.safety_findings(checks)).collect(),
        faults: vec![isolation(1, 2, 1_000, 2_002), isolation(2, 1, 2_000, 3_500)],
        ..TestResults::new(run, &events, 4_000 * MS)
    };
    let cluster = Some(ClusterTraces {
        events: &events,
        statuses,
        checks,
    });
    results.render(
        &ExitPolicy::default(),
        Sources {
            cluster,
            ..Sources::default()
        },
    )
}

#[test]
fn violations_from_one_move_are_one_finding_with_their_story() {
    let rendered = lost_writes(&StatusLog::default());
    let [finding] = &rendered.report.findings[..] else {
        panic!("{:?}", rendered.report.findings)
    };
    assert_eq!(
        finding.full_context().trim().lines().collect_vec(),
        [
            "What happened",
            "The operation write a was sent to n1 (leader) at 1.500 s, and succeeded at 1.505 s.",
            "While it was in progress, it could reach only n1 and n3: n2 was out of reach.",
            "At 2.500 s, n2 was seen to lead, connected to n3.",
            "The operation read a was sent to n2 (leader) at 3.000 s, and succeeded at 3.005 s.",
            "So n2 is the first leader that was seen to lack the write, which had not reached it by the response.",
            "Requests from the same move show the same on b.",
            "",
            "The steps before the violation",
            "2.000 s  n2 and n3 connected, n1 cut off",
            "2.500 s  n2 was seen to lead",
        ]
    );
}

#[test]
fn divergence_after_the_write_is_part_of_its_story() {
    let mut statuses = StatusLog::default();
    for later_ms in [0, 3_000, 4_000] {
        statuses.add(sample((1_700 + later_ms) * MS, 1, "leader 1 7 x"));
        statuses.add(sample((2_600 + later_ms) * MS, 2, "leader 2 7 y"));
    }

    let rendered = lost_writes(&statuses);
    assert_eq!(rendered.report.findings.len(), 1);
    assert!(
        rendered.report.findings[0]
            .full_context()
            .contains("at applied index 7, n1 had digest x at 1.700 s")
    );
    assert!(rendered.failures.len() == 2 && rendered.failures.iter().all(|failure| failure.finding == Some(0)));

    let steps = &rendered.lanes[0].as_ref().expect("lanes").steps;
    let election = steps
        .iter()
        .find(|step| step.text.starts_with("n2 was seen to lead in term 2"));
    let leaders = election
        .expect("a step")
        .nodes
        .iter()
        .map(|node| (node.status.leads(node.node), node.reaches.len()));
    assert_eq!(leaders.collect_vec(), [(true, 0), (true, 1), (false, 1)]);
}

#[test]
fn election_has_the_time_of_the_history_whenever_its_status_was_sampled() {
    for sampled_ms in [2_400, 2_600] {
        let mut statuses = StatusLog::default();
        statuses.add(sample(sampled_ms * MS, 2, "leader 2 7 y"));

        let rendered = lost_writes(&statuses);
        let steps = &rendered.lanes[0].as_ref().expect("lanes").steps;
        let elections = steps.iter().filter(|step| step.text.starts_with("n2 was seen to lead"));
        let elections = elections.map(|step| (step.time_ns, step.nodes[1].status.term));
        assert_eq!(elections.collect_vec(), [(2_500 * MS, Some(2))]);
        assert_eq!(rendered.report.leaders[1].start_ns, 2_500 * MS);
    }
}

#[test]
fn response_and_conclusion_follow_an_election_during_the_request() {
    let rendered = lost_writes_with_election(3_002, &StatusLog::default());
    let context = rendered.report.findings[0].full_context();
    assert_eq!(
        context.trim().lines().skip(3).take(4).collect_vec(),
        [
            "The operation read a was sent to n2 at 3.000 s.",
            "At 3.002 s, n2 was seen to lead, connected to n3.",
            "At 3.005 s, read a succeeded.",
            "So n2 is the first leader that was seen to lack the write, which had not reached it by the response.",
        ]
    );
}

#[test]
fn leader_that_returns_within_its_term_is_not_elected_again() {
    let samples = [(100, "leader 2 7 x"), (200, "follower 2 7 x"), (300, "leader 2 7 x")];
    let samples = samples.map(|(ms, status)| sample(ms * MS, 1, status));
    let records = Records {
        events: &[],
        faults: &[],
        leaders: &[],
        samples: &samples,
        power_losses: &[],
    };
    let kinds = ClusterCourse::new(records, 3).steps.into_iter().map(|step| step.kind);
    assert_eq!(
        kinds.collect_vec(),
        [StepKind::Leader, StepKind::Status, StepKind::Status]
    );
}

#[test]
fn clean_stop_is_not_called_a_kill() {
    let events = [1_500, 3_000].map(|ms| {
        Event::Node(NodeEvent {
            seq: Seq(0),
            time_ns: ms * MS,
            node: NodeId(1),
            incarnation: Incarnation(0),
            state: NodeState::Killed,
            detail: String::new(),
        })
    });
    let upgrade = FaultSummary {
        kind: FaultKind::Upgrade,
        fault: Fault::Upgrade { select: Select::All },
        ..isolation(1, 1, 1_000, 2_000)
    };
    let records = Records {
        events: &events,
        faults: &[upgrade],
        leaders: &[],
        samples: &[],
        power_losses: &[],
    };
    let course = ClusterCourse::new(records, 3);
    let texts = |steps: &[Step]| steps.iter().map(|step| step.text.clone()).collect_vec();
    assert_eq!(
        texts(&course.steps[1..]),
        ["n1 was stopped for an upgrade", "n1 was killed"]
    );
    assert_eq!(texts(&course.oddities), ["n1 was stopped for an upgrade"]);
}
