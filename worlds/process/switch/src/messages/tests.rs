use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::http2::{DATA, END_HEADERS, HEADERS, PREFACE, encode_frame};
use super::*;
use crate::capture::tests::{CLIENT, MS, SERVER, TestConnection};
use crate::packet::{ACK, RST};

/// Returns the sender, the method and the status of each message, and the time of its request.
fn labels(connection: &TestConnection) -> Vec<String> {
    let describe = |message: Message| {
        let request = message.request_sent_ns.map(|ns| format!("for {}", ns / MS));
        let parts = [Some(message.from.to_string()), message.method, message.status, request];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    };
    connection.capture.messages().into_iter().map(describe).collect()
}

/// Returns the times of sending and arrival of each message.
fn times_ms(connection: &TestConnection) -> Vec<(u64, Option<u64>)> {
    let messages = connection.capture.messages().into_iter();
    Vec::from_iter(messages.map(|one| (one.sent_ns / MS, one.arrived_ns.map(|ns| ns / MS))))
}

/// Returns a header that is added to the compression table.
fn literal(name: &str, value: &str) -> Vec<u8> {
    let with_length = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    [vec![0x40], with_length(name), with_length(value)].concat()
}

#[test]
fn held_reply_belongs_to_the_request_that_the_server_had_received() {
    let mut connection = TestConnection::open();
    connection.pass(CLIENT, "{\"term\":3,\"Kind\":\"vote\"}\n");
    let held = connection.send(SERVER, "{\"ok\":true}\n");
    connection.now_ms = 500;
    connection.send(CLIENT, "{\"Kind\":\"append\"}\n{\"Kind\":\"no name\"}\n");
    connection.now_ms = 900;
    connection.deliver(&held);

    assert_eq!(labels(&connection), ["1 vote", "2 vote for 0", "1 append", "1"]);
    assert_eq!(
        times_ms(&connection),
        [(0, Some(0)), (10, Some(900)), (500, None), (500, None)]
    );
}

#[test]
fn retransmission_is_merged_and_delays_the_data_behind_it() {
    let mut connection = TestConnection::open();
    let lost = connection.send(CLIENT, "first");
    connection.now_ms = 10;
    connection.pass(CLIENT, "second");
    connection.now_ms = 200;
    connection.resend(&lost);
    connection.deliver(&lost);
    connection.pass(SERVER, "reply to either");

    assert_eq!(
        times_ms(&connection),
        [(0, Some(200)), (10, Some(200)), (200, Some(200))]
    );
}

#[test]
fn replies_are_paired_only_where_the_server_sends_one_for_each_request() {
    assert_eq!(find_requests(&[1, 4, 4, 4, 5]), [0, 1, 2, 3, 4].map(Some));
    assert_eq!(find_requests(&[0, 1, 1, 2]), [None, Some(0), None, Some(1)]);
    assert_eq!(find_requests(&[3, 6, 7]), [None, None, Some(6)]);
}

#[test]
fn reply_on_a_closed_connection_is_refused() {
    let mut connection = TestConnection::open();
    connection.pass(SERVER, "read");
    connection.pass(CLIENT, "request");
    connection.pass(SERVER, "unread");
    connection.send_with(CLIENT, RST, b"");

    let messages = connection.capture.messages();
    assert_eq!(
        Vec::from_iter(messages.iter().map(|one| one.is_refused)),
        [false, false, true]
    );
}

