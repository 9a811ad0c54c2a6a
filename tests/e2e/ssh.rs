//! Nodes on SSH hosts. `ssh/hosts.sh` makes three hosts in network namespaces, and `ssh/scenarios.sh` has the tests.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::Path;
use std::process::Command;

use crate::network::has_private_network;
use crate::support::{program, skip};

fn scenario(words: &str) {
    let has_tools = Command::new("ip").arg("-V").output().is_ok() && Path::new("/usr/sbin/sshd").exists();
    if !has_tools || !nix::unistd::geteuid().is_root() || !Path::new("/dev/fuse").exists() {
        return skip("SSH hosts need root, sshd, ip and /dev/fuse");
    }
    if !has_private_network() {
        return;
    }
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/ssh");
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(scripts.join("hosts.sh"));
    command.arg(scripts.join("scenarios.sh")).arg(program());
    let output = command.args(words.split(' ')).current_dir(&directory).output();
    let output = output.expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

#[test]
fn correct_store_passes_and_buggy_store_fails() {
    scenario("passes_and_finds_the_bug");
}

#[test]
#[ignore = "full tier: a further cluster on SSH hosts"]
fn unprivileged_user_can_inject_unprivileged_faults() {
    scenario("works_without_privileges");
}

#[test]
fn declared_client_passes() {
    scenario("declared_client");
}

#[test]
#[ignore = "full tier: starts several clusters on SSH hosts"]
fn taken_port_is_an_error_only_without_private_network() {
    scenario("reports_taken_port");
}

#[test]
#[ignore = "full tier: several clusters on SSH hosts"]
fn the_users_files_do_not_change() {
    scenario("leaves_the_users_files_alone");
}

#[test]
fn supports_host_with_noexec_home_and_port_forwarding() {
    scenario("uses_other_directories");
}

#[test]
fn bad_hosts_are_reported_before_anything_starts() {
    scenario("reports_bad_hosts_before_anything_starts");
}

/// One fault of each mechanism.
#[test]
#[ignore = "full tier: starts a cluster for each fault"]
fn hosts_are_cleaned_up_after_tribunal_is_killed() {
    scenario("leaves_nothing_when_killed kill pause slow-process isolate slow-sync clock-jump");
}

#[test]
#[ignore = "full tier: waits for the lease of the agent"]
fn hosts_are_cleaned_up_after_silent_connection_loss() {
    scenario("leaves_nothing_after_a_silent_loss");
}

#[test]
fn a_broken_connection_is_a_harness_error() {
    scenario("a_broken_connection_is_a_harness_error");
}
