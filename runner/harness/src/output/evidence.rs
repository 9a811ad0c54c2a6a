//! Stores what real nodes have printed, without their secrets.

use std::path::PathBuf;

use tribunal_history::NodeId;
use tribunal_history::file::replace;

use super::RunError;
use crate::checks::replica_dumps::{DUMP_FILE, NodeDumps};

/// Writes the contents of each node into its `directory`, if they differ.
pub fn save_dumps(dumps: &NodeDumps, directory: impl Fn(NodeId) -> PathBuf) -> Result<(), RunError> {
    dumps.differing_dumps().try_for_each(|(node, text)| {
        let path = directory(node).join(DUMP_FILE);
        std::fs::create_dir_all(directory(node))
            .and_then(|()| replace(&path, tribunal_secrets::hide(&text).as_bytes()))
            .map_err(RunError::write(path))
    })
}
