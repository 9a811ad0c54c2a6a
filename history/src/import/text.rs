//! Converts files to UTF-8, however they were saved.
//!
//! Detected are compression with gzip, [encodings](crate::encoding) and lines that end with a carriage return alone.
//! Unreadable files are reported with a remedy: an empty file, another compression, Jepsen's own
//! binary file. Legacy code pages cannot be detected; the reader reports the first byte that is not UTF-8
//! ([`invalid_utf8_message`]).

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;

use super::{HEAD_BYTES, ImportError};
use crate::encoding;
pub(super) use crate::encoding::invalid_utf8_message;

/// A source without compression, in UTF-8 if it is text.
pub(super) type DecodedSource = Box<dyn BufRead + Send>;

/// Most layers of compression that are unpacked.
const LAYERS_MAX: usize = 4;

/// First bytes of unsupported files, with their format and a remedy.
const FOREIGN: [(&[u8], &str); 8] = [
    (
        b"JEPSEN",
        "this is Jepsen's internal binary format: check history.edn or history.txt in the same directory instead",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "this file is compressed with zstd: decompress it with `zstd -d`",
    ),
    (
        b"\xfd7zXZ\x00",
        "this file is compressed with xz: decompress it with `xz -d`",
    ),
    (
        b"BZh",
        "this file is compressed with bzip2: decompress it with `bzip2 -d`",
    ),
    (
        b"PK\x03\x04",
        "this is a zip archive: extract it and check the history inside",
    ),
    (
        b"7z\xbc\xaf\x27\x1c",
        "this is a 7z archive: extract it and check the history inside",
    ),
    (
        b"\x04\x22\x4d\x18",
        "this file is compressed with lz4: decompress it with `lz4 -d`",
    ),
    (b"%PDF", "this is a PDF document, not a history"),
];

/// Opens a source in any supported compression and encoding; `path` is for messages.
pub(super) fn open_decoded(path: &Path, source: impl Read + Send + 'static) -> Result<DecodedSource, ImportError> {
    let failed = |source| ImportError::io(path, source);
    let unreadable = |what: &str| ImportError::Unreadable {
        path: path.to_owned(),
        what: what.to_owned(),
    };
    let mut source: DecodedSource = Box::new(BufReader::with_capacity(HEAD_BYTES, source));
    for _ in 0..LAYERS_MAX {
        let head = source.fill_buf().map_err(failed)?;
        if !head.starts_with(&[0x1f, 0x8b]) {
            break;
        }
        source = Box::new(BufReader::with_capacity(HEAD_BYTES, MultiGzDecoder::new(source)));
    }
    // A file that is still being written may arrive byte by byte.
    let mut head = Vec::new();
    while head.len() < 8 {
        let more = source.fill_buf().map_err(failed)?;
        let taken = more.len().min(8 - head.len());
        if taken == 0 {
            break;
        }
        head.extend_from_slice(&more[..taken]);
        source.consume(taken);
    }
    if head.is_empty() {
        return Err(unreadable("the file is empty"));
    }
    if let Some((_, what)) = FOREIGN.iter().find(|(begin, _)| head.starts_with(begin)) {
        return Err(unreadable(what));
    }
    if head.starts_with(b"\xff\xfe\x00\x00") || head.starts_with(b"\x00\x00\xfe\xff") {
        return Err(unreadable(
            "this file is encoded in UTF-32: convert it to UTF-8, for example with `iconv -f utf-32 -t utf-8`",
        ));
    }
    if let [1..=127, 0, 1..=127, 0, ..] | [0, 1..=127, 0, 1..=127, ..] = head[..] {
        return Err(unreadable(
            "this file is encoded in UTF-16 without a byte-order mark: convert it to UTF-8, for example with `iconv`",
        ));
    }
    let decoded = encoding::decode(io::Cursor::new(head).chain(source));
    Ok(Box::new(BufReader::with_capacity(HEAD_BYTES, decoded)))
}

/// Returns the text `head` followed by `rest`. If its lines end with a carriage return alone, they end with a line feed
/// instead.
pub(super) fn normalize_line_endings(head: Vec<u8>, rest: DecodedSource) -> DecodedSource {
    if head.contains(&b'\n') || !head.contains(&b'\r') {
        return prepend_bytes(head, rest);
    }
    let whole = io::Cursor::new(head).chain(rest);
    Box::new(BufReader::with_capacity(HEAD_BYTES, CarriageReturnConverter(whole)))
}

/// Returns `head` followed by `rest`.
pub(super) fn prepend_bytes(head: Vec<u8>, rest: DecodedSource) -> DecodedSource {
    Box::new(BufReader::with_capacity(HEAD_BYTES, io::Cursor::new(head).chain(rest)))
}

/// Converts carriage returns to line feeds.
struct CarriageReturnConverter<R>(R);

impl<R: Read> Read for CarriageReturnConverter<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(out)?;
        for byte in out[..read].iter_mut().filter(|byte| **byte == b'\r') {
            *byte = b'\n';
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let mut text = String::new();
        let mut source =
            open_decoded(Path::new("x"), io::Cursor::new(bytes.to_vec())).map_err(|error| error.to_string())?;
        let mut head = Vec::new();
        source
            .by_ref()
            .take(100)
            .read_to_end(&mut head)
            .map_err(|error| error.to_string())?;
        let mut source = normalize_line_endings(head, source);
        source.read_to_string(&mut text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    fn encode_utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn all_encodings_decode_to_same_text() {
        // Longer than the part that is decoded at once, with surrogate pairs on every boundary.
        let text = format!("{{:a \"ä€😀\"}}\n{}\n", "x😀".repeat(9_000));
        let marked = |mark: &[u8], bytes: Vec<u8>| [mark.to_vec(), bytes].concat();
        for bytes in [
            text.clone().into_bytes(),
            marked(b"\xef\xbb\xbf", text.clone().into_bytes()),
            marked(b"\xff\xfe", encode_utf16(&text, u16::to_le_bytes)),
            marked(b"\xfe\xff", encode_utf16(&text, u16::to_be_bytes)),
            text.replace('\n', "\r").into_bytes(),
        ] {
            let shown = bytes[..8].to_vec();
            assert_eq!(read(&bytes).as_deref(), Ok(text.as_str()), "{shown:?}");
        }
    }

    #[test]
    fn lone_carriage_return_ends_line() {
        assert_eq!(read(b"a b\rc d\re").as_deref(), Ok("a b\nc d\ne"));
        assert_eq!(read(b"a b\r\nc d\r\n").as_deref(), Ok("a b\r\nc d\r\n"));
    }

    #[test]
    fn unreadable_file_error_suggests_fix() {
        for (bytes, expected) in [
            (&b""[..], "x: the file is empty"),
            (
                b"JEPSEN\x00\x00\x00\x01",
                "x: this is Jepsen's internal binary format: check history.edn",
            ),
            (b"PK\x03\x04....", "x: this is a zip archive: extract it"),
            (b"\x28\xb5\x2f\xfd", "x: this file is compressed with zstd"),
            (b"\xff\xfe\x00\x00{\x00\x00\x00", "x: this file is encoded in UTF-32"),
            (
                b"a\x00b\x00",
                "x: this file is encoded in UTF-16 without a byte-order mark",
            ),
        ] {
            let error = read(bytes).expect_err("cannot be read");
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(invalid_utf8_message(b"caf\xe9").starts_with("invalid UTF-8 (0xe9): "));
    }
}
