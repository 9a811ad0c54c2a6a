//! Tests of outages, on a history with one read and one write each second.

use tribunal_history::{Invocation, NemesisEvent, Outcome, PhaseEvent, Schedule, Select, Seq};

use super::*;
use crate::checks::activity::ClientActivity;
use crate::checks::load::tests::{SECOND, busy_machine};

/// Returns 20 seconds of a history. Each second has a read that succeeds, and a write that succeeds outside `outage`.
/// Each pause has its seconds and its number of nodes.
fn history(outage: Range<u64>, pauses: &[(Range<u64>, u16)]) -> Vec<Event> {
    let seq = Seq(0);
    let process = ProcessId(0);
    let phase = |time_ns, phase| Event::Phase(PhaseEvent { seq, time_ns, phase });
    let mut events = vec![phase(0, Phase::Safety)];
    for second in 0..20 {
        let time_ns = second * SECOND;
        for function in ["read", "write"] {
            events.push(Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node: NodeId(1),
                function: function.to_owned(),
                input: Value::Null,
            }));
            let fails = function == "write" && outage.contains(&second);
            events.push(if fails { Event::Info } else { Event::Ok }(Completion::new(
                seq, time_ns, process,
            )));
        }
        for (step, (seconds, nodes)) in (0..).zip(pauses) {
            use NemesisAction::{Effective, Start, Stop};
            let actions = [(seconds.start, Start), (seconds.start, Effective), (seconds.end, Stop)];
            for (_, action) in actions.into_iter().filter(|(at, _)| *at == second) {
                events.push(Event::Nemesis(NemesisEvent {
                    seq,
                    time_ns,
                    step,
                    action,
                    kind: FaultKind::Pause,
                    fault: Fault::Pause { select: Select::All },
                    nodes: (1..=*nodes).map(NodeId).collect(),
                    detail: String::new(),
                }));
            }
        }
    }
    events.push(phase(30 * SECOND, Phase::Heal));
    events
}

fn outcomes(events: &[Event], load: &MachineLoad) -> [Outcome; 2] {
    properties(events, load).map(|property| property.verdict())
}

fn properties(events: &[Event], load: &MachineLoad) -> [Assessed; 2] {
    let check = AvailabilityCheck {
        limit: Duration::from_secs(4),
        members: 3,
        events,
        faults: &tribunal_reports::fault_summaries(events, 30 * SECOND),
        load,
    };
    check.properties(&ClientActivity::from_events(events, &FunctionRoles::default()).outages)
}

#[test]
fn outage_beyond_limit_fails_even_on_slow_links() {
    BuiltInProperty::SlowLinks.assert_expected_outcomes([(3..6, 0..15), (3..9, 0..15), (3..6, 0..3)].map(
        |(outage, slow)| {
            let events = history(outage, &[(slow, 3)]);
            let check = AvailabilityCheck {
                limit: Duration::from_secs(4),
                members: 3,
                events: &events,
                faults: &tribunal_reports::fault_summaries(&events, 30 * SECOND),
                load: &MachineLoad::default(),
            };
            check.slow_links_property(&ClientActivity::from_events(&events, &FunctionRoles::default()).outages)
        },
    ));
}

#[test]
fn outage_limit_applies_only_to_single_minority_fault() {
    use Outcome::{Fail, Pass, Unknown, Vacuous};
    for (outage, pauses, expected) in [
        (3..6, vec![(2..10, 1)], [Pass, Pass]),
        (3..7, vec![(2..10, 1)], [Fail, Pass]),
        // The cluster has its full limit once the majority is back.
        (3..13, vec![(2..10, 2)], [Vacuous, Fail]),
        (3..15, vec![(2..10, 2)], [Fail, Fail]),
        // Both faults are too short to show whether the cluster would have recovered without their end.
        (3..9, vec![(2..5, 1), (6..9, 1)], [Vacuous, Fail]),
        // The time after the clients have stopped does not count.
        (18..20, vec![(2..10, 1)], [Pass, Pass]),
    ] {
        let events = history(outage.clone(), &pauses);
        assert_eq!(
            outcomes(&events, &MachineLoad::default()),
            expected,
            "{outage:?} {pauses:?}"
        );
    }
    let events = history(3..7, &[(2..10, 1)]);
    assert_eq!(outcomes(&events, &busy_machine(Some(0.9)))[0], Unknown);
    assert_eq!(outcomes(&events, &busy_machine(Some(0.1)))[0], Fail);
}

