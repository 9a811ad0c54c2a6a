//! A directory in which commands resolve their tests, without touching the rest of the machine.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

/// Stand-ins for programs. This `ssh` runs the remote command, which is its last argument, on this machine.
const PROGRAMS: [(&str, &str); 2] = [
    (
        "ssh",
        "for last; do :; done; cd; SSH_CONNECTION='127.0.0.1 1 127.0.0.1 22' exec sh -c \"$last\"",
    ),
    ("etcd", "echo 'etcd Version: 3.6.17'"),
];

pub(super) struct Workspace(TempDir);

impl Workspace {
    pub(crate) fn new() -> Self {
        let workspace = Self(tempfile::tempdir().expect("a directory"));
        workspace.write("blocked", "");

        fs::create_dir(workspace.path("bin")).expect("created");
        for (name, script) in PROGRAMS {
            let path = format!("bin/{name}");
            workspace.write(&path, &format!("#!/bin/sh\n{script}\n"));
            fs::set_permissions(workspace.path(&path), fs::Permissions::from_mode(0o755)).expect("it is ours");
        }

        workspace.add_failed_run();
        workspace
    }

    /// Makes a failed simulation look like a run on processes with default settings, which fit every system.
    fn add_failed_run(&self) {
        let flags = "--defect ack-before-quorum --nemesis none --nodes 3 --keys 3 --rate 20 --time-limit 1s --seed 1";
        let (code, output) = self.tribunal(&format!("run --world simulation {flags}"));
        assert_eq!(code, 1, "{output}");

        fs::create_dir(self.path("failed")).expect("created");
        for name in ["report.json", "schedule.json"] {
            self.write(
                &format!("failed/{name}"),
                &self.read(&format!("runs/run/latest/{name}")),
            );
        }
        let mut manifest: Value = serde_json::from_str(&self.read("runs/run/latest/run.json")).expect("JSON");
        manifest["config"] = json!({"seed": "1", "world": "process"});
        self.write("failed/run.json", &manifest.to_string());
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("read")
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    /// Runs Tribunal, and returns its exit code and its output.
    pub(crate) fn tribunal(&self, line: &str) -> (i32, String) {
        let output = Command::new(crate::support::program())
            .args(line.split(' '))
            .current_dir(&self.0)
            .env_clear()
            .env("HOME", self.0.path())
            .env("TRIBUNAL_OPTION_PASSWORD", "example-pw")
            .env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()))
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        (output.status.code().expect("an exit code"), text)
    }
}
