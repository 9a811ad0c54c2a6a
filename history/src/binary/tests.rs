//! Histories are read as they were written, and damage is reported.

use std::io::Cursor;
use std::path::Path;

use super::*;
use crate::event::{Cause, CauseCode, Completion, Event, Invocation, Phase, PhaseEvent};
use crate::fields::Fields;
use crate::id::{MemberId, NodeId, ProcessId, Revision, Seq, Term};
use crate::value::Value;
use crate::view::{CompletionView, EventView, InvocationView, ValueView};

fn sample_events() -> Vec<Event> {
    let completion = |seq: u64, process: u32| Completion {
        seq: Seq(seq),
        time_ns: seq ^ 1_000,
        process: ProcessId(process),
        output: Value::Null,
        revision: None,
        term: None,
        member: None,
        cause: None,
    };
    let nested = Value::List(vec![
        Value::Int(i64::MIN),
        Value::Bool(true),
        Value::map([("a", Value::List(vec![Value::Null])), ("b", "é\n\"".into())]),
        Value::set([Value::Literal(":a".to_owned()), Value::Int(2), Value::Int(1)]),
    ]);
    vec![
        Event::Phase(PhaseEvent {
            seq: Seq(0),
            time_ns: 5,
            phase: Phase::Safety,
        }),
        invoke(1, 7, Value::map([("key", "k1".into()), ("value", Value::Int(300))])),
        invoke(2, 8, Value::map([("key", "k1".into())])),
        Event::Ok(Completion {
            revision: Some(Revision(9)),
            term: Some(Term(u64::MAX)),
            member: Some(MemberId(0x8e9e_05c5_2164_694d)),
            ..completion(3, 7)
        }),
        Event::Ok(Completion {
            output: nested,
            revision: Some(Revision(-1)),
            member: Some(MemberId(0x8e9e_05c5_2164_694d)),
            ..completion(4, 8)
        }),
        invoke(5, 7, Value::Null),
        Event::Info(Completion {
            time_ns: 1,
            cause: Some(Cause {
                code: CauseCode::Unknown,
                text: "x".repeat(300),
            }),
            ..completion(6, 7)
        }),
        invoke(7, 8, Value::map([("key", "k1".into()), ("value", Value::Int(301))])),
        Event::Fail(completion(u64::MAX, 8)),
    ]
}

fn invoke(seq: u64, process: u32, input: Value) -> Event {
    Event::Invoke(Invocation {
        seq: Seq(seq),
        time_ns: seq,
        process: ProcessId(process),
        node: NodeId(2),
        function: "write".to_owned(),
        input,
    })
}

fn encode(events: &[Event], compression: Compression) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), compression).expect("a vector takes everything");
    for event in events {
        writer.write(event).expect("a vector takes everything");
    }
    writer.finish().expect("a vector takes everything")
}

fn read(bytes: &[u8]) -> Result<(Vec<Event>, bool), String> {
    let mut reader = Reader::new(Path::new("x.bin"), Cursor::new(bytes.to_vec())).map_err(|error| error.to_string())?;
    let events = reader
        .by_ref()
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    Ok((events, reader.truncated()))
}

/// Formats everything that is visible of an event.
fn describe_view(view: EventView<'_>) -> String {
    let describe = |mut view: EventView<'_>, value: Value| {
        if let EventView::Invoke(InvocationView { input: value, .. })
        | EventView::End(CompletionView { output: value, .. }) = &mut view
        {
            *value = ValueView::Null;
        }
        format!("{view:?} {value}")
    };
    match view {
        EventView::Invoke(invocation) => describe(view, invocation.input.to_value()),
        EventView::End(completion) => describe(view, completion.output.to_value()),
        EventView::Other(_) => describe(view, Value::Null),
    }
}

#[test]
fn events_round_trip() {
    for compression in [Compression::None, Compression::Deflate] {
        let bytes = encode(&sample_events(), compression);
        assert_eq!(read(&bytes), Ok((sample_events(), false)));
        // Views as well.
        let mut reader = Reader::new(Path::new("x.bin"), Cursor::new(bytes)).expect("a head");
        for event in sample_events() {
            let view = reader.next_view().expect("reads").expect("another one");
            assert_eq!(describe_view(view), describe_view(EventView::from(&event)));
        }
        assert!(reader.next_view().expect("reads").is_none());
    }
}