/// Returns the seconds of the missed failovers. The clients use n1, which is faulty, unless `change` moves them.
fn missed_failovers(
    mut events: Vec<Event>,
    clients: FailoverClients<'_>,
    change: impl FnMut(&mut Event),
) -> Vec<(u64, u64)> {
    events.iter_mut().for_each(change);
    let check = AvailabilityCheck {
        limit: Duration::from_secs(4),
        members: 3,
        events: &events,
        faults: &tribunal_reports::fault_summaries(&events, 30 * SECOND),
        load: &MachineLoad::default(),
    };
    let writes = ClientActivity::from_events(&events, &FunctionRoles::default()).outages;
    let missed = check.missed_failovers(&writes, clients);
    let spans = missed.iter().filter_map(FollowerProbeResult::outage);
    spans
        .map(|(_, span)| (span.start / SECOND, span.end / SECOND))
        .collect()
}

const ROUTED: FailoverClients<'static> = FailoverClients {
    serving: &[NodeId(1), NodeId(2), NodeId(3)],
    follow_leader: true,
    have_recovered: true,
};

#[test]
fn outage_counts_while_no_fault_is_active() {
    let seconds = |outage, pauses: &[_]| {
        let events = history(outage, pauses);
        let check = AvailabilityCheck {
            limit: Duration::from_secs(4),
            members: 3,
            events: &events,
            faults: &tribunal_reports::fault_summaries(&events, 30 * SECOND),
            load: &MachineLoad::default(),
        };
        let writes = ClientActivity::from_events(&events, &FunctionRoles::default()).outages;
        let span_ns = check.outage_without_fault(&writes, ROUTED)?;
        Some(span_ns.start / SECOND..span_ns.end / SECOND)
    };
    assert_eq!(seconds(3..15, &[(2..5, 1), (12..14, 3)]), Some(5..12));
    assert_eq!(seconds(3..15, &[(2..9, 1), (12..14, 3)]), None);
    assert_eq!(seconds(3..6, &[]), None);
}

#[test]
fn failover_is_missed_under_one_long_fault_on_a_minority() {
    for (outage, pauses, expected) in [
        (3..11, vec![(2..10, 1)], vec![(2, 10)]),
        // The majority takes over in time, has no time, or is faulty itself.
        (3..6, vec![(2..10, 1)], vec![]),
        (3..11, vec![(2..5, 1), (6..9, 1)], vec![]),
        (3..11, vec![(2..10, 2)], vec![]),
        (3..11, vec![(2..10, 1), (2..10, 1)], vec![]),
        (3..11, vec![], vec![]),
    ] {
        let found = missed_failovers(history(outage.clone(), &pauses), ROUTED, |_| ());
        assert_eq!(found, expected, "{outage:?} {pauses:?}");
    }

    let unrecovered = FailoverClients {
        have_recovered: false,
        ..ROUTED
    };
    let until = |end| missed_failovers(history(3..end, &[(2..10, 1)]), unrecovered, |_| ());
    assert_eq!([11, 20].map(until), [vec![(2, 10)], vec![]]);
}

#[test]
fn failover_is_not_required_under_a_one_way_cut() {
    let under = |direction| {
        missed_failovers(history(3..11, &[(2..10, 1)]), ROUTED, |event| {
            if let Event::Nemesis(event) = event {
                let select = Select::All;
                event.fault = Fault::Isolate { select, direction };
                event.kind = event.fault.kind();
            }
        })
    };
    let directions = [Direction::Both, Direction::Inbound, Direction::Outbound];
    assert_eq!(directions.map(under), [vec![(2, 10)], vec![], vec![]]);
}

#[test]
fn missed_failover_needs_a_late_write_on_each_connected_node() {
    let pinned = FailoverClients {
        follow_leader: false,
        ..ROUTED
    };
    let with_clients_on = |nodes: u64| {
        missed_failovers(history(3..11, &[(2..10, 1)]), pinned, |event| {
            if let Event::Invoke(invocation) = event {
                invocation.node = NodeId(1 + (invocation.time_ns / SECOND % nodes) as u16);
            }
        })
    };
    assert_eq!([1, 2, 3].map(with_clients_on), [vec![], vec![], vec![(2, 10)]]);
}

