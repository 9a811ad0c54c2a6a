//! The generators, with responses that are written by hand.

use rand::SeedableRng as _;
use tribunal_maelstrom::{Value as Json, json};

use super::*;
use crate::{ClientIndex, RegisterSettings, Reply};

/// Returns the generators of two clients of one run.
fn clients(kind: Kind) -> [Box<dyn Generator>; 2] {
    let workload = MaelstromWorkload::new(kind, None, 16, 4);
    [0, 1].map(|index| {
        let lane = ClientIndex { index, count: 2 };
        workload.generator(&GeneratorContext::new(
            Protocol::Messages,
            lane,
            RegisterSettings::default(),
        ))
    })
}

/// Returns the first operation with this function.
fn first(client: &mut dyn Generator, function: &str) -> Op {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let found = (0..1_000).map(|_| client.next(rng)).find(|op| op.function == function);
    found.unwrap_or_else(|| panic!("no {function} was generated"))
}

/// Completes an operation with a response that has these fields, and returns its output.
fn respond(client: &mut dyn Generator, op: &Op, fields: Json) -> Result<Value, BadReply> {
    let fields = fields.as_object().expect("an object").clone();
    let body = Body(fields).with("type", format!("{}_ok", op.function));
    let output = client.understand(op, &Response::Message(body))?;
    let reply = Reply {
        output: output.clone(),
        ..Reply::default()
    };
    client.observe(op, &Completion::Ok(reply));
    Ok(output)
}

#[test]
fn null_is_an_empty_list_or_map() {
    for (kind, function, fields, expected) in [
        (Kind::Broadcast, "read", json!({"messages": null}), json!([])),
        (Kind::GSet, "read", json!({"value": null}), json!([])),
        (Kind::Kafka, "poll", json!({"msgs": null}), json!({"messages": {}})),
        (
            Kind::Kafka,
            "poll",
            json!({"msgs": {"0": null}}),
            json!({"messages": {}}),
        ),
        (
            Kind::Kafka,
            "list_committed_offsets",
            json!({"offsets": null}),
            json!({"offsets": {}}),
        ),
    ] {
        let [mut client, _] = clients(kind);
        let op = match function {
            "list_committed_offsets" => first(&mut *client, function),
            _ => client.read(OBJECT),
        };
        let output = respond(&mut *client, &op, fields).expect("null is accepted");
        assert_eq!(json!(output), expected, "{kind} {function}");
        assert!(respond(&mut *client, &op, json!({})).is_err(), "the field is required");
    }
}

#[test]
fn a_poll_never_starts_at_a_negative_offset() {
    let [mut client, _] = clients(Kind::Kafka);
    let list = first(&mut *client, "list_committed_offsets");
    let none: tribunal_maelstrom::Map<_, _> = (0..50).map(|key| (key.to_string(), json!(-1))).collect();
    respond(&mut *client, &list, json!({ "offsets": none })).expect("-1 is accepted");
    let poll = json!(first(&mut *client, "poll").input);
    let offsets = poll["offsets"].as_object().expect("a map");
    assert!(
        !offsets.is_empty() && offsets.values().all(|offset| *offset == 0),
        "{poll}"
    );
}

#[test]
fn final_reads_repeat_until_complete_or_stable() {
    for (results, reads) in [([0, 0, 1, 1, 1], 3), ([0; 5], 4)] {
        let [mut writer, mut reader] = clients(Kind::GSet);
        let add = first(&mut *writer, "add");
        respond(&mut *writer, &add, json!({})).expect("an add needs no fields");
        let is_last = |size: &usize| {
            let read = reader.read(OBJECT);
            let elements = vec![add.input.get("value"); *size];
            respond(&mut *reader, &read, json!({ "value": elements })).expect("a list");
            reader.is_read_out(OBJECT)
        };
        assert_eq!(results.iter().position(is_last), Some(reads - 1), "{results:?}");
    }
}
