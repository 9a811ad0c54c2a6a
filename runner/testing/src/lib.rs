#![doc = include_str!("../README.md")]

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

/// A running cluster, which is stopped when this value is dropped.
#[derive(Debug)]
pub struct TestCluster {
    child: Child,
    endpoints: Vec<String>,
    runs: TempDir,
}

impl TestCluster {
    /// Starts a cluster with these flags of `tribunal cluster`, and waits until it serves requests.
    ///
    /// # Errors
    /// If the program is missing or the cluster does not start; its messages are on standard error.
    pub fn start(flags: &[&str]) -> io::Result<Self> {
        let runs = tempfile::tempdir()?;
        let mut child = Command::new(tribunal_executable())
            .args(["cluster", "--runs-dir"])
            .arg(runs.path())
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let read = BufReader::new(output).read_line(&mut line);
        let mut cluster = Self {
            child,
            endpoints: Vec::new(),
            runs,
        };
        read?;
        match line.trim_end().strip_prefix("endpoints: ") {
            Some(endpoints) => cluster.endpoints = endpoints.split(',').map(|at| format!("http://{at}")).collect(),
            None => return Err(io::Error::other("the cluster did not start")),
        }
        Ok(cluster)
    }

    /// Returns the client endpoint of each node, such as `http://127.0.0.1:2379`.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Runs a command on the cluster: `&["pause", "n1"]` does what `tribunal cluster pause n1` does.
    ///
    /// # Errors
    /// If the command fails, with the reason.
    pub fn act(&self, words: &[&str]) -> io::Result<()> {
        let output = Command::new(tribunal_executable())
            .arg("cluster")
            .args(words)
            .arg("--dir")
            .arg(self.runs.path().join("cluster/latest"))
            .output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // The program stops its nodes and exits. If it has exited already, only the wait remains.
        if let Ok(pid) = i32::try_from(self.child.id()) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        let _ = self.child.wait();
    }
}

fn tribunal_executable() -> OsString {
    std::env::var_os("TRIBUNAL").unwrap_or_else(|| "tribunal".into())
}
