//! The effect and the end of each link fault, measured by the nodes themselves (`probe.py`).
//!
//! A slow machine only makes a measurement longer. So an effect is a lower bound that must hold at once, and an end is
//! an upper bound that must hold eventually.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::start_fault;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tribunal_history::{Direction, Fault, LinkEffect, NodeId, Select};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_world::NoRecorder;
use tribunal_world_process::{Cluster, ClusterConfig, ClusterTarget, NetworkMode, System, SystemFiles};

use super::has_private_network;
use crate::support::program;

/// Time limit of every wait.
const BOUND: Duration = Duration::from_secs(60);

/// Seconds that an impaired link takes at least, and that a ping waits for a link that is cut.
const SLOW: f64 = 0.15;

const DELAY: LinkEffect = LinkEffect::Delay {
    min_ms: 150,
    max_ms: 160,
};

/// Five probes.
struct Probes {
    cluster: Cluster,
    target: ClusterTarget,
    mode: NetworkMode,
    _directory: tempfile::TempDir,
}

/// A fault and the nodes that it hits.
type Aimed = (Fault, Vec<NodeId>);

fn aimed(fault: Fault, nodes: &[u16]) -> Aimed {
    (fault, nodes.iter().copied().map(NodeId).collect())
}

fn isolate(node: u16, direction: Direction) -> Aimed {
    let select = Select::All;
    aimed(Fault::Isolate { select, direction }, &[node])
}

/// Returns a fault of the links into n2.
fn into_n2(effect: LinkEffect) -> Aimed {
    let fault = Fault::Link {
        select: Select::All,
        direction: Direction::Inbound,
        effect,
    };
    aimed(fault, &[2])
}

async fn request(address: SocketAddr, line: String) -> String {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(format!("{line}\n").as_bytes()).await?;
        BufReader::new(stream).lines().next_line().await
    };
    let response = tokio::time::timeout(BOUND, exchange).await.expect("in time");
    response.expect("the probe is up").expect("a response")
}