/// Values of many shapes reuse the same memory, and each is read as it was written.
#[test]
fn map_views_match_written_maps() {
    let names = ["a", "b", "c", "key", "value", "x"];
    let text = "long".repeat(100);
    let values = |seed: u64| match seed % 5 {
        0 => Value::Null,
        1 => Value::Int(seed as i64),
        2 => Value::Text(text[..(seed % 397) as usize].to_owned()),
        3 => Value::List(vec![Value::Map([("inner", Value::Int(1))].into_iter().collect())]),
        _ => Value::Bool(true),
    };
    let form = |seed: u64| match seed % 7 {
        0 => Value::Int(4),
        1 => Value::Map(Fields::new()),
        _ => {
            let chosen = names.iter().zip(0..).filter(|(_, bit)| seed >> bit & 1 == 1);
            Value::Map(chosen.map(|(name, bit)| (*name, values(seed / 3 + bit))).collect())
        }
    };
    let mut before = 0u64;
    let mut seed = || {
        before = before.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        before >> 33
    };
    let events: Vec<Event> = (0..2_000).map(|index| invoke(index, 1, form(seed()))).collect();
    let written = encode(&events, Compression::None);
    let mut reader = Reader::new(Path::new("h"), Cursor::new(written)).expect("a head");
    for event in events {
        let read = reader.next_view().expect("reads").expect("another one");
        assert_eq!(describe_view(read), describe_view(EventView::from(&event)));
        let (EventView::Invoke(read), Event::Invoke(invocation)) = (read, &event) else {
            panic!("invocations were written");
        };
        let expected = names.map(|name| invocation.input.get(name).cloned());
        let values = names.map(|name| read.input.get(name).map(ValueView::to_value));
        assert_eq!(values, expected, "{event:?}");
    }
}

#[test]
fn blocks_decode_independently() {
    let many: Vec<Event> = (0..20_000)
        .map(|n| invoke(n, 1, Value::map([("key", format!("k{}", n % 300).into())])))
        .collect();
    for compression in [Compression::None, Compression::Deflate] {
        let bytes = encode(&many, compression);
        assert!(bytes.len() < 20 * many.len(), "{} bytes", bytes.len());
        assert_eq!(read(&bytes), Ok((many.clone(), false)));
    }
}

#[test]
fn torn_tail_is_reported_after_intact_events() {
    let mut writer = Writer::new(Vec::new(), Compression::None).expect("a vector takes everything");
    let mut whole = Vec::new();
    for event in sample_events() {
        writer.write(&event).expect("a vector takes everything");
        writer.flush().expect("a vector takes everything");
        whole.push(writer.out.len());
    }
    let bytes = writer.finish().expect("a vector takes everything");
    for cut in HEAD_BYTES..bytes.len() {
        let readable = whole.iter().filter(|end| **end <= cut).count();
        assert_eq!(
            read(&bytes[..cut]),
            Ok((sample_events()[..readable].to_vec(), true)),
            "cut at {cut}"
        );
    }
}

#[test]
fn detects_every_bit_flip() {
    for compression in [Compression::None, Compression::Deflate] {
        let bytes = encode(&sample_events(), compression);
        for index in 0..bytes.len() {
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[index] ^= 1 << bit;
                let error = read(&changed).expect_err("is corrupt");
                assert!(error.starts_with("x.bin: ") && error.contains("byte"), "{error}");
            }
        }
    }
}

#[test]
fn rejects_wrong_magic_and_version() {
    let error = read(b"hello").expect_err("no history");
    assert_eq!(error, "x.bin: byte 0: not a Tribunal binary history");
    let mut head = MAGIC.to_vec();
    head.extend_from_slice(&[9, 0, 1, 0]);
    head.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
    let error = read(&head).expect_err("an unknown version");
    assert!(error.contains("binary history version 9"), "{error}");
    let mut more = encode(&sample_events(), Compression::None);
    more.push(0);
    let error = read(&more).expect_err("something behind the end");
    assert!(error.contains("unexpected data after the end"), "{error}");
}

