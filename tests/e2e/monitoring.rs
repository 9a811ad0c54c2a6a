//! What an operator sees of a real cluster: its log and its metrics.
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use tribunal_history::evidence::{self, Evidence};

const BOUND: Duration = Duration::from_secs(60);

/// The series that etcd's alerts and dashboard use (`contrib/mixin`).
const MIXIN: [&str; 19] = [
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total{From=",
    "etcd_network_peer_round_trip_time_seconds_bucket{To=",
    "etcd_network_peer_sent_bytes_total{To=",
    "etcd_network_peer_sent_failures_total{To=",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total{",
    "grpc_server_handling_seconds_bucket{",
    "grpc_server_started_total{",
    "process_resident_memory_bytes",
];

/// A member, which is killed when dropped.
struct Member {
    child: Child,
    address: String,
    log: std::path::PathBuf,
    /// Each start needs a new evidence file.
    evidence: TempDir,
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Member {
    /// Starts the member with this number, from 1 to 3, of a test's cluster. Each test has its own `cluster` number.
    fn start(directory: &Path, cluster: usize, number: usize) -> Self {
        // The addresses depend on the process, so that test runs on one machine do not collide.
        let pid = std::process::id();
        let host = |number: usize| format!("127.{}.{}.{}", 100 + pid / 250 % 20, pid % 250, 10 * cluster + number);
        let peers: Vec<_> = (1..=3).map(|n| format!("n{n}=http://{}:2380", host(n))).collect();
        let own = host(number);
        let peers = peers.join(",");
        let words = format!(
            "node --name n{number} --initial-cluster {peers} --listen-client-urls http://{own}:2379 \
             --listen-peer-urls http://{own}:2380 --heartbeat-interval 50 --election-timeout 500 \
             --quota-backend-bytes 100000 --bcrypt-cost 4 --log-format json --log-outputs n{number}.log"
        );
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        command.args(words.split_whitespace()).current_dir(directory);
        let evidence = tempfile::tempdir().expect("a directory");
        command.arg("--evidence").arg(evidence.path().join("events"));
        Self {
            child: command.stdin(Stdio::null()).spawn().expect("starts"),
            address: format!("{own}:2379"),
            log: directory.join(format!("n{number}.log")),
            evidence,
        }
    }

    /// Returns the response to an HTTP request, or nothing if the member does not listen.
    fn request(&self, method: &str, path: &str, body: &str) -> String {
        let exchange = || {
            let mut stream = TcpStream::connect(&self.address)?;
            stream.set_read_timeout(Some(BOUND))?;
            let head = format!(
                "Host: {}\r\nContent-Length: {}\r\nConnection: close",
                self.address,
                body.len()
            );
            write!(stream, "{method} {path} HTTP/1.1\r\n{head}\r\n\r\n{body}")?;
            let mut response = String::new();
            stream.read_to_string(&mut response).map(|_| response)
        };
        exchange().unwrap_or_default()
    }

    /// Returns the sum of the series whose lines start with `name` and contain all `labels`.
    fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        let page = self.request("GET", "/metrics", "");
        let is_wanted = |line: &&str| line.starts_with(name) && labels.iter().all(|label| line.contains(label));
        let value = |line: &str| line.rsplit(' ').next()?.parse::<f64>().ok();
        page.lines().filter(is_wanted).filter_map(value).sum()
    }

    fn events(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete
            .map(|line| serde_json::from_str(line).expect("every line is JSON"))
            .collect()
    }

    fn has_purged_its_log(&self) -> bool {
        // A member writes its buffered evidence before it acknowledges a put.
        self.request("POST", "/v3/kv/put", r#"{"key":"YQ=="}"#);
        let file = fs::File::open(self.evidence.path().join("events")).expect("opens");
        let events = evidence::decode(file).expect("decodes");
        events
            .iter()
            .any(|stamped| matches!(stamped.evidence, Evidence::Purge { .. }))
    }

    /// Waits for an event after the first `skipped` ones.
    fn logs(&self, skipped: usize, level: &str, text: &str) {
        let is_it =
            |event: &Value| event["level"] == level && event["msg"].as_str().is_some_and(|msg| msg.contains(text));
        self.until(text, || self.events().iter().skip(skipped).any(is_it));
    }

    fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + BOUND;
        while !holds() {
            assert!(Instant::now() < deadline, "never {what:?}: {:#?}", self.events());
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

#[test]
fn logs_and_metrics_report_cluster_events() {
    let directory = tempfile::tempdir().expect("a directory");
    let [first, second, third] = [1, 2, 3].map(|number| Member::start(directory.path(), 0, number));
    let put = |value: &str| first.request("POST", "/v3/kv/put", &format!(r#"{{"key":"YQ==","value":"{value}"}}"#));
    first.until("a put succeeds", || put("YQ==").contains("revision"));
    first.logs(0, "info", "leads in term");
    first.until("both peers", || first.metric("etcd_network_active_peers", &[]) == 2.0);
    first.until("a probe", || {
        first.metric("etcd_network_peer_round_trip_time_seconds_count", &[]) > 0.0
    });

    let page = first.request("GET", "/metrics", "");
    for series in MIXIN {
        assert!(page.contains(&format!("\n{series}")), "no {series} in {page}");
    }
    assert!(page.contains("version=0.0.4") && page.contains("\n# TYPE grpc_server_started_total counter\n"));
    let of_put = [
        r#"grpc_method="Put""#,
        r#"grpc_service="etcdserverpb.KV""#,
        r#"grpc_type="unary""#,
    ];
    let handled = |code: &str| first.metric("grpc_server_handled_total", &[&of_put[..], &[code]].concat());
    assert_eq!(handled(r#"grpc_code="OK""#), 1.0);
    assert_eq!(second.metric("grpc_server_started_total", &of_put), 0.0);
    for name in [
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_peer_received_bytes_total",
        "etcd_network_peer_sent_bytes_total",
        "etcd_server_leader_changes_seen_total",
        "grpc_server_handling_seconds_count",
        "process_resident_memory_bytes",
    ] {
        assert!(first.metric(name, &[]) > 0.0, "{name}");
    }

    first.request(
        "POST",
        "/v3/auth/authenticate",
        r#"{"name":"eve","password":"guessed"}"#,
    );
    first.logs(0, "warn", "authentication failed");
    first.request("POST", "/v3/auth/user/add", r#"{"name":"root","password":"guessed"}"#);
    first.request("POST", "/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#);
    third.logs(0, "info", r#"granted role "root" to user "root""#);

    assert!(put(&"AAAA".repeat(40_000)).contains("database space exceeded"));
    assert_eq!(handled(r#"grpc_code="ResourceExhausted""#), 1.0);
    third.logs(0, "warn", "NOSPACE is raised");

    first.request("POST", "/v3/auth/enable", "{}");
    first.logs(0, "info", "enabled authentication");
    assert!(put("YQ==").contains("user name is empty"));
    first.logs(0, "warn", "denied a request: PutRequest");
    let log = fs::read_to_string(&first.log).expect("reads");
    assert!(
        !log.contains("guessed") && !log.contains("$2"),
        "a password or its hash: {log}"
    );

    let seen = first.events().len();
    let failures = first.metric("etcd_network_peer_sent_failures_total", &[]);
    drop(second);
    first.logs(seen, "warn", "peer is unreachable");
    assert!(first.metric("etcd_network_peer_sent_failures_total", &[]) > failures);
    drop(third);
    first.logs(seen, "error", "quorum is lost");
    assert!(first.events().iter().all(|event| event["logger"] != "raft"));

    let seen = first.events().len();
    let _second = Member::start(directory.path(), 0, 2);
    first.logs(seen, "info", "peer is reachable");
    first.logs(seen, "info", "quorum is restored");
}

#[test]
fn both_sides_log_a_snapshot_transfer() {
    let directory = tempfile::tempdir().expect("a directory");
    let [first, second, third] = [1, 2, 3].map(|number| Member::start(directory.path(), 1, number));
    third.logs(0, "info", "is ready");
    drop(third);
    // Defragmenting purges the log, so that only a snapshot has the put.
    for member in [&first, &second] {
        for (path, body) in [
            ("/v3/kv/put", r#"{"key":"YQ=="}"#),
            ("/v3/kv/range", r#"{"key":"YQ=="}"#),
            ("/v3/maintenance/defragment", "{}"),
        ] {
            member.until(path, || member.request("POST", path, body).contains("header"));
        }
        // A leader postpones the purge while it tries to send those entries.
        member.until("a purge", || member.has_purged_its_log());
    }
    let third = Member::start(directory.path(), 1, 3);
    third.logs(0, "info", "receiving a snapshot");
    third.logs(0, "info", "installed a snapshot");
    for message in ["sending a snapshot", "sent a snapshot"] {
        let events = || first.events().into_iter().chain(second.events());
        first.until(message, || events().any(|event| event["msg"] == message));
    }
}
