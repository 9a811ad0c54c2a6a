//! `tribunal cluster` stays under control, whatever the application or a second cluster does.
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::program;

/// A running `tribunal cluster`. Its nodes die with it.
struct Cluster {
    child: Child,
    endpoints: Vec<String>,
}

impl Cluster {
    /// Starts a cluster; `None` if it exits instead.
    fn start(directory: &Path, flags: &[&str]) -> Option<Self> {
        let mut command = Command::new(program());
        command.arg("cluster").args(flags).current_dir(directory);
        let mut cluster = Self {
            child: command.stdout(Stdio::piped()).spawn().expect("started"),
            endpoints: Vec::new(),
        };
        let mut line = String::new();
        let output = cluster.child.stdout.take().expect("a pipe");
        BufReader::new(output).read_line(&mut line).expect("read");
        let endpoints = line.trim_end().strip_prefix("endpoints: ")?;
        cluster.endpoints = endpoints.split(',').map(str::to_owned).collect();
        Some(cluster)
    }

    fn post(&self, path: &str, body: &str) {
        let mut stream = TcpStream::connect(&self.endpoints[0]).expect("connected");
        write!(
            stream,
            "POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("read");
        assert!(response.contains(" 200 "), "{response}");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn control(directory: &Path, words: &str) -> String {
    let mut command = Command::new(program());
    let output = command
        .arg("cluster")
        .args(words.split(' '))
        .current_dir(directory)
        .output();
    let output = output.expect("it runs");
    assert!(
        output.status.success(),
        "{words}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until all nodes respond and one other than `former` leads. Returns its name.
fn wait_for_leader(directory: &Path, former: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let status = control(directory, "status");
        let leader = status.lines().find(|node| node.contains(" leader"));
        match leader.map(|node| &node[..2]) {
            Some(leader) if leader != former && !status.contains("not responding") => return leader.to_owned(),
            _ => assert!(Instant::now() < deadline, "{status}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn control_commands_work_without_nemesis_and_with_auth() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let cluster = Cluster::start(directory, &[]).expect("it starts");
    cluster.post("auth/user/add", r#"{"name": "root", "password": "secret"}"#);
    cluster.post("auth/user/grant", r#"{"user": "root", "role": "root"}"#);
    cluster.post("auth/enable", "{}");
    let first = wait_for_leader(directory, "");
    control(directory, "isolate leader");
    wait_for_leader(directory, &first);
    let is_isolated = |row: &str| row.starts_with(&first) && row.ends_with(" isolate");
    assert!(control(directory, "status").lines().any(is_isolated));
    control(directory, "heal");
    assert!(!control(directory, "status").lines().any(is_isolated));
    control(directory, "restart n1");
    wait_for_leader(directory, "");
}

#[test]
fn control_commands_target_newest_running_cluster() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let mut first = Cluster::start(directory, &["-n", "1"]).expect("it starts");
    let latest = || directory.join("runs/cluster/latest").read_link().expect("a link");
    let before = latest();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port().to_string();
    assert!(Cluster::start(directory, &["-n", "1", "--base-port", &port]).is_none());
    assert_eq!(latest(), before);

    let second = Cluster::start(directory, &["-n", "1"]).expect("it starts");
    assert!(control(directory, "status").contains(&second.endpoints[0]));
    drop(second);
    assert!(control(directory, "status").contains(&first.endpoints[0]));
    control(directory, "stop");
    assert!(first.child.wait().expect("it exits").success());
}
