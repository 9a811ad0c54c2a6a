//! Finds Unix sockets through which nodes could talk without the network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tribunal_history::NodeId;

use crate::support::children::Process;

/// The flags of a listening socket in `/proc/net/unix` (`__SO_ACCEPTCON`).
const LISTENING: &str = "00010000";

/// Number of looks at the connections, since one may last only as long as a request.
const SAMPLES: usize = 50;

/// Returns the sockets on which a node listens, and which another node can reach. Each node must have a network
/// namespace of its own. Sockets under `run_dir` are left out, because each node is told only its own directory there.
pub(crate) fn find_shared_sockets(nodes: &BTreeMap<NodeId, Process>, run_dir: &Path) -> BTreeSet<PathBuf> {
    let views: Vec<PathBuf> = nodes.values().filter_map(proc_directory).collect();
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

/// Looks for a connection to one of the `shared` sockets between a pair of nodes, and describes it.
pub(crate) fn find_connection(
    nodes: &BTreeMap<NodeId, Process>,
    shared: &BTreeSet<PathBuf>,
    pairs: &[(NodeId, NodeId)],
) -> Option<String> {
    shared.first()?;
    let views = BTreeMap::from_iter(
        nodes
            .iter()
            .filter_map(|(node, root)| Some((*node, proc_directory(root)?))),
    );

    (0..SAMPLES).find_map(|_| {
        std::thread::sleep(Duration::from_millis(1));
        let tables = BTreeMap::from_iter(
            views
                .iter()
                .map(|(node, view)| (node, fs::read_to_string(view.join("net/unix")).unwrap_or_default())),
        );

        // The kernel lists the accepted end of a connection, with its path, in the namespace of the node that connected.
        pairs
            .iter()
            .flat_map(|&(a, b)| [(a, b), (b, a)])
            .find_map(|(client, server)| {
                let of_client = tables.get(&client)?;
                let mut listeners = tables
                    .get(&server)?
                    .lines()
                    .filter_map(listening_path)
                    .filter(|path| shared.contains(*path));
                let path = listeners.find(|path| {
                    let is_own = of_client.lines().filter_map(listening_path).any(|own| own == *path);
                    !is_own && of_client.contains(&format!(" {}\n", path.display()))
                })?;
                Some(format!(
                    "{client} is connected to {server} through the Unix socket {}",
                    path.display()
                ))
            })
    })
}

/// Returns the directory in `/proc` of a node's last descendant, which has the mounts of the node's program.
fn proc_directory(root: &Process) -> Option<PathBuf> {
    let state = root.descendants().last().unwrap_or(root).state()?;
    Some(format!("/proc/{}", state.pid).into())
}

fn listening_path(line: &str) -> Option<&Path> {
    let start = line.find(" /")? + 1;
    (line.split(' ').nth(3) == Some(LISTENING)).then(|| Path::new(&line[start..]))
}