/// A file with one block of this content and valid checksums.
fn file_with_block(content: &[u8]) -> Vec<u8> {
    let mut bytes = encode(&[], Compression::None);
    bytes.truncate(HEAD_BYTES);
    let mut head = vec![block::PLAIN];
    for number in [content.len() as u32, content.len() as u32, crc32c::crc32c(content)] {
        head.extend_from_slice(&number.to_le_bytes());
    }
    head.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
    bytes.extend(head);
    bytes.extend_from_slice(content);
    bytes
}

/// The beginning of an invocation, up to its input.
const INVOCATION: [u8; 8] = [kind::INVOKE, 0, 0, 0, 0, 0, 1, b'f'];

fn error_for_malformed_input(input: &[u8]) -> String {
    let content = [&INVOCATION, input].concat();
    read(&file_with_block(&content)).expect_err("a hostile block")
}

#[test]
fn rejects_malformed_blocks_within_limits() {
    let well = [&INVOCATION[..], &[tag::NULL]].concat();
    assert_eq!(read(&file_with_block(&well)).map(|(events, _)| events.len()), Ok(1));

    let deep = [tag::LIST, 1].repeat(1_000_000);
    assert!(error_for_malformed_input(&deep).contains("nesting limit"));
    let deep = [tag::MAP, 1, 0, 1, b'a'].repeat(1_000_000);
    assert!(error_for_malformed_input(&deep).contains("nesting limit"));
    let mut many = vec![tag::LIST, 0xff, 0xff, 0xff, 0xff, 0x0f];
    assert!(error_for_malformed_input(&many).contains("exceeds the remaining data"));
    many = vec![tag::LIST, 0x80, 0x80, 0x80, 0x01];
    many.resize(3_000_000, tag::NULL);
    assert!(error_for_malformed_input(&many).contains("too many values"));
    // One string of 255 bytes, and many references to it.
    let mut long = vec![tag::LIST, 0x80, 0x80, 0x08, tag::TEXT, 0, 0xff, 0x01];
    long.resize(long.len() + 255, b'x');
    for _ in 1..1 << 17 {
        long.extend_from_slice(&[tag::TEXT, 2]);
    }
    assert!(error_for_malformed_input(&long).contains("exceed the size limit"));
    assert!(error_for_malformed_input(&[tag::TEXT, 7]).contains("a string that the block has not defined"));
    assert!(error_for_malformed_input(&[tag::TEXT, 0, 1, 0xff]).contains("UTF-8"));
    assert!(
        error_for_malformed_input(&[tag::MAP, 2, 0, 1, b'b', 0, 0, 1, b'a', 0]).contains("sorted, unique map keys")
    );
    assert!(error_for_malformed_input(&[9]).contains("the start of a value"));

    let json = br#"{"type":"phase","seq":0,"time_ns":0,"phase":"nosuch"}"#;
    let content = [&[kind::OTHER, json.len() as u8], &json[..]].concat();
    let error = read(&file_with_block(&content)).expect_err("no event");
    assert!(
        error.contains("not an event") && error.contains("block at byte 16"),
        "{error}"
    );
}

#[test]
fn writer_rejects_events_beyond_reader_limits() {
    let mut deep = Value::Null;
    for _ in 0..=DEPTH_MAX {
        deep = Value::List(vec![deep]);
    }
    let mut writer = Writer::new(Vec::new(), Compression::None).expect("a vector takes everything");
    let good = invoke(0, 1, Value::map([("key", "k".into())]));
    let refused = [
        deep,
        Value::Text("x".repeat(BLOCK_BYTES_MAX + 1)),
        Value::List(vec![Value::Null; EVENT_VALUES_MAX]),
    ];
    for input in refused {
        writer.write(&good).expect("a vector takes everything");
        assert!(writer.write(&invoke(1, 1, input)).is_err());
    }
    writer.write(&good).expect("a vector takes everything");
    let bytes = writer.finish().expect("a vector takes everything");
    assert_eq!(read(&bytes), Ok((vec![good; 4], false)));
}
