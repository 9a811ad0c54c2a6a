//! The messages between nodes in a finding, on a store that takes a late reply for that of a later request.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tribunal_history::Record as _;
use tribunal_reports::{ArrowKind, LaneStep, NodeLanes};

use crate::network::has_private_network;
use crate::reference_store::{python, tribunal};

const RUN: &str = "run --system store.toml --nemesis hold --time-limit 10s --rate 50 --min-ok 1 --op-timeout 10s \
    --no-sensitivity --seed 1 --fail-fast";

/// The value of the store's only option. It is in the path of each request between the nodes.
const VALUE: &str = "part-of-each-path";

/// Lets the store fail with this name for its option, and returns the run directory.
fn fail(option: &str) -> Option<(TempDir, PathBuf)> {
    let python = python().filter(|_| has_private_network())?;
    let file = include_str!("messages/store.toml").replace("python3", &python);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("store.toml"), file.replace("prefix", option)).expect("written");
    fs::write(dir.path().join("server.py"), include_str!("messages/server.py")).expect("written");

    tribunal(dir.path(), 1, RUN);
    let run = dir.path().join("runs/run/latest");
    Some((dir, run))
}

fn all_steps(run: &Path) -> Vec<LaneStep> {
    let lanes = (1..).map_while(|number| NodeLanes::load(&run.join(format!("findings/{number}/lanes.json"))).ok());
    lanes.flat_map(|lanes| lanes.steps).collect()
}

fn has_value(file: PathBuf) -> bool {
    String::from_utf8_lossy(&fs::read(file).expect("a file")).contains(VALUE)
}

#[test]
fn finding_shows_held_http_messages_and_run_keeps_their_packets() {
    let Some((_dir, run)) = fail("prefix") else { return };

    let steps = all_steps(&run);
    let mut late = steps
        .iter()
        .filter(|step| step.arrow.is_some_and(|arrow| arrow.kind == ArrowKind::Late));
    assert!(
        late.any(|step| step.text.contains(&format!(" /copy/{VALUE}”"))),
        "{steps:#?}"
    );

    let page = fs::read_to_string(run.join("report.html")).expect("a page");
    assert!(page.contains("f-arrow late") && page.contains("<li>During "));
    assert!(has_value(run.join("traffic.pcap")));
}

#[test]
fn secret_is_in_no_label_and_no_packet() {
    let Some((_dir, run)) = fail("token") else { return };

    let steps = all_steps(&run);
    assert!(steps.iter().any(|step| step.text.contains("/copy/...")), "{steps:#?}");
    for name in ["traffic.pcap", "report.html", "report.json", "findings/1/lanes.json"] {
        assert!(!has_value(run.join(name)), "{name}");
    }
}