#[test]
fn longest_outage_says_that_it_omits_partial_partitions() {
    let activity = ClientActivity::from_events(&history(7..10, &[]), &FunctionRoles::default());
    let detail = activity
        .outages
        .longest_outage(&[], true, false)
        .expect("it wrote")
        .detail();
    assert!(detail.ends_with("(not counting the partial partitions)"), "{detail}");
}

#[test]
fn the_longest_outage_is_reported_with_its_fault() {
    let longest = |outage| {
        let events = history(outage, &[(2..4, 2), (6..9, 1)]);
        let faults = tribunal_reports::fault_summaries(&events, 30 * SECOND);
        ClientActivity::from_events(&events, &FunctionRoles::default())
            .outages
            .longest_outage(&faults, false, false)
            .map(|property| property.detail())
    };
    for (outage, expected) in [
        (
            7..10,
            "no write was acknowledged for 4.0 s, beginning at 6.000 s during pause n1",
        ),
        (
            2..10,
            "no write was acknowledged for 9.0 s, beginning at 1.000 s during pause n1 n2",
        ),
        (
            12..13,
            "no write was acknowledged for 2.0 s, beginning at 11.000 s after pause n1",
        ),
        (0..0, "none of 100 ms or more"),
    ] {
        assert_eq!(longest(outage).as_deref(), Some(expected));
    }
    assert_eq!(longest(0..20), None);
}

#[test]
fn walk_without_a_long_fault_does_not_test_the_limit() {
    let mut schedule = Schedule::default();
    tribunal_nemesis::walk::add_to(&mut schedule, Duration::ZERO..Duration::from_secs(20));
    let mut events = history(0..0, &[(2..18, 0)]);
    for event in &mut events {
        if let Event::Nemesis(event) = event {
            event.fault = schedule.steps[0].fault.clone();
            event.kind = event.fault.kind();
        }
    }
    let [served, exercised] = properties(&events, &MachineLoad::default());
    assert_eq!(served.verdict(), Outcome::Vacuous);
    assert!(exercised.detail().contains("add `pause` to --nemesis"), "{exercised:?}");
}

#[test]
fn outage_ends_when_the_clients_stop() {
    let events = history(7..15, &[]);
    let outages = ClientActivity::from_events(&events, &FunctionRoles::default()).outages;
    for (stopped, expected) in [(20, "for 9.0 s"), (8, "for 2.0 s"), (6, "none of"), (3, "none of")] {
        let outages = outages.until(Some(Duration::from_secs(stopped)));
        let detail = outages.longest_outage(&[], false, false).expect("it wrote").detail();
        assert!(detail.contains(expected), "{stopped}: {detail}");
    }
}

#[test]
fn pause_for_an_upgrade_is_no_outage() {
    let events = history(7..10, &[(6..9, 1)]);
    let mut faults = tribunal_reports::fault_summaries(&events, 30 * SECOND);
    faults[0].kind = FaultKind::Upgrade;
    let outages = ClientActivity::from_events(&events, &FunctionRoles::default()).outages;
    let longest = |pauses| {
        outages
            .longest_outage(&faults, false, pauses)
            .expect("it wrote")
            .detail()
    };

    assert!(longest(false).starts_with("no write was acknowledged for 4.0 s"));
    assert!(longest(true).starts_with("none of 100 ms or more (clients paused"));
}

#[test]
fn outage_includes_time_with_pending_operations() {
    let idle = MachineLoad::default();
    let [served, exercised] = properties(&history(0..0, &[(2..10, 1)]), &idle);
    let [untested, too_short] = properties(&history(0..0, &[(2..3, 1)]), &idle);

    // Nothing times out. One write hangs from the third second on, and the next one starts in the ninth.
    let mut events = history(0..0, &[(2..10, 1)]);
    events.retain_mut(|event| match event {
        Event::Invoke(hanging) if hanging.time_ns == 3 * SECOND && hanging.function == "write" => {
            hanging.process = ProcessId(1);
            true
        }
        _ => !(3 * SECOND..9 * SECOND).contains(&event.time_ns()),
    });
    let [hung, _] = properties(&events, &idle);
    assert!(hung.detail().contains("for 7.0 s"), "{hung:?}");
    BuiltInProperty::MaxOutage.assert_expected_outcomes([served, hung, untested]);
    BuiltInProperty::MinorityFault.assert_expected_outcomes([exercised, too_short]);
}
