//! Files as people and programs save them: the same history, or a message that names the cause.

use std::io::{Cursor, Write as _};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tribunal_history::Event;
use tribunal_history::import::Stream;

/// One history in each format, each with a character outside ASCII.
const SAMPLES: [(&str, &str); 6] = [
    (
        "own",
        r#"{"format":"tribunal-history","version":2}
{"type":"invoke","seq":0,"time_ns":1,"process":0,"node":"n1","function":"write","input":{"key":"k","value":"ä"}}
{"type":"ok","seq":1,"time_ns":2,"process":0}"#,
    ),
    (
        "edn",
        "{:process 0, :type :invoke, :f :write, :value \"ä\"}\n{:process 0, :type :ok, :f :write, :value \"ä\"}",
    ),
    (
        "json lines",
        "{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"ä\"}\n{\"process\":0,\"type\":\"ok\",\"f\":\"write\",\"value\":\"ä\"}",
    ),
    (
        "json array",
        "[{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"ä\"},\n{\"process\":0,\"type\":\"ok\",\"f\":\"write\",\"value\":\"ä\"}]",
    ),
    (
        "log",
        "INFO  jepsen.util - 0\t:invoke\t:write\t\"ä\"\nINFO  jepsen.util - 0\t:ok\t:write\t\"ä\"",
    ),
    (
        "etcd",
        "{\n\"ClientId\":1,\"Input\":{\"Type\":\"range\",\"Range\":{\"Start\":\"ä\"}},\"Call\":1,\n\"Output\":{\"Range\":{\"KVs\":[],\"Count\":0},\"Revision\":1},\"Return\":2\n}",
    ),
];

fn read(bytes: Vec<u8>) -> Result<Vec<Event>, String> {
    let mut stream = Stream::new(Path::new("x"), Cursor::new(bytes)).map_err(|error| error.to_string())?;
    let events = stream.read_all().map_err(|error| error.to_string())?;
    assert!(!stream.truncated(), "nothing is missing");
    Ok(events)
}

fn encode_utf16(text: &str, mark: &[u8], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    mark.iter()
        .copied()
        .chain(text.encode_utf16().flat_map(bytes))
        .collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).expect("a vector takes everything");
    encoder.finish().expect("a vector takes everything")
}

#[test]
fn all_encodings_import_same_history() {
    for (name, text) in SAMPLES {
        let plain = read(text.as_bytes().to_vec()).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(plain.len(), 2, "{name}");
        let windows = text.replace('\n', "\r\n");
        for (encoding, bytes) in [
            ("a last newline", format!("{text}\n").into_bytes()),
            ("empty lines at the end", format!("{text}\n\n\n").into_bytes()),
            ("line ends of Windows", windows.clone().into_bytes()),
            ("and a last one", format!("{windows}\r\n").into_bytes()),
            ("carriage returns alone", text.replace('\n', "\r").into_bytes()),
            ("a byte order mark", format!("\u{feff}{text}").into_bytes()),
            ("UTF-16", encode_utf16(&windows, b"\xff\xfe", u16::to_le_bytes)),
            (
                "UTF-16, the other way",
                encode_utf16(text, b"\xfe\xff", u16::to_be_bytes),
            ),
            ("gzip", gzip(text.as_bytes())),
            (
                "gzip of UTF-16",
                gzip(&encode_utf16(text, b"\xff\xfe", u16::to_le_bytes)),
            ),
        ] {
            assert_eq!(read(bytes).as_ref(), Ok(&plain), "{name} with {encoding}");
        }
    }
}

#[test]
fn legacy_code_page_error_has_line_number() {
    for (name, text) in SAMPLES {
        let latin: Vec<u8> = text.chars().map(|char| char as u8).collect();
        let error = read(latin).expect_err("nobody knows which letter that is");
        assert!(error.starts_with("x:"), "{name}: {error}");
        assert!(error.contains("invalid UTF-8 (0xe4)"), "{name}: {error}");
        assert!(error.contains("iconv"), "{name}: {error}");
    }
}

#[test]
fn detects_truncated_files() {
    for (name, text) in SAMPLES {
        let cut = &text.as_bytes()[..text.len() - 6];
        let packed = gzip(text.as_bytes());
        let is_reported = |bytes: Vec<u8>| match Stream::new(Path::new("x"), Cursor::new(bytes)) {
            Ok(mut stream) => stream.read_all().is_err() || stream.truncated(),
            Err(_) => true,
        };
        assert!(is_reported(cut.to_vec()), "{name}");
        assert!(is_reported(packed[..packed.len() - 12].to_vec()), "{name} with gzip");
    }
}
