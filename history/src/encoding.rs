//! Decodes the text files that users write: UTF-8, or UTF-16 with a byte-order mark, as PowerShell saves them.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

/// Returns the text of `source` in UTF-8, without a byte-order mark. Bytes without one stay as they are.
pub fn decode(source: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(source)
}

/// Reads a text file, in bounded memory whatever kind of file it is.
///
/// # Errors
/// Returns an error if it cannot be read, has more than `bytes_max` bytes, or is in another encoding.
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if decode(File::open(path)?).take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let reason = format!("it is larger than {} KiB", bytes_max >> 10);
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    String::from_utf8(bytes)
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, invalid_utf8_message(error.as_bytes())))
}

/// Returns the message for the first byte that is not UTF-8.
pub(crate) fn invalid_utf8_message(bytes: &[u8]) -> String {
    let byte = match std::str::from_utf8(bytes) {
        Err(error) => format!(" ({:#04x})", bytes[error.valid_up_to()]),
        Ok(_) => String::new(),
    };
    format!(
        "invalid UTF-8{byte}: the file may be in Latin-1 or another legacy encoding; convert it to UTF-8, for \
         example with `iconv -f latin1 -t utf-8`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_unicode_and_names_a_remedy_for_other_encodings() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).expect("writes");
            read_text(file.path(), 1024).map_err(|error| error.to_string())
        };
        for bytes in [
            &b"a\xc3\xa9"[..],
            b"\xef\xbb\xbfa\xc3\xa9",
            b"\xff\xfea\0\xe9\0",
            b"\xfe\xff\0a\0\xe9",
        ] {
            assert_eq!(read(bytes).as_deref(), Ok("aé"));
        }
        assert!(read(b"a\xe9").is_err_and(|error| error.contains("iconv")));
        assert_eq!(read(&[b'a'; 1025]), Err("it is larger than 1 KiB".to_owned()));
    }
}