async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + BOUND;
    while !condition().await {
        assert!(Instant::now() < deadline, "not within {BOUND:?}: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

impl Probes {
    async fn start(mode: NetworkMode) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let text = "[node]\ncommand = 'python3 probe.py {client} {peer} {peer_port_2}'\n";
        let path = directory.path().join("store.toml");
        std::fs::write(&path, text).expect("written");
        std::fs::write(directory.path().join("probe.py"), include_str!("probe.py")).expect("written");
        let system = System::File(SystemFiles::default().load(&path).expect("a system file"));
        let config = ClusterConfig {
            network: mode,
            trampoline: program().into(),
            ..ClusterConfig::new(system, 5, directory.path().join("run"))
        };
        let cluster = Cluster::start(config, Arc::new(NoRecorder)).await;
        let cluster = cluster.expect("it starts");
        Self {
            target: cluster.target(),
            cluster,
            mode,
            _directory: directory,
        }
    }

    fn ask(&self, node: u16, line: &str) -> impl Future<Output = String> + use<> {
        request(self.target.endpoint(NodeId(node)), line.to_owned())
    }

    fn ping(&self, (from, to): (u16, u16), bytes: usize, seconds: f64) -> impl Future<Output = String> + use<> {
        let peer = match (self.mode, self.target.endpoint(NodeId(to))) {
            (NetworkMode::Proxy, SocketAddr::V4(client)) => {
                let [a, b, c, d] = client.ip().octets();
                format!("{a}.{b}.{c}.{}:{}", d + 100, client.port() + 1)
            }
            _ => format!("n{to}:2380"),
        };
        self.ask(from, &format!("ping {peer} {bytes} {seconds}"))
    }

    /// Returns the seconds that 4,000 bytes take there and back.
    async fn round_trip(&self, link: (u16, u16)) -> f64 {
        let response = self.ping(link, 4_000, 50.0).await;
        let seconds = response.strip_prefix("ok ").and_then(|it| it.parse().ok());
        seconds.unwrap_or_else(|| panic!("{link:?}: {response}"))
    }

    async fn assert_fast(&self, link: (u16, u16)) {
        eventually("a fast link", async || self.round_trip(link).await < SLOW).await;
    }

    async fn begin(&self, (fault, nodes): &Aimed) {
        start_fault(&self.target, fault, nodes).await.expect("it begins");
    }

    async fn effect(&self, (fault, nodes): &Aimed) -> Effect {
        self.target.clone().effect(fault, nodes).await
    }

    async fn is_proved(&self, fault: &Aimed) -> bool {
        matches!(self.effect(fault).await, Effect::Proved(_))
    }

    async fn end(&self, (fault, nodes): &Aimed) {
        self.target.clone().stop(fault, nodes).await.expect("it ends");
    }

    /// Checks that pings on `blocked` get this response only during the fault, and that `spared` is not affected.
    async fn assert_blocks(&self, fault: &Aimed, blocked: (u16, u16), response: &str, spared: (u16, u16)) {
        self.begin(fault).await;
        eventually(&format!("proof of {fault:?}"), async || {
            let seconds = if response == "timeout" { SLOW } else { 50.0 };
            assert_eq!(self.ping(blocked, 1, seconds).await, response, "{fault:?}");
            self.is_proved(fault).await
        })
        .await;
        self.assert_fast(spared).await;
        self.end(fault).await;
        self.assert_fast(blocked).await;
    }

    async fn check_faults_of_both_networks(&self) {
        let select = Select::All;
        let both = Direction::Both;
        for (fault, blocked, spared) in [
            (isolate(2, both), (1, 2), (1, 3)),
            (isolate(2, Direction::Inbound), (1, 2), (1, 3)),
            (isolate(2, Direction::Outbound), (2, 1), (1, 3)),
            (aimed(Fault::Split { select: select.clone() }, &[1, 2]), (2, 3), (1, 2)),
            (aimed(Fault::Bridge { select }, &[3]), (1, 5), (3, 5)),
            (aimed(Fault::Ring { select: Select::All }, &[]), (1, 3), (1, 5)),
            (into_n2(LinkEffect::Loss { percent: 100 }), (1, 2), (1, 3)),
        ] {
            self.assert_blocks(&fault, blocked, "timeout", spared).await;
        }
        self.assert_blocks(&into_n2(LinkEffect::Refuse), (1, 2), "reset", (1, 3))
            .await;

        for fault in [
            DELAY,
            LinkEffect::Slow {
                bytes_per_second: 20_000,
            },
        ]
        .map(into_n2)
        {
            self.begin(&fault).await;
            assert!(self.round_trip((1, 2)).await >= SLOW, "{fault:?}");
            assert!(self.is_proved(&fault).await, "{fault:?}");
            self.assert_fast((1, 3)).await;
            self.end(&fault).await;
            self.assert_fast((1, 2)).await;
        }

        let hold = into_n2(LinkEffect::Hold);
        self.begin(&hold).await;
        let held = tokio::spawn(self.ping((1, 2), 1, 50.0));
        eventually("held bytes", async || self.is_proved(&hold).await).await;
        assert_eq!(self.ping((3, 2), 1, SLOW).await, "timeout");
        assert!(!held.is_finished());
        self.end(&hold).await;
        assert!(held.await.expect("no panic").starts_with("ok"));

        // Two cuts and a delay share the link from n1 to n2, and end one at a time.
        let faults = [isolate(2, both), isolate(1, both), into_n2(DELAY)];
        for fault in &faults {
            self.begin(fault).await;
        }
        self.end(&faults[0]).await;
        assert_eq!(self.ping((1, 2), 1, 3.0 * SLOW).await, "timeout");
        self.end(&faults[1]).await;
        assert!(self.round_trip((1, 2)).await >= SLOW);
        self.end(&faults[2]).await;
        self.assert_fast((1, 2)).await;

        self.begin(&faults[0]).await;
        self.target.clone().heal().await.expect("it heals");
        self.assert_fast((1, 2)).await;
    }

    /// Sends 50 numbered datagrams, and returns the first `count` that arrive.
    async fn datagrams(&self, (from, to): (u16, u16), count: usize) -> Vec<u32> {
        self.ask(from, &format!("send n{to} 50")).await;
        let mut numbers = Vec::new();
        eventually("datagrams", async || {
            let received = self.ask(to, "received").await;
            numbers.extend(
                received
                    .split_whitespace()
                    .map(|it| it.parse::<u32>().expect("a number")),
            );
            numbers.len() >= count
        })
        .await;
        numbers
    }
}

#[tokio::test]
async fn each_fault_begins_and_ends_with_proxies() {
    let probes = Probes::start(NetworkMode::Proxy).await;
    probes.check_faults_of_both_networks().await;

    // UDP has no proxy, so the same cut that was proved above is now unverified.
    probes.ask(2, "listen").await;
    let cut = isolate(2, Direction::Both);
    probes.begin(&cut).await;
    assert_eq!(probes.ping((1, 2), 1, SLOW).await, "timeout");
    let effect = probes.effect(&cut).await;
    let is_unverified = matches!(&effect, Effect::NotYet(reason) if reason.starts_with("unverified: n2 uses UDP"));
    assert!(is_unverified, "{effect:?}");
    probes.end(&cut).await;

    // So is a cut between two nodes with a direct connection.
    let cut = isolate(4, Direction::Both);
    probes
        .ask(3, &format!("connect {}", probes.target.endpoint(NodeId(4))))
        .await;
    probes.begin(&cut).await;
    let effect = probes.effect(&cut).await;
    let is_unverified = matches!(&effect, Effect::NotYet(reason) if reason.contains("n3 is connected to n4"));
    assert!(is_unverified, "{effect:?}");
    probes.cluster.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn each_fault_begins_and_ends_on_the_private_network() {
    if !has_private_network() {
        return;
    }
    let probes = Probes::start(NetworkMode::Private).await;
    assert_eq!(
        probes.ask(2, "hostname").await,
        format!("n2 {}", nix::unistd::geteuid())
    );
    let routes = [[10, 77, 0, 0], [224, 0, 0, 0]].map(|to| format!("{:08X}", u32::from_ne_bytes(to)));
    assert_eq!(probes.ask(2, "routes").await, routes.join(" "), "there is no route out");
    probes.check_faults_of_both_networks().await;

    let in_order: Vec<u32> = (0..50).collect();
    for node in [1, 2] {
        probes.ask(node, "listen").await;
    }
    let duplicate = into_n2(LinkEffect::Duplicate { percent: 100 });
    let reorder = into_n2(LinkEffect::Reorder {
        percent: 50,
        max_ms: 300,
    });
    for (fault, count) in [(duplicate, 100), (reorder, 50)] {
        probes.begin(&fault).await;
        let mut numbers = probes.datagrams((1, 2), count).await;
        assert!(numbers != in_order && probes.is_proved(&fault).await, "{fault:?}");
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers, in_order, "{fault:?}");
        probes.end(&fault).await;
        assert_eq!(probes.datagrams((1, 2), 50).await, in_order);
    }

    // A cut drops datagrams in one direction only, and its end does not deliver them.
    let cut = isolate(2, Direction::Inbound);
    probes.begin(&cut).await;
    probes.ask(1, "send n2 1").await;
    eventually("a dropped datagram", async || probes.is_proved(&cut).await).await;
    assert_eq!(probes.datagrams((2, 1), 50).await, in_order);
    probes.end(&cut).await;
    assert_eq!(probes.datagrams((1, 2), 50).await, in_order);

    probes.ask(3, "listen 239.1.1.1").await;
    for group in ["239.1.1.1", "10.77.0.255", "255.255.255.255"] {
        probes.ask(4, &format!("send {group} 1")).await;
        eventually(group, async || probes.ask(3, "received").await == "0").await;
    }

    let select = Select::All;
    let direction = Direction::Both;
    let cut = aimed(Fault::CutClients { select, direction }, &[2]);
    probes.begin(&cut).await;
    let waiting = tokio::spawn(probes.ask(2, "hostname"));
    eventually("dropped requests", async || probes.is_proved(&cut).await).await;
    probes.assert_fast((1, 2)).await;
    assert!(!waiting.is_finished());
    probes.end(&cut).await;
    assert!(waiting.await.expect("no panic").starts_with("n2"));
    probes.cluster.shutdown().await.expect("it stops");
}
