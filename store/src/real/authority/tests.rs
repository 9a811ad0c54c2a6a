//! Sends requests in every HPACK encoding to a real HTTP/2 server.

use std::time::Duration;

use futures_util::FutureExt as _;
use proptest::prelude::*;
use tokio::io::AsyncReadExt;

use super::hpack::encode_huffman;
use super::*;

/// Authorities, and whether they are valid.
const AUTHORITIES: [(&str, bool); 9] = [
    ("localhost:2379", true),
    ("[::1]:2379", true),
    ("#initially=[a:1;b:2]", false),
    ("http://a:1", false),
    ("10.0.0.1:2379,10.0.0.2:2379", false),
    ("10.0.0.1:2379%2C10.0.0.2:2379", false),
    // These two are longer in Huffman code than without it.
    ("{}", false),
    ("a\\b", false),
    ("", false),
];

/// The ways to encode a request.
#[derive(Clone, Debug)]
struct Encoding {
    /// An index into [`AUTHORITIES`].
    authority: usize,
    /// The first byte of the field: with indexing, without, or never indexed.
    representation: u8,
    name: Name,
    is_huffman: bool,
    padding: Option<u8>,
    has_priority: bool,
    /// The length of the first frame's part of the block.
    first_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
enum Name {
    Static,
    /// The newest authority in the dynamic table, if there is one.
    Dynamic,
    Literal,
    Huffman,
}

prop_compose! {
    fn encoding()(
        authority in 0..AUTHORITIES.len(),
        representation in prop::sample::select(&[0x40, 0, 0x10][..]),
        name in prop::sample::select(&[Name::Static, Name::Dynamic, Name::Literal, Name::Huffman][..]),
        is_huffman: bool,
        padding: Option<u8>,
        has_priority: bool,
        first_bytes in 0..80_usize,
    ) -> Encoding {
        Encoding { authority, representation, name, is_huffman, padding, has_priority, first_bytes }
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn string(text: &str, is_huffman: bool) -> Vec<u8> {
    let bytes = if is_huffman {
        encode_huffman(text.as_bytes())
    } else {
        text.into()
    };
    [&[(u8::from(is_huffman) << 7) | bytes.len() as u8][..], &bytes].concat()
}

/// Encodes a connection with these requests. Each has a body that looks like an invalid request.
fn connection(requests: &[Encoding]) -> Vec<u8> {
    let mut sent = [PREFACE, &frame(4, 0, 0, &[])].concat();
    let mut authority_age: Option<u8> = None;
    for (stream, request) in (1..).step_by(2).zip(requests) {
        let first = request.representation;
        let is_indexed = first == 0x40;
        let name = match (request.name, authority_age) {
            (Name::Dynamic, Some(0)) if is_indexed => vec![first | 62],
            (Name::Dynamic, Some(age)) if is_indexed => vec![first | 63, age - 1],
            (Name::Dynamic, Some(age)) => vec![first | 15, 47 + age],
            (Name::Static | Name::Dynamic, _) => vec![first | 1],
            (name, _) => [vec![first], string(":authority", matches!(name, Name::Huffman))].concat(),
        };
        let value = string(AUTHORITIES[request.authority].0, request.is_huffman);
        // A method, a scheme and a path come first. Another field with the same value enters the table afterward.
        let block = [&[0x83, 0x86, 0x84][..], &name, &value, b"\x40\x01n", &value].concat();
        authority_age = if is_indexed {
            Some(1)
        } else {
            authority_age.map(|age| age + 1)
        };

        let (head, tail) = block.split_at(request.first_bytes.min(block.len()));
        let mut flags = if tail.is_empty() { END_HEADERS_FLAG } else { 0 };
        let mut payload = head.to_vec();
        if request.has_priority {
            flags |= PRIORITY_FLAG;
            payload.splice(0..0, [0; PRIORITY_BYTES]);
        }
        if let Some(padding) = request.padding {
            flags |= PADDED_FLAG;
            payload = [vec![padding], payload, vec![0; padding.into()]].concat();
        }
        sent.extend(frame(HEADERS_FRAME, flags, stream, &payload));
        if !tail.is_empty() {
            sent.extend(frame(CONTINUATION_FRAME, END_HEADERS_FLAG, stream, tail));
        }
        sent.extend(frame(0, 1, stream, &body()));
    }
    sent
}

fn body() -> Vec<u8> {
    frame(HEADERS_FRAME, END_HEADERS_FLAG, 1, b"\x41\x01#")
}

/// Returns what the server reads if `input` arrives in chunks of this size.
fn received(input: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let mut client = tokio_test::io::Builder::new();
    for chunk in input.chunks(chunk_bytes) {
        client.read(chunk);
    }
    let mut output = Vec::new();
    let read = AuthorityRepair::new(client.build())
        .read_to_end(&mut output)
        .now_or_never();
    read.expect("nothing waits").expect("reads");
    output
}

/// Returns the authority, the other field and the body of each request that `h2` accepts.
fn accepted(input: &[u8]) -> Vec<(String, Vec<u8>, Vec<u8>)> {
    let serve = async {
        // The connection stays open, since its end would reset the streams.
        let (_client, open) = tokio::io::duplex(1);
        let stream = tokio::io::join(AsyncReadExt::chain(input, open), tokio::io::sink());
        let mut server = h2::server::handshake(stream).await.expect("a preface");
        let mut requests = Vec::new();
        while let Ok(Some(request)) = tokio::time::timeout(Duration::from_secs(1), server.accept()).await {
            requests.push(request.expect("a valid connection"));
        }

        let mut accepted = Vec::new();
        for (mut request, _) in requests {
            let authority = request.uri().authority().expect("an authority").to_string();
            let other = request.headers()["n"].as_bytes().to_vec();
            let body = request.body_mut().data().await.expect("a body").expect("no error");
            accepted.push((authority, other, body.into()));
        }
        accepted
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(serve)
}

proptest! {
    #[test]
    fn only_invalid_authorities_are_replaced_in_every_encoding(
        requests in prop::collection::vec(encoding(), 1..6),
        chunk_bytes in 1..400_usize,
    ) {
        let sent = connection(&requests);
        let repaired = received(&sent, chunk_bytes);

        let authorities = requests.iter().map(|request| AUTHORITIES[request.authority]);
        let expected = authorities.clone().map(|(authority, is_valid)| {
            (if is_valid { authority } else { "x" }.to_owned(), authority.into(), body())
        });
        prop_assert_eq!(accepted(&repaired), expected.collect::<Vec<_>>());
        prop_assert_eq!(repaired == sent, authorities.into_iter().all(|(_, is_valid)| is_valid));
    }

    #[test]
    fn other_protocols_pass_unchanged(input: Vec<u8>, prefix in 0..PREFACE.len() - 4, chunk_bytes in 1..40_usize) {
        let input = [&PREFACE[..prefix], &input].concat();
        prop_assert_eq!(received(&input, chunk_bytes), input);
    }

    #[test]
    fn malformed_frame_handling_is_independent_of_chunk_size(payload: Vec<u8>, flags: u8, rest: Vec<u8>, chunk_bytes in 1..40_usize) {
        let input = [PREFACE, &frame(HEADERS_FRAME, flags, 1, &payload), &rest].concat();
        prop_assert_eq!(received(&input, chunk_bytes), received(&input, input.len()));
    }
}
