//! Recognizes a restart that fails because the connections of the killed process still hold its port.

use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

pub(super) const REUSE_ADDRESS: &str =
    "the connections of a killed process block its TCP port for a minute, so set SO_REUSEADDR before binding it";

/// A Unix socket that a store leaves behind causes the same error. That is a bug, since it also outlives a real power failure.
pub(super) fn is_port_in_use(error: &str, data_dir: &Path) -> bool {
    let error = error.to_lowercase();
    let mentions = |words: &[&str]| words.iter().any(|word| error.contains(word));
    mentions(&["address already in use", "address in use", "addrinuse"])
        && !mentions(&["unix", ".sock"])
        && !contains_socket(data_dir)
}

fn contains_socket(directory: &Path) -> bool {
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| {
        entry
            .file_type()
            .is_ok_and(|kind| kind.is_socket() || kind.is_dir() && contains_socket(&entry.path()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_unix_socket_is_not_a_port() {
        let data = tempfile::tempdir().expect("a directory");
        let python = "OSError: [Errno 98] Address already in use";
        assert!(is_port_in_use(python, data.path()));
        assert!(!is_port_in_use(
            "listen unix /run/db: bind: address already in use",
            data.path()
        ));

        std::os::unix::net::UnixListener::bind(data.path().join("admin")).expect("a socket");
        assert!(!is_port_in_use(python, data.path()));
    }
}
