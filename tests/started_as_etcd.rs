//! Starts a node in place of etcd, in every way in which people start one, and sends it their usual HTTP requests.
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tribunal_proto::etcdserverpb::SnapshotRequest;
use tribunal_proto::etcdserverpb::maintenance_client::MaintenanceClient;

/// The default address of a server.
const DEFAULT: &str = "127.0.0.1:2379";

/// Held while a server uses the default address.
static PORT: Mutex<()> = Mutex::new(());

/// Time limit for a start, far more than it takes on a busy machine.
const BOUND: Duration = Duration::from_secs(60);

/// A server in a new folder, which is killed when dropped.
struct Server {
    child: Child,
    folder: TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Server {
    /// Starts a server with these words and variables; `D` in them is a folder.
    fn start(folder: TempDir, words: &str, variables: &[(&str, &str)]) -> Self {
        let log = fs::File::create(folder.path().join("log")).expect("a log");
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        command
            .arg("node")
            .args(words.split_whitespace())
            .current_dir(folder.path())
            // A single member need not wait for others.
            .envs([("ETCD_HEARTBEAT_INTERVAL", "10"), ("ETCD_ELECTION_TIMEOUT", "50")])
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = command.spawn().expect("started");
        Self { child, folder }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// Waits until the server is healthy.
    fn wait(&mut self, address: &str) {
        let deadline = Instant::now() + BOUND;
        while !ask(address, "GET", "/health", "").is_some_and(|answer| answer.contains(r#""health":"true""#)) {
            let ended = self.child.try_wait().expect("our child");
            assert!(ended.is_none(), "{ended:?}: {}", self.log());
            assert!(Instant::now() < deadline, "{}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Sends an HTTP/1.1 request, and returns the whole answer; none if nothing listens.
fn ask(address: &str, method: &str, path: &str, body: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(BOUND)).ok()?;
    let length = body.len();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
    .ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}

fn post(address: &str, path: &str, body: &str) -> String {
    ask(address, "POST", path, body).expect("an answer")
}

fn is_free() -> bool {
    let free = TcpStream::connect(DEFAULT).is_err();
    if !free {
        crate::support::skip(format!("another program listens on {DEFAULT}"));
    }
    free
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder")
}

/// Every way to start etcd also starts this server, which then accepts a write.
#[test]
fn server_starts_with_every_etcd_invocation_style() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    if !is_free() {
        return;
    }
    let plain = [
        "",
        "--data-dir D",
        "-data-dir D",
        "--data-dir=D --name=N",
        "--data-dir=D --listen-client-urls=http://localhost:2379 --advertise-client-urls=http://localhost:2379",
        "--config-file C",
    ];
    let with_folder = [
        "--auto-compaction-retention=1",
        "--auto-compaction-mode=periodic --auto-compaction-retention=1h",
        "--quota-backend-bytes=8589934592",
        "--log-level=info",
        "--logger=zap",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        "--max-request-bytes=10485760",
        "--enable-v2=false",
        "--strict-reconfig-check",
        "--pre-vote",
        "--initial-cluster-state=new",
        "--snapshot-count=10000",
        "--wal-dir=W",
        "--client-cert-auth",
        "--force-new-cluster",
        "--experimental-initial-corrupt-check=true",
        "--experimental-watch-progress-notify-interval=5s",
        "--heartbeat-interval=100 --election-timeout=1000",
    ];
    let variables: [&[(&str, &str)]; 3] = [
        &[("ETCD_DATA_DIR", "V"), ("ETCD_NAME", "v")],
        &[
            ("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:2379"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
        ],
        &[("ETCD_NAME", "other"), ("ETCD_DATA_DIR", "D")],
    ];
    let ways = plain.map(str::to_owned).into_iter().map(|words| (words, &[][..]));
    let ways = ways.chain(with_folder.map(|words| (format!("--data-dir D {words}"), &[][..])));
    let ways = ways.chain(variables.map(|variables| (String::new(), variables)));
    for (words, variables) in ways {
        let folder = folder();
        fs::write(folder.path().join("C"), "name: c\ndata-dir: D\n").expect("written");
        let mut server = Server::start(folder, &words, variables);
        server.wait(DEFAULT);
        let answer = post(DEFAULT, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#);
        assert!(answer.contains(r#""revision":"2""#), "{words} {variables:?}: {answer}");
        let data = match (words.contains('D') || words.contains("-file"), variables) {
            (true, _) | (_, [_, ("ETCD_DATA_DIR", _)]) => "D",
            (_, [("ETCD_DATA_DIR", _), _]) => "V",
            _ => "default.etcd",
        };
        let log = match words.contains("--wal-dir") {
            true => "W".to_owned(),
            false => format!("{data}/wal"),
        };
        let segment = server.folder.path().join(log).join("0000000000000001.wal");
        assert!(segment.is_file(), "{words} {variables:?}");
    }
}

#[test]
fn data_survives_server_restart() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    if !is_free() {
        return;
    }
    let mut server = Server::start(folder(), "--data-dir D", &[]);
    server.wait(DEFAULT);
    post(DEFAULT, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#);
    let folder = std::mem::replace(&mut server.folder, tempfile::tempdir().expect("a folder"));
    drop(server);
    let mut server = Server::start(folder, "--data-dir D", &[]);
    server.wait(DEFAULT);
    let answer = post(DEFAULT, "/v3/kv/range", r#"{"key": "Zm9v"}"#);
    assert!(answer.contains(r#""value":"YmFy""#), "{answer}");
}

#[test]
fn prints_version_and_rejects_unknown_flags() {
    let run = |words: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .arg("node")
            .args(words)
            .output();
        let output = output.expect("it runs");
        let said = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };
    for flag in ["--version", "-version"] {
        let (code, said) = run(&[flag]);
        assert_eq!(code, Some(0), "{said}");
        assert!(said.contains("Version: "), "{said}");
    }
    let (code, said) = run(&["--data-dri=D"]);
    assert_eq!(code, Some(64), "{said}");
    assert!(said.contains("--data-dir"), "it names the flag that was meant: {said}");
}

/// kubeadm serves metrics on plain HTTP while the client port requires certificates.
#[test]
fn the_metrics_listener_serves_only_health_and_metrics() {
    const METRICS: &str = "127.83.42.2:2381";
    let words = format!(
        "--data-dir D --listen-client-urls http://127.83.42.2:2379 --listen-peer-urls http://127.83.42.2:2380 \
         --listen-metrics-urls http://{METRICS}"
    );
    let mut server = Server::start(folder(), &words, &[]);
    server.wait(METRICS);
    for path in ["/metrics", "/health", "/livez", "/readyz"] {
        let response = ask(METRICS, "GET", path, "").expect("a response");
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    }
    let put = r#"{"key": "Zm9v", "value": "YmFy"}"#;
    for path in ["/v3/kv/put", "/v3/kv/range", "/etcdserverpb.KV/Put", "/version"] {
        let response = post(METRICS, path, put);
        assert!(response.starts_with("HTTP/1.1 404"), "{path}: {response}");
    }
    let range = post("127.83.42.2:2379", "/v3/kv/range", r#"{"key": "Zm9v"}"#);
    assert!(range.starts_with("HTTP/1.1 200") && !range.contains("kvs"), "{range}");
}

#[test]
fn a_data_directory_of_etcd_is_rejected_and_left_unchanged() {
    let folder = folder();
    let data = folder.path().join("D");
    fs::create_dir_all(data.join("member/snap")).expect("created");
    fs::write(data.join("member/snap/db"), "etcd's database").expect("written");
    let words = "--data-dir D --name n1 --listen-client-urls http://127.83.42.3:2379 \
                 --listen-peer-urls http://127.83.42.3:2380";
    let mut server = Server::start(folder, words, &[]);
    let deadline = Instant::now() + BOUND;
    while server.child.try_wait().expect("our child").is_none() {
        assert!(Instant::now() < deadline, "it did not exit: {}", server.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    let log = server.log();
    assert_eq!(server.child.wait().expect("exited").code(), Some(4), "{log}");
    assert!(log.contains("\n  etcdctl snapshot save etcd.db\n"), "{log}");
    assert!(log.contains("restore etcd.db --data-dir NEW_DIR --name n1 "), "{log}");
    let count = |path: &Path| fs::read_dir(path).expect("listed").count();
    assert_eq!((count(&data), count(&data.join("member"))), (1, 1));
}

/// The usual requests of load balancers, Prometheus and shell scripts.
#[test]
fn http_serves_health_metrics_and_json_api() {
    const ADDRESS: &str = "127.83.42.1:2379";
    let words =
        format!("--data-dir D --listen-client-urls http://{ADDRESS} --listen-peer-urls http://127.83.42.1:2380");
    let mut server = Server::start(folder(), &words, &[]);
    server.wait(ADDRESS);
    let get = |path: &str| ask(ADDRESS, "GET", path, "").expect("an answer");
    assert!(get("/version").contains(r#""etcdserver":"3."#));
    assert!(get("/livez").ends_with("ok\n"));
    let ready = get("/readyz?verbose");
    assert!(
        ready.contains("[+]linearizable_read ok") && ready.ends_with("ok\n"),
        "{ready}"
    );
    let metrics = get("/metrics");
    assert!(metrics.contains("\netcd_server_has_leader 1\n"), "{metrics}");
    assert!(get("/nothing").starts_with("HTTP/1.1 404"));

    let txn = r#"{"compare": [{"target": "VERSION", "key": "eA==", "version": "0"}],
        "success": [{"request_put": {"key": "eA==", "value": "MQ=="}}], "failure": [{"request_range": {"key": "eA=="}}]}"#;
    let done = post(ADDRESS, "/v3/kv/txn", txn);
    assert!(
        done.contains(r#""succeeded":true"#) && done.contains("response_put"),
        "{done}"
    );
    let again = post(ADDRESS, "/v3/kv/txn", txn);
    assert!(
        !again.contains("succeeded") && again.contains(r#""value":"MQ==""#),
        "{again}"
    );

    let wrong = post(ADDRESS, "/v3/kv/range", "{}");
    assert!(wrong.starts_with("HTTP/1.1 400"), "{wrong}");
    assert!(
        wrong.contains("etcdserver: key is not provided") && wrong.contains(r#""code":3"#),
        "{wrong}"
    );
    let unread = post(ADDRESS, "/v3/kv/range", r#"{"key": 5}"#);
    assert!(unread.starts_with("HTTP/1.1 400"), "{unread}");
    assert!(post(ADDRESS, "/v3/lease/grant", r#"{"TTL": "60"}"#).contains(r#""TTL":"60""#));

    let mut watch = TcpStream::connect(ADDRESS).expect("connected");
    watch.set_read_timeout(Some(BOUND)).expect("set");
    let body = r#"{"create_request": {"key": "dw=="}}"#;
    let length = body.len();
    write!(
        watch,
        "POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .expect("sent");
    let mut heard = String::new();
    let mut until = |text: &str| {
        while !heard.contains(text) {
            let mut part = [0; 4096];
            let length = watch.read(&mut part).expect("more");
            assert!(length > 0, "{heard}");
            heard.push_str(&String::from_utf8_lossy(&part[..length]));
        }
    };
    until(r#""created":true"#);
    post(ADDRESS, "/v3/kv/put", r#"{"key": "dw==", "value": "Mg=="}"#);
    until(r#""value":"Mg==""#);
    assert!(Path::new(&server.folder.path().join("D")).is_dir());
}

/// Waits until a condition holds.
fn wait_for(server: &Server, condition: impl Fn(&str) -> bool) {
    let deadline = Instant::now() + BOUND;
    while !condition(&server.log()) {
        assert!(Instant::now() < deadline, "{}", server.log());
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Stops a server and returns its directory.
fn stop(mut server: Server) -> TempDir {
    std::mem::replace(&mut server.folder, folder())
}

#[test]
fn ready_is_printed_only_once_a_leader_exists() {
    const READY: &str = "is ready to serve client requests";
    let start = |folder, number: u8| {
        let words = format!(
            "--data-dir D --name n{number} --listen-client-urls http://127.83.42.{number}:2379 \
             --listen-peer-urls http://127.83.42.{number}:2380 --heartbeat-interval 50 --election-timeout 500 \
             --initial-cluster n4=http://127.83.42.4:2380,n5=http://127.83.42.5:2380"
        );
        Server::start(folder, &words, &[])
    };
    let servers = [start(folder(), 4), start(folder(), 5)];
    for server in &servers {
        wait_for(server, |log| log.contains(READY));
    }
    let [first, second] = servers.map(stop);
    let alone = start(first, 4);
    wait_for(&alone, |_| ask("127.83.42.4:2379", "GET", "/livez", "").is_some());
    assert!(!alone.log().contains(READY), "{}", alone.log());
    let _second = start(second, 5);
    wait_for(&alone, |log| log.contains(READY));
}

/// The flags of etcd 3.5.24, 3.6.5 and 3.7.4 that take a value, and then their switches. Each experimental flag is
/// listed once, without its prefix.
const ETCD_FLAGS: [&str; 2] = [
    "advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention \
     backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost \
     bootstrap-defrag-threshold-megabytes cert-file cipher-suites client-cert-allowed-hostname client-cert-file \
     client-crl-file client-key-file compact-hash-check-time compaction-batch-limit compaction-sleep-interval \
     corrupt-check-time cors data-dir discovery discovery-cacert discovery-cert discovery-dial-timeout \
     discovery-endpoints discovery-fallback discovery-keepalive-time discovery-keepalive-timeout discovery-key \
     discovery-password discovery-proxy discovery-request-timeout discovery-srv discovery-srv-name discovery-token \
     discovery-user distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
     distributed-tracing-service-name downgrade-check-time election-timeout enable-v2v3 feature-gates \
     grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval host-whitelist \
     initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token key-file \
     listen-client-http-urls listen-client-urls listen-metrics-urls listen-peer-urls log-format log-level log-outputs \
     log-rotation-config-json logger max-concurrent-streams max-learners max-request-bytes max-snapshots max-txn-ops \
     max-wals metrics name peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-file \
     peer-client-key-file peer-crl-file peer-key-file peer-trusted-ca-file proxy proxy-dial-timeout proxy-failure-wait \
     proxy-read-timeout proxy-refresh-interval proxy-write-timeout quota-backend-bytes raft-read-timeout \
     raft-write-timeout self-signed-cert-validity snapshot-catchup-entries snapshot-count tls-max-version \
     tls-min-version trusted-ca-file v2-deprecation wal-dir warning-apply-duration warning-unary-request-duration \
     watch-progress-notify-interval",
    "auto-tls client-cert-auth compact-hash-check-enabled discovery-insecure-skip-tls-verify \
     discovery-insecure-transport enable-distributed-tracing enable-grpc-gateway enable-lease-checkpoint \
     enable-lease-checkpoint-persist enable-log-rotation enable-pprof enable-v2 force-new-cluster \
     initial-corrupt-check initial-election-tick-advance memory-mlock peer-auto-tls peer-client-cert-auth \
     peer-skip-client-san-verification pre-vote socket-reuse-address socket-reuse-port stop-grpc-service-on-defrag \
     strict-reconfig-check txn-mode-write-with-shared-buffer unsafe-no-fsync",
];

#[test]
fn every_flag_of_etcd_is_accepted() {
    let value = |flag| match flag {
        "auth-token" => "simple",
        "auto-compaction-mode" => "revision",
        "initial-cluster-state" => "new",
        "log-format" => "json",
        "log-level" => "warn",
        "log-outputs" => "stderr",
        "logger" => "zap",
        "metrics" => "extensive",
        "tls-max-version" | "tls-min-version" => "TLS1.2",
        "watch-progress-notify-interval" | "grpc-keepalive-interval" | "grpc-keepalive-timeout" => "1m0.5s",
        _ => "10",
    };
    for prefix in ["--", "--experimental-"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        command.args(["node", "--version"]);
        for flag in ETCD_FLAGS[0].split(' ') {
            command.args([&format!("{prefix}{flag}"), value(flag)]);
        }
        command.args(ETCD_FLAGS[1].split(' ').map(|flag| format!("{prefix}{flag}")));
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_restore_can_bump_the_revision() {
    const ADDRESS: &str = "127.83.42.6:2379";
    let words =
        format!("--data-dir D --listen-client-urls http://{ADDRESS} --listen-peer-urls http://127.83.42.6:2380");
    let mut server = Server::start(folder(), &words, &[]);
    server.wait(ADDRESS);
    post(ADDRESS, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#);
    let restored = folder();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut client = MaintenanceClient::connect(format!("http://{ADDRESS}"))
            .await
            .expect("connected");
        let mut parts = client.snapshot(SnapshotRequest {}).await.expect("served").into_inner();
        let mut file = fs::File::create(restored.path().join("db")).expect("created");
        while let Some(part) = parts.message().await.expect("a part") {
            file.write_all(&part.blob).expect("written");
        }
    });
    drop(server);
    let restore = |flags: &str| {
        let words =
            format!("snapshot restore db --data-dir D --initial-advertise-peer-urls http://127.83.42.6:2380 {flags}");
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        let output = command.args(words.split(' ')).current_dir(restored.path()).output();
        output.expect("it runs").status.code()
    };
    assert_eq!(restore("--bump-revision 1000"), Some(64));
    assert_eq!(restore("--mark-compacted"), Some(64));
    assert_eq!(restore("--bump-revision 1000 --mark-compacted"), Some(0));

    let mut server = Server::start(restored, &words, &[]);
    server.wait(ADDRESS);
    let current = post(ADDRESS, "/v3/kv/range", r#"{"key": "Zm9v"}"#);
    assert!(
        current.contains(r#""revision":"1002""#) && current.contains(r#""mod_revision":"2""#),
        "{current}"
    );
    let earlier = post(ADDRESS, "/v3/kv/range", r#"{"key": "Zm9v", "revision": 1001}"#);
    assert!(earlier.contains("has been compacted"), "{earlier}");
    let next = post(ADDRESS, "/v3/kv/put", r#"{"key": "Zm9v"}"#);
    assert!(next.contains(r#""revision":"1003""#), "{next}");
}