#[test]
fn http_has_method_and_status_but_no_query_or_body() {
    let mut connection = TestConnection::open();
    connection.pass(CLIENT, "POST /append?token=abc HTTP/1.1\r\nContent-Length: 12\r\n\r\n");
    connection.pass(CLIENT, "{\"type\":\"x\"}");
    connection.pass(SERVER, "HTTP/1.1 409 Conflict\r\ncontent-length: 0\r\n\r\n");
    connection.pass(CLIENT, "GET /stream HTTP/1.1\r\n\r\n");
    connection.pass(SERVER, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    connection.pass(SERVER, "c\r\n{\"type\":\"x\"}\r\n");

    assert_eq!(
        labels(&connection),
        [
            "1 POST /append",
            "2 POST /append 409 for 0",
            "1 GET /stream",
            "2 GET /stream 200 for 30",
            "2 GET /stream"
        ]
    );
}

/// Two calls, of which the second refers to the compression table, and is answered first.
fn grpc_calls() -> [(usize, Vec<u8>); 5] {
    let headers = |channel, parts: &[&[u8]]| encode_frame(HEADERS, END_HEADERS, channel, &parts.concat());
    let data = |channel| encode_frame(DATA, 0, channel, b"\0\0\0\0\0");
    let path = literal(":path", "/raft.Raft/Vote");
    let grpc = literal("content-type", "application/grpc");
    let trailers = |code| literal("grpc-status", code);
    [
        (CLIENT, PREFACE.to_vec()),
        (CLIENT, [headers(1, &[&[0x83, 0x86], &path, &grpc]), data(1)].concat()),
        (CLIENT, [headers(3, &[&[0x83, 0x86, 0xbf, 0xbe]]), data(3)].concat()),
        (
            SERVER,
            [headers(3, &[&[0x88], &grpc]), data(3), headers(3, &[&trailers("0")])].concat(),
        ),
        (SERVER, headers(1, &[&[0x88, 0xbf], &trailers("14")])),
    ]
}

#[test]
fn grpc_has_method_and_status_and_is_paired_by_stream() {
    let mut connection = TestConnection::open();
    for (end, bytes) in grpc_calls() {
        connection.pass(end, bytes);
    }
    assert_eq!(
        labels(&connection),
        [
            "1 raft.Raft/Vote",
            "1 raft.Raft/Vote",
            "2 raft.Raft/Vote OK for 20",
            "2 raft.Raft/Vote UNAVAILABLE for 10"
        ]
    );
}

#[test]
fn connection_is_decoded_after_its_opening_was_dropped() {
    let mut connection = TestConnection::open();
    connection.shrink_capture();
    for _ in 0..500 {
        connection.pass(CLIENT, [0; 1_400]);
        connection.pass(SERVER, "ok");
    }

    let messages = connection.capture.messages();
    assert!(connection.capture.dropped_until_ns().is_some());
    assert!(messages.iter().all(|one| one.arrived_ns == Some(one.sent_ns)));
    assert_eq!(messages.last().and_then(|one| one.request_sent_ns), Some(9_980 * MS));
}

#[test]
fn held_datagram_is_one_message() {
    let mut connection = TestConnection::open();
    let mut datagram = connection.send_with(CLIENT, ACK, b"");
    datagram[9] = 17;
    let link = ([10, 77, 0, 1].into(), [10, 77, 0, 2].into());
    let packet = crate::packet::Packet {
        framing: crate::packet::Framing::Ip,
        bytes: &datagram,
    };
    let at = |ms| move || std::time::Duration::from_millis(ms);

    connection.capture.add_sent(link, packet, at(5));
    connection.capture.add_delivered(link, packet, at(50));
    connection.capture.add_delivered(link, packet, at(60));
    assert_eq!(times_ms(&connection), [(5, Some(50))]);
}

/// Whatever the network does to lines of JSON, each is one message, which arrives with the last segment that it needs.
#[test]
fn reordered_and_repeated_segments_yield_each_message_once() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..200 {
        let names = Vec::from_iter((0..rng.random_range(1..8)).map(|number| format!("m{number}")));
        let mut connection = TestConnection::open();
        let send = |name| connection.send(CLIENT, format!("{{\"type\":\"{name}\"}}\n"));
        let packets = Vec::from_iter(names.iter().map(send));

        let mut delivered_ns = vec![None::<u64>; packets.len()];
        for _ in 0..10 {
            let index = rng.random_range(0..packets.len());
            connection.now_ms += 10;
            connection.resend(&packets[index]);
            if rng.random() {
                connection.deliver(&packets[index]);
                delivered_ns[index].get_or_insert(connection.now_ms * MS);
            }
        }

        let messages = connection.capture.messages();
        assert_eq!(
            Vec::from_iter(messages.iter().flat_map(|one| one.method.clone())),
            names
        );
        for (index, message) in messages.iter().enumerate() {
            let needed: Option<Vec<u64>> = delivered_ns[..=index].iter().copied().collect();
            assert_eq!(message.arrived_ns, needed.and_then(|times| times.into_iter().max()));
        }
    }
}

#[test]
fn damaged_streams_cause_no_panic_and_no_impossible_times() {
    let plain = [
        (CLIENT, &b"PUT /a HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc"[..]),
        (
            SERVER,
            b"HTTP/1.1 200 OK\r\nContent-Length: 18446744073709551615\r\n\r\n",
        ),
        (CLIENT, b"\0\0\0\x0c{\"op\":\"get\"}"),
    ];
    let plain = Vec::from(plain.map(|(end, bytes)| (end, bytes.to_vec())));

    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for writes in [plain, grpc_calls().into()].iter().cycle().take(600) {
        let mut connection = TestConnection::open();
        for (end, bytes) in writes {
            let mut bytes = bytes.clone();
            if rng.random_range(0..3) == 0 {
                let at = rng.random_range(0..bytes.len());
                bytes[at] = rng.random();
                bytes.truncate(rng.random_range(1..4 * bytes.len()));
            }
            bytes
                .chunks(rng.random_range(1..100))
                .for_each(|part| connection.pass(*end, part));
        }

        for message in connection.capture.messages() {
            assert!(
                message.bytes > 0 && message.arrived_ns >= Some(message.sent_ns),
                "{message:?}"
            );
            assert!(message.request_sent_ns <= Some(message.sent_ns), "{message:?}");
        }
    }
}
