//! Finds Unix sockets through which nodes could talk without the network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tribunal_history::NodeId;

use crate::children::Process;

/// The flags of a listening socket in `/proc/net/unix` (`__SO_ACCEPTCON`).
const LISTENING: &str = "00010000";

/// Returns the sockets on which a node listens, and which another node can reach. Each node must have a network
/// namespace of its own. Sockets under `run_dir` are left out, because each node is told only its own directory there.
pub(crate) fn shared(nodes: &BTreeMap<NodeId, Process>, run_dir: &Path) -> BTreeSet<PathBuf> {
    // The last descendant has the mounts of the node's program.
    let program = |root: &Process| root.descendants().last().unwrap_or(root).state();
    let programs = nodes.values().filter_map(program);
    let views: Vec<PathBuf> = programs.map(|state| format!("/proc/{}", state.pid).into()).collect();
    let mut shared = BTreeSet::new();
    for own in &views {
        // A node that has exited has no sockets.
        let table = fs::read_to_string(own.join("net/unix")).unwrap_or_default();
        for path in table.lines().filter_map(listening_path) {
            let file = |view: &Path| {
                let metadata = fs::metadata(view.join("root").join(path.strip_prefix("/").ok()?)).ok()?;
                Some((metadata.dev(), metadata.ino()))
            };
            let is_reachable = |other: &PathBuf| other != own && file(other).is_some_and(|it| file(own) == Some(it));
            if !path.starts_with(run_dir) && views.iter().any(is_reachable) {
                shared.insert(path.to_owned());
            }
        }
    }
    shared
}

fn listening_path(line: &str) -> Option<&Path> {
    let start = line.find(" /")? + 1;
    (line.split(' ').nth(3) == Some(LISTENING)).then(|| Path::new(&line[start..]))
}
