//! `--url s3://` against the toy bucket in `s3/server.py`: verdicts, cleanup and secrets.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::{Record as _, Report};

use crate::support::{program, skip};

const KEY: &str = "KEYzq7f3";
const SECRET: &str = "SECRETzq7f3";

/// A toy server, and a directory for runs.
struct Bucket {
    server: Child,
    address: String,
    dir: tempfile::TempDir,
    state_before: String,
}

impl Bucket {
    /// Returns `None` if the machine cannot run it.
    fn start(mode: &str) -> Option<Self> {
        let mut command = Command::new("python3");
        command.args([concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/s3/server.py"), mode]);
        let Ok(mut server) = command.env("ACCESS_KEY", KEY).stdout(Stdio::piped()).spawn() else {
            skip("there is no python3");
            return None;
        };
        let port = BufReader::new(server.stdout.take()?).lines().next();
        let mut bucket = Self {
            server,
            address: format!("127.0.0.1:{}", port.expect("a line").expect("a port")),
            dir: tempfile::tempdir().expect("a directory"),
            state_before: String::new(),
        };
        bucket.state_before = bucket.state();
        Some(bucket)
    }

    /// Returns every object, version and delete marker.
    fn state(&self) -> String {
        let mut stream = TcpStream::connect(&self.address).expect("the server runs");
        stream.write_all(b"GET /state HTTP/1.0\r\n\r\n").expect("sent");
        let mut state = String::new();
        stream.read_to_string(&mut state).expect("a response");
        assert!(state.contains("dir/photo"), "{state}");
        state
    }

    /// Starts a run that sees none of the user's AWS settings. `login` goes into the URL.
    fn spawn(&self, login: &str, parameters: &str, flags: &str) -> Child {
        let url = format!("s3://{login}bucket/dir?endpoint=http://{}{parameters}", self.address);
        let mut command = Command::new(program());
        command.env_clear().current_dir(&self.dir);
        command.envs([("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        command.args(["run", "--url", &url]).args(flags.split_whitespace());
        command.args("--seed 1 --op-timeout 30s --min-ok 1 --json".split(' '));
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        child.expect("the binary runs")
    }

    /// Waits for a run, and checks that it left no object and no secret.
    #[track_caller]
    fn finish(&self, run: Child, code: i32) -> Output {
        let output = run.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert_eq!(self.state(), self.state_before);
        assert!(!text.contains("zq7f3"), "{text}");
        assert_no_secret(self.dir.path());
        output
    }

    #[track_caller]
    fn run(&self, parameters: &str, flags: &str, code: i32) -> Report {
        // A run that must fail continues until it does, however slow the machine is.
        let limit = if code == 1 {
            "2m --fail-fast"
        } else {
            "2s --allow-untested swaps,exercised"
        };
        let run = self.spawn(
            &format!("{KEY}:{SECRET}@"),
            parameters,
            &format!("--time-limit {limit} {flags}"),
        );
        Report::from_json(&String::from_utf8_lossy(&self.finish(run, code).stdout)).expect("a report")
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.server.kill().and_then(|()| self.server.wait()).expect("it stops");
    }
}

fn assert_no_secret(path: &Path) {
    if path.is_dir() {
        for entry in path.read_dir().expect("a directory") {
            assert_no_secret(&entry.expect("an entry").path());
        }
        return;
    }
    let unpacked = Command::new("gzip").arg("-cdf").arg(path).output().expect("gzip runs");
    let text = format!("{} {}", path.display(), String::from_utf8_lossy(&unpacked.stdout));
    assert!(
        unpacked.status.success() && !text.contains("zq7f3"),
        "{}",
        path.display()
    );
}

#[test]
fn correct_bucket_passes_and_is_cleaned_up() {
    for (mode, workload) in [("versioned", "register"), ("unlisted-versions", "listing")] {
        let Some(bucket) = Bucket::start(mode) else { return };
        let report = bucket.run("", &format!("-w {workload}"), 0);
        let server = report.properties.iter().find(|property| property.id == "server");
        let has_all_methods = server.is_some_and(|server| !server.detail.contains("not "));
        assert!(has_all_methods, "{server:?}");
    }
}

#[test]
fn ignored_preconditions_are_violation_unless_disabled() {
    let Some(bucket) = Bucket::start("ignores-conditions") else {
        return;
    };
    // With one client, the seed alone decides that a create meets an existing object.
    bucket.run("", "--concurrency 1 --rate 1000", 1);
    let report = bucket.run("&conditional=off", "--concurrency 1 --rate 1000", 0);
    assert!(report.operations.iter().all(|counts| counts.function != "cas"));
}

#[test]
#[ignore = "full tier: many runs"]
fn wrong_conditional_request_result_is_violation() {
    for (mode, property) in [
        ("never-matches", "conditions"),
        ("tombstones", "conditions"),
        ("ignores-delete", "conditions"),
        ("matches-absent", "linearizable"),
        ("ignores-copy", "linearizable"),
        ("ignores-upload", "linearizable"),
    ] {
        let Some(bucket) = Bucket::start(mode) else { return };
        let report = bucket.run("", "--concurrency 1 --rate 500", 1);
        assert!(
            report.findings.iter().any(|finding| finding.property == property),
            "{mode}"
        );
    }
}

#[test]
fn a_stale_listing_is_a_violation() {
    let Some(bucket) = Bucket::start("stale-listing") else {
        return;
    };
    assert!(!bucket.run("", "-w listing --concurrency 1", 1).findings.is_empty());
}

#[test]
fn put_with_dropped_connection_is_indeterminate() {
    let Some(bucket) = Bucket::start("cuts") else { return };
    let report = bucket.run("", "--keys 2", 0);
    assert!(report.operations.iter().any(|counts| counts.info > 0));
}

#[test]
fn an_interrupted_run_removes_its_objects() {
    let Some(bucket) = Bucket::start("versioned") else {
        return;
    };
    let mut run = bucket.spawn("", "", "--time-limit 10m");
    // The bucket has such an object from the start.
    while bucket.state().matches("-k0").count() < 2 {
        assert_eq!(run.try_wait().expect("a status"), None);
    }
    kill(Pid::from_raw(run.id().cast_signed()), Signal::SIGINT).expect("it runs");
    bucket.finish(run, 130);
}

#[test]
fn bad_credentials_or_permissions_are_reported_before_run() {
    for (mode, login, expected) in [
        ("correct", "OTHERzq7f3:x@", "403 InvalidAccessKeyId"),
        ("read-only", "", "403 AccessDenied"),
    ] {
        let Some(bucket) = Bucket::start(mode) else { return };
        let output = bucket.finish(bucket.spawn(login, "", ""), 64);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(text.contains(expected), "{text}");
        assert!(!bucket.dir.path().join("runs").exists());
    }
}
