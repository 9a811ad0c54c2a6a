//! Control of a running cluster: `tribunal cluster pause n1` sends a request to the process that runs the cluster, over a
//! socket in its directory.
//!
//! A request is one line, such as `pause n1 n2`. The response begins with `ok` or `error`, and the rest is for people.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, bail};
use itertools::Itertools as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tribunal_history::names::UnknownName;
use tribunal_history::{Direction, Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::{Nemesis, PlacedFault, Target as _};
use tribunal_world_process::{ClusterTarget, ToolEnv};

use tribunal_harness::output::run_dir::LATEST;
use tribunal_harness::support::threads::lock;

/// Name of the socket in the cluster's directory.
const SOCKET: &str = "control";

/// Largest size of a request or a response.
const LINE_BYTES_MAX: u64 = 4 << 10;

/// Time limit for the cluster to respond; a rolling restart of many nodes takes longest.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a command (`kill`, `pause`, `isolate`, `restart`, `heal`, `status` or `stop`) to the cluster in `dir`, and returns the
/// response. A node is a name such as `n1`, or `leader`. The directory `latest` stands for the newest cluster that is
/// still running.
///
/// # Errors
/// No cluster runs there, or it cannot execute the command.
pub fn send(dir: &Path, command: &str, nodes: &[String]) -> anyhow::Result<String> {
    let stream = connect(dir).or_else(|error| connect_to_newest(dir).ok_or(error));
    let mut stream = stream.with_context(|| {
        format!(
            "no cluster is running in {}; start one with `tribunal cluster`",
            dir.display()
        )
    })?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    writeln!(stream, "{command} {}", nodes.join(" "))?;
    let mut response = String::new();
    stream.take(LINE_BYTES_MAX).read_to_string(&mut response)?;
    match response.trim_end().split_once(' ') {
        Some(("ok", result)) => Ok(result.to_owned()),
        Some((_, reason)) => bail!("{reason}"),
        None => bail!("the cluster stopped before it responded"),
    }
}

fn connect(dir: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket_path(&File::open(dir)?))
}

/// Connects to the newest running cluster next to the link `latest`. Their names begin with their start times.
fn connect_to_newest(dir: &Path) -> Option<UnixStream> {
    let parent = dir.parent().filter(|_| dir.ends_with(LATEST))?;
    let clusters = fs::read_dir(parent).ok()?.flatten().map(|entry| entry.path());
    let mut clusters = clusters.filter(|path| path.is_dir()).sorted().rev();
    clusters.find_map(|cluster| connect(&cluster).ok())
}

/// Returns the path of the socket in an open directory. Going through `/proc` keeps it within the 108 bytes that the
/// path of a socket may have.
fn socket_path(dir: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd()))
}

/// The faults that are in effect in a cluster, which `status` shows. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ActiveFaults(Arc<Mutex<BTreeSet<(NodeId, FaultKind)>>>);

impl ActiveFaults {
    /// Records that a fault has started or ended on these nodes.
    pub fn set(&self, kind: FaultKind, nodes: &[NodeId], is_active: bool) {
        let mut active = lock(&self.0);
        active.retain(|(node, other)| *other != kind || !nodes.contains(node));
        active.extend(nodes.iter().filter(|_| is_active).map(|node| (*node, kind)));
    }

    fn describe_for_node(&self, node: NodeId) -> String {
        let active = lock(&self.0);
        active
            .iter()
            .filter(|(other, _)| *other == node)
            .map(|(_, kind)| kind)
            .join(", ")
    }
}

/// The socket on which a cluster receives commands.
#[derive(Debug)]
pub struct ControlSocket {
    listener: UnixListener,
}

impl ControlSocket {
    /// Creates the socket in a cluster's directory. Commands wait until [`ControlSocket::serve`] runs.
    ///
    /// # Errors
    /// The socket cannot be created.
    pub fn bind(dir: &Path) -> io::Result<Self> {
        let listener = UnixListener::bind(socket_path(&File::open(dir)?))?;
        Ok(Self { listener })
    }

