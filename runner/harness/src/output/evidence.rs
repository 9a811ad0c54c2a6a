//! Stores what real nodes have printed, without their secrets.

use std::path::PathBuf;

use tribunal_clients::redact_message;
use tribunal_history::NodeId;
use tribunal_history::file::replace;
use tribunal_world_process::system::file::SystemFile;

use super::RunError;
use crate::checks::replica_dumps::{DUMP_FILE, NodeDumps};

/// Writes the contents of each node into its `directory`, if they differ.
pub fn save_dumps(
    dumps: &NodeDumps,
    file: Option<&SystemFile>,
    directory: impl Fn(NodeId) -> PathBuf,
) -> Result<(), RunError> {
    dumps.differing_dumps().try_for_each(|(node, text)| {
        let path = directory(node).join(DUMP_FILE);
        std::fs::create_dir_all(directory(node))
            .and_then(|()| replace(&path, redact(&text, file).as_bytes()))
            .map_err(RunError::write(path))
    })
}

/// Returns a text from the nodes of a system file without its secret options, and the passwords in connection strings.
pub(crate) fn redact(text: &str, file: Option<&SystemFile>) -> String {
    let Some(file) = file else {
        return text.to_owned();
    };
    itertools::join(file.hide_secrets(text).split('\n').map(redact_message), "\n")
}
