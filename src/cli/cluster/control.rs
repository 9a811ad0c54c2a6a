//! Control of a running cluster: `tribunal cluster pause n1` sends a request
//! to the process that runs the cluster, over a socket in its folder.
//!
//! A request is one line, such as `pause n1 n2`. The answer is one line for people, and begins with `ok` or `error`.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use itertools::Itertools as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tribunal_history::{Direction, Fault, NodeId, Select};
use tribunal_nemesis::Target as _;

use tribunal_world_process::ClusterTarget;

/// Name of the socket in the cluster's folder.
const SOCKET: &str = "control";

/// Largest size of a request: the names of all nodes that a cluster can have.
const REQUEST_MAX: u64 = 4 << 10;

/// Time limit for the cluster to answer; a rolling restart of many nodes takes longest.
const WITHIN: Duration = Duration::from_secs(60);

/// The commands for a running cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum Act {
    /// Kill nodes (SIGKILL); they stay down until `heal`
    Kill(Targets),
    /// Pause nodes (SIGSTOP) until `heal`
    Pause(Targets),
    /// Cut nodes off from the others until `heal`; clients still reach them
    Isolate(Targets),
    /// Stop nodes gracefully and start them again, one after the other
    Restart(Targets),
    /// Undo all faults, and start the nodes that are down
    Heal(ClusterDir),
    /// Print the leader, and which nodes answer
    Status(ClusterDir),
}

/// The nodes that a command applies to.
#[derive(Clone, Debug, Args)]
pub struct Targets {
    /// Nodes, such as n1, or `leader`
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    cluster: ClusterDir,
}

/// The cluster that a command applies to.
#[derive(Clone, Debug, Args)]
pub struct ClusterDir {
    /// Folder of the cluster, as printed when it started
    #[arg(long, default_value = "runs/cluster/latest", value_name = "DIR")]
    dir: PathBuf,
}

impl Act {
    fn request(&self) -> (String, &ClusterDir) {
        let (word, nodes, cluster) = match self {
            Self::Kill(targets) => ("kill", &targets.nodes[..], &targets.cluster),
            Self::Pause(targets) => ("pause", &targets.nodes[..], &targets.cluster),
            Self::Isolate(targets) => ("isolate", &targets.nodes[..], &targets.cluster),
            Self::Restart(targets) => ("restart", &targets.nodes[..], &targets.cluster),
            Self::Heal(cluster) => ("heal", &[][..], cluster),
            Self::Status(cluster) => ("status", &[][..], cluster),
        };
        let words: Vec<&str> = std::iter::once(word).chain(nodes.iter().map(String::as_str)).collect();
        (words.join(" "), cluster)
    }
}

/// Sends a command to the cluster, and prints the answer.
pub fn send(act: &Act) -> anyhow::Result<()> {
    let (request, ClusterDir { dir }) = act.request();
    let none = || {
        format!(
            "no cluster runs in {}; start one with `tribunal cluster --nemesis none`",
            dir.display()
        )
    };
    let folder = std::fs::File::open(dir).with_context(none)?;
    let mut stream = UnixStream::connect(socket(&folder)).with_context(none)?;
    stream.set_read_timeout(Some(WITHIN))?;
    writeln!(stream, "{request}")?;
    let mut answer = String::new();
    BufReader::new(stream.take(REQUEST_MAX)).read_line(&mut answer)?;
    match answer.trim_end().split_once(' ') {
        Some(("ok", result)) => answer!("{result}"),
        Some((_, reason)) => bail!("{reason}"),
        None => bail!("the cluster ended before it answered"),
    }
    Ok(())
}

/// Returns the path of the socket in an open folder. Going through `/proc`
/// keeps it within the 108 bytes that the path of a socket may have.
fn socket(folder: &std::fs::File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", folder.as_raw_fd()))
}

/// Executes commands until it is dropped.
pub async fn serve(target: ClusterTarget, dir: &Path) -> io::Result<()> {
    let folder = std::fs::File::open(dir)?;
    let listener = UnixListener::bind(socket(&folder))?;
    loop {
        let (stream, _) = listener.accept().await?;
        let (reader, mut writer) = stream.into_split();
        let mut request = String::new();
        let mut reader = tokio::io::BufReader::new(reader.take(REQUEST_MAX));
        let answer = match reader.read_line(&mut request).await {
            Ok(_) => match act(&target, request.trim()).await {
                Ok(done) => format!("ok {done}\n"),
                Err(reason) => format!("error {reason:#}\n"),
            },
            Err(error) => format!("error the request cannot be read: {error}\n"),
        };
        // The client may be gone.
        let _ = writer.write_all(answer.as_bytes()).await;
    }
}

/// Executes a request, and describes the result in one line.
async fn act(target: &ClusterTarget, request: &str) -> anyhow::Result<String> {
    let mut target = target.clone();
    let mut words = request.split_ascii_whitespace();
    let word = words.next().unwrap_or_default();
    let mut nodes = Vec::new();
    for name in words {
        nodes.push(node(&mut target, name).await?);
    }
    nodes.sort_unstable();
    nodes.dedup();
    let select = Select::Nodes { nodes: nodes.clone() };
    let fault = match word {
        "kill" => Fault::Kill { select },
        "pause" => Fault::Pause { select },
        "isolate" => Fault::Isolate {
            select,
            direction: Direction::Both,
        },
        "restart" => Fault::Restart { select },
        "heal" => {
            target.heal().await?;
            return Ok("everything is undone".to_owned());
        }
        "status" => return Ok(status(&mut target).await),
        other => bail!("{other:?} is not known"),
    };
    let started = target.start(&fault, &nodes).await;
    started.with_context(|| format!("{fault} could not be injected"))?;
    Ok(format!("{fault}"))
}

async fn node(target: &mut ClusterTarget, name: &str) -> anyhow::Result<NodeId> {
    if name == "leader" {
        return target.leader().await.context("there is no leader at present");
    }
    let nodes = target.nodes();
    let found = nodes.iter().copied().find(|node| node.to_string() == name);
    found.with_context(|| format!("there is no {name}; the nodes are {}", nodes.iter().join(" ")))
}

async fn status(target: &mut ClusterTarget) -> String {
    let leader = target.leader().await;
    let mut parts = Vec::new();
    for node in target.nodes() {
        let state = match target.status(node).await {
            Ok(_) if leader == Some(node) => "leads",
            Ok(_) => "answers",
            Err(_) => "does not answer",
        };
        parts.push(format!("{node} ({}) {state}", target.endpoint(node)));
    }
    parts.join(", ")
}
