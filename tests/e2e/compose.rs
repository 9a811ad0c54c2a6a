//! Nodes that are the services of a Compose file. Each test runs a scenario of `compose/scenarios.sh` beside an engine
//! of its own, in namespaces without a route out (`.ci/sandbox`).
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::Path;
use std::process::Command;

use crate::support::{program, skip};

fn scenario(engine: &str, name: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sandbox = Command::new(root.join(".ci/sandbox"));
    sandbox.arg(engine).arg(root.join("tests/e2e/compose/scenarios.sh"));
    let output = sandbox.args([engine, name]).env("TRIBUNAL", program()).output();
    let output = output.expect("bash runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    match output.status.code() {
        Some(0) => print!("{text}"),
        Some(125) => skip(text.trim()),
        _ => panic!("{text}"),
    }
}

#[test]
fn under_docker_the_toy_passes_and_its_bug_is_found() {
    scenario("docker", "verdicts");
}

#[test]
fn under_podman_the_toy_passes_and_its_bug_is_found() {
    scenario("podman", "verdicts");
}

#[test]
fn under_docker_the_users_files_do_not_change() {
    scenario("docker", "private_files");
}

#[test]
#[ignore = "full tier: a second engine"]
fn under_podman_the_users_files_do_not_change() {
    scenario("podman", "private_files");
}

#[test]
#[ignore = "full tier: starts several projects"]
fn under_docker_no_multicast_and_no_proxy_crosses_a_partition() {
    scenario("docker", "no_way_around");
}

#[test]
#[ignore = "full tier: a second engine"]
fn under_podman_no_multicast_and_no_proxy_crosses_a_partition() {
    scenario("podman", "no_way_around");
}

#[test]
fn under_docker_declared_client_passes() {
    scenario("docker", "declared_client");
}

#[test]
fn under_docker_the_whole_project_is_started() {
    scenario("docker", "whole_project");
}

#[test]
#[ignore = "full tier: starts several projects"]
fn under_docker_a_failure_of_the_engine_is_a_harness_error() {
    scenario("docker", "engine_failures");
}

#[test]
#[ignore = "full tier: starts a cluster for each fault"]
fn under_docker_nothing_is_left_after_a_kill_during_each_fault() {
    scenario("docker", "killed");
}

#[test]
#[ignore = "full tier: starts several projects"]
fn under_docker_the_next_run_or_doctor_removes_abandoned_containers() {
    scenario("docker", "abandoned");
}

#[test]
fn under_docker_mistakes_are_reported_before_anything_starts() {
    scenario("docker", "rejected");
}
