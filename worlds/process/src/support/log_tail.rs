//! Reads the end of a log.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use tribunal_secrets::{has_marks, hide_in_place};

/// Size of the part of a log that is read from its end: more than 20 lines of any readable length.
const TAIL_BYTES: u64 = 16 << 10;

/// Returns the last `lines` lines of a log; empty if there is none. The output of a system under test need not be text.
pub fn log_tail(log: &Path, lines: usize) -> String {
    let text = read_tail(log, TAIL_BYTES);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Returns about the last `size` bytes of a log, without secrets; empty if there is none.
pub(crate) fn read_tail(log: &Path, size: u64) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        let start = length.saturating_sub(size);

        // The first line is read whole, since the end of a secret could not be recognized.
        let lead = if has_marks() { start.min(TAIL_BYTES) } else { 0 };
        file.seek(SeekFrom::Start(start - lead))?;
        let mut bytes = Vec::new();
        file.take(size.saturating_add(lead)).read_to_end(&mut bytes)?;
        let line_end = bytes.iter().take(lead as usize).rposition(|byte| *byte == b'\n');
        bytes.drain(..line_end.map_or(0, |end| end + 1));
        Ok(bytes)
    };
    let mut text = String::from_utf8_lossy_owned(read().unwrap_or_default());
    hide_in_place(&mut text);
    text
}

/// Returns the size of a log; 0 if there is none.
pub(crate) fn log_size(log: &Path) -> u64 {
    log.metadata().map_or(0, |metadata| metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_returns_last_lines_of_any_content() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        assert_eq!(log_tail(file.path(), 2), "");
        std::fs::write(file.path(), b"one\ntwo\nthr\xffee\n").expect("written");
        assert_eq!(log_tail(file.path(), 2), "two\nthr\u{fffd}ee");
        assert_eq!(log_tail(Path::new("/no/such/log"), 2), "");
        std::fs::write(file.path(), "x".repeat(100_000)).expect("written");
        assert!((16 << 10..=32 << 10).contains(&log_tail(file.path(), 1).len()));
    }

    #[test]
    fn tail_never_begins_within_a_secret() {
        tribunal_secrets::mark("Zq7inTheTail");
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), "one\nwith Zq7inTheTail\ntwo\n").expect("written");
        assert_eq!(read_tail(file.path(), 10), "with ...\ntwo\n");
        assert_eq!(read_tail(file.path(), 4), "two\n");
    }
}
