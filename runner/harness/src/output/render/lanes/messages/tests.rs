use tribunal_history::report::LeaderSpan;
use tribunal_history::{AnomalyClass, Event, Finding, Incarnation, NodeEvent, NodeState, ProcessId, Seq, Value};
use tribunal_world_process::network::Message;

use super::super::course::Records;
use super::*;

const MS: u64 = 1_000_000;

/// Returns a request from n1 to `peer` and its reply, which follows after a millisecond, and then takes `delay_ms`.
fn exchange(peer: u16, sent_ms: u64, delay_ms: u64) -> [Message; 2] {
    let request = Message {
        from: 1,
        to: peer,
        connection: Some(peer.into()),
        sent_ns: sent_ms * MS,
        arrived_ns: Some(sent_ms * MS),
        bytes: 90,
        method: Some("append".to_owned()),
        ..Message::default()
    };
    let reply = Message {
        from: peer,
        to: 1,
        is_from_server: true,
        sent_ns: (sent_ms + 1) * MS,
        arrived_ns: Some((sent_ms + 1 + delay_ms) * MS),
        delay_ns: delay_ms * MS,
        bytes: 20,
        request_sent_ns: Some(request.sent_ns),
        ..request.clone()
    };
    [request, reply]
}

fn lost_request(peer: u16, sent_ms: u64) -> Message {
    let [request, _] = exchange(peer, sent_ms, 0);
    Message {
        arrived_ns: None,
        ..request
    }
}

/// Returns the story and the steps for a write that n1 serves from 2 s until 2.1 s.
fn explain(
    messages: Vec<Message>,
    (events, leaders): (&[Event], &[LeaderSpan]),
    dropped_until_ns: Option<u64>,
) -> (Vec<String>, Vec<String>) {
    let records = Records {
        events,
        faults: &[],
        leaders,
        samples: &[],
        power_losses: &[],
    };
    let course = ClusterCourse::new(records, 3);
    let write = DrawnOperation {
        process: ProcessId(0),
        node: NodeId(1),
        function: "write".to_owned(),
        input: Value::default(),
        output: Value::default(),
        label: "write k = 1".to_owned(),
        ending: Ending::Ok,
        cause: None,
        invoked: Seq(0),
        invoked_ns: 2_000 * MS,
        completed: Some(Seq(1)),
        completed_ns: Some(2_100 * MS),
        revision: None,
        term: None,
    };
    let subject = Subject {
        finding: &Finding {
            time_ns: 3_000 * MS,
            ..Finding::new("linearizable", AnomalyClass::LostWrite, "It was lost.")
        },
        culprit: None,
        origin: Some(&write),
        last_sighting: None,
        divergence: None,
        anchors: Vec::new(),
    };
    let selected = FindingMessages {
        course: &course,
        subject: &subject,
        transfers: &transfer::from_messages(messages, &course),
        dropped_until_ns,
        cells_left: &Cell::new(PAGE_CELLS_MAX),
    };

    let mut lanes = NodeLanes::default();
    selected.add_to(&mut lanes);
    let steps = lanes.steps.iter();
    (
        selected.sentences().into_iter().map(|(_, text)| text).collect(),
        steps
            .map(|step| format!("{} {}", step.time_ns / MS, step.text))
            .collect(),
    )
}

#[test]
fn held_reply_before_an_acknowledgment_is_told_and_drawn() {
    let mut messages = Vec::from(exchange(2, 1_000, 1_097));
    messages.extend([lost_request(2, 2_001), lost_request(2, 2_051)]);

    let (story, steps) = explain(messages, (&[], &[]), None);
    assert_eq!(
        story,
        [
            "During write k = 1, n2 replied only to requests that n1 had sent earlier, and n1 received nothing from n3.",
            "n2 sent 1 reply to “append” (20 bytes) at 1.001 s. It was held up, and reached n1 at 2.098 s, 2 ms before n1 \
             responded. n1 had asked at 1.000 s, before the operation began, and had since sent 2 requests “append” to n2, 2 on the \
             same connection."
        ]
    );
    assert_eq!(
        steps,
        [
            "1001 n2 sent to n1, held up until 2.098 s: 1 reply to “append” (20 bytes)",
            "2001 n1 sent to n2, never received: 2 messages “append” (90 bytes), the last sent at 2.051 s",
            "2098 n1 received from n2, 1.1 s late: 1 reply to “append” (20 bytes); n1 had asked at 1.000 s, before the operation began"
        ]
    );
}

#[test]
fn heartbeats_are_one_arrow_during_an_operation_and_none_outside() {
    let messages = (0..300).flat_map(|beat| exchange(2, 5 + beat * 10, 0));
    let (_, steps) = explain(messages.collect(), (&[], &[]), None);
    assert_eq!(
        steps,
        ["2006 n1 asked n2, which replied: 10 requests “append”, the last sent at 2.096 s"]
    );
}

#[test]
fn message_for_a_paused_node_is_late() {
    let events = [
        (0, NodeState::Started),
        (500, NodeState::Paused),
        (2_050, NodeState::Resumed),
    ]
    .map(|(ms, state)| {
        Event::Node(NodeEvent {
            seq: Seq(0),
            time_ns: ms * MS,
            node: NodeId(1),
            incarnation: Incarnation(0),
            state,
            detail: String::new(),
        })
    });
    let (story, _) = explain(exchange(2, 499, 0).into(), (&events, &[]), None);
    assert!(story[1].contains("waited until n1 resumed at 2.050 s"), "{story:?}");
}

#[test]
fn forwarded_operation_begins_for_the_leader_when_it_can_have_arrived() {
    let [forward, _] = exchange(2, 2_050, 0);
    let from_leader = exchange(3, 2_049, 0).map(|message| Message {
        from: message.from.max(2),
        to: message.to.max(2),
        ..message
    });
    let leader = LeaderSpan {
        node: NodeId(2),
        term: 1,
        start_ns: 0,
        end_ns: 3_000 * MS,
    };

    let (story, _) = explain([&[forward][..], &from_leader].concat(), (&[], &[leader]), None);
    assert_eq!(
        story,
        [
            "If it was forwarded, write k = 1 reached n2 at 2.050 s or later. From then until the response, n3 replied only \
          to requests that n2 had sent earlier, and n2 received new messages from n1."
        ]
    );
}

#[test]
fn dropped_messages_are_not_taken_for_silence() {
    let (story, _) = explain(exchange(2, 2_600, 0).into(), (&[], &[]), Some(2_500 * MS));
    assert_eq!(
        story,
        ["The messages until 2.500 s are no longer recorded, since the run sent too many after them."]
    );
}
