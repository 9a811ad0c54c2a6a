//! Nodes that are the services of a Compose file. Each test runs a scenario of `compose/scenarios.sh` beside an engine
//! of its own, in namespaces without a route out (`tests/scripts/sandbox`).
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::Path;
use std::process::Command;

use crate::support::{program, skip};

fn scenario(engine: &str, name: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sandbox = Command::new(root.join("tests/scripts/sandbox"));
    sandbox.arg(engine).arg(root.join("tests/e2e/compose/scenarios.sh"));
    let output = sandbox.args([engine, name]).env("TRIBUNAL", program()).output();
    let output = output.expect("bash runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    match output.status.code() {
        Some(0) => print!("{text}"),
        Some(125) => skip(text.trim()),
        _ => panic!("{text}"),
    }
}

#[test]
fn under_docker_correct_store_passes_and_buggy_store_fails() {
    scenario("docker", "verdicts");
}

#[test]
fn under_podman_correct_store_passes_and_buggy_store_fails() {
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
fn under_docker_partition_blocks_multicast_and_proxies() {
    scenario("docker", "no_way_around");
}

#[test]
#[ignore = "full tier: a second engine"]
fn under_podman_partition_blocks_multicast_and_proxies() {
    scenario("podman", "no_way_around");
}

#[test]
fn under_docker_declared_client_passes() {
    scenario("docker", "declared_client");
}

#[test]
fn under_docker_all_compose_services_are_started() {
    scenario("docker", "whole_project");
}

#[test]
#[ignore = "full tier: starts several projects"]
fn under_docker_engine_failure_is_harness_error() {
    scenario("docker", "engine_failures");
}

#[test]
#[ignore = "full tier: starts a cluster for each fault"]
fn under_docker_killed_run_cleans_up_during_any_fault() {
    scenario("docker", "killed");
}

#[test]
#[ignore = "full tier: starts several projects"]
fn under_docker_the_next_run_or_doctor_removes_abandoned_containers() {
    scenario("docker", "abandoned");
}

#[test]
#[ignore = "full tier: many starts of containers"]
fn under_docker_invalid_config_is_rejected_before_start() {
    scenario("docker", "rejected");
}