    /// Executes commands, one at a time, until one is `stop` or the future is dropped. Keeps `active` up to date, and
    /// passes the result of each change to `on_change`.
    ///
    /// # Errors
    /// A connection cannot be accepted.
    pub async fn serve(self, target: ClusterTarget, active: &ActiveFaults, on_change: impl Fn(&str)) -> io::Result<()> {
        let mut nemesis = Nemesis::new(ToolEnv::new(0), target, ());
        loop {
            let (stream, _) = self.listener.accept().await?;
            let (reader, mut writer) = stream.into_split();
            let mut request = String::new();
            let mut reader = tokio::io::BufReader::new(reader.take(LINE_BYTES_MAX));
            let response = match reader.read_line(&mut request).await {
                Ok(_) => match execute_command(&mut nemesis, active, &request).await {
                    Ok(result) => {
                        if request.trim() != "status" {
                            on_change(&result);
                        }
                        format!("ok {result}\n")
                    }
                    Err(reason) => format!("error {reason:#}\n"),
                },
                Err(error) => format!("error cannot read the request: {error}\n"),
            };
            // The client may be gone.
            let _ = writer.write_all(response.as_bytes()).await;
            if request.trim() == "stop" {
                return Ok(());
            }
        }
    }
}

/// Executes a request, and describes the result.
async fn execute_command(
    nemesis: &mut Nemesis<ToolEnv, ClusterTarget>,
    active: &ActiveFaults,
    request: &str,
) -> anyhow::Result<String> {
    let mut words = request.split_ascii_whitespace();
    let command = words.next().unwrap_or_default();
    let mut nodes = Vec::new();
    for name in words {
        nodes.push(resolve_node_name(&mut nemesis.target, name).await?);
    }
    nodes.sort_unstable();
    nodes.dedup();
    let select = Select::Nodes { nodes: nodes.clone() };
    let fault = match command {
        "kill" => Fault::Kill { select },
        "pause" => Fault::Pause { select },
        "isolate" => Fault::Isolate {
            select,
            direction: Direction::Both,
        },
        "restart" => Fault::Restart { select },
        "heal" => {
            nemesis.heal().await?;
            lock(&active.0).clear();
            return Ok("all faults are healed".to_owned());
        }
        "status" => return Ok(status_table(&mut nemesis.target, active).await),
        "stop" => return Ok("stopping the cluster".to_owned()),
        other => bail!("unknown command {other:?}"),
    };

    // A fault lasts until `heal`, also one that has failed: undoing a second kill would restart the node.
    let started = nemesis.start(PlacedFault::new(fault.clone(), nodes.clone())).await;
    started
        .map_err(|failed| failed.error)
        .with_context(|| format!("{fault} could not be injected"))?;
    // A restart is over when it returns.
    active.set(fault.kind(), &nodes, command != "restart");
    Ok(fault.to_string())
}

async fn resolve_node_name(target: &mut ClusterTarget, name: &str) -> anyhow::Result<NodeId> {
    if name == "leader" {
        return target.leader().await.context("there is currently no leader");
    }
    let nodes = target.nodes();
    let found = nodes.iter().copied().find(|node| node.to_string() == name);
    let known = nodes.iter().map(ToString::to_string).chain(["leader".to_owned()]);
    Ok(found.ok_or_else(|| UnknownName::new("node", name, known))?)
}

/// Returns a table with a row for each node.
async fn status_table(target: &mut ClusterTarget, active: &ActiveFaults) -> String {
    let row = |[node, endpoint, state, faults]: [&str; 4]| format!("{node:<4}  {endpoint:<21}  {state:<14}  {faults}");
    let leader = target.leader().await;
    let mut rows = vec![row(["node", "endpoint", "state", "faults"])];
    for node in target.nodes() {
        let state = match target.status(node).await {
            Ok(_) if leader == Some(node) => "leader",
            Ok(_) => "follower",
            Err(_) => "not responding",
        };
        let endpoint = target.endpoint(node).to_string();
        rows.push(row([
            &node.to_string(),
            &endpoint,
            state,
            &active.describe_for_node(node),
        ]));
    }
    rows.iter().map(|row| row.trim_end()).join("\n")
}
