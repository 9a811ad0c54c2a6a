//! Checks that the modules of the large crates use only those below them, so that none is part of an import cycle.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use crate::tidy::product_code;

/// The layers of a crate.
struct Layers {
    /// The directory of its sources.
    source: &'static str,
    /// The modules in it, from the bottom up. Each may use only those before it.
    order: &'static [&'static str],
    /// The files and directories of the public API, which may use every layer.
    api: &'static [&'static str],
}

const HARNESS_LAYERS: Layers = Layers {
    source: "runner/harness/src/",
    order: &[
        "support",
        "verdict",
        "config",
        "checks",
        "output",
        "execution",
        "backend",
        "fixtures",
    ],
    api: &["lib.rs"],
};

const PROCESS_LAYERS: Layers = Layers {
    source: "worlds/process/src/",
    order: &[
        "support",
        "system",
        "hosts",
        "lifecycle",
        "clients",
        "observation",
        "faults",
        "cluster",
    ],
    api: &["lib.rs"],
};

const CRASH_LAYERS: Layers = Layers {
    source: "crash/src/",
    order: &[
        "plan",
        "symptom",
        "history",
        "nodes",
        "execution_record",
        "recording",
        "failed_state",
        "series",
        "explain",
        "picture",
        "saved",
        "finding",
        "results",
        "properties",
        "shared",
        "queue",
        "execute",
        "evaluate",
        "client",
        "recover",
        "tour",
        "workload",
        "search",
        "restart_saved",
        "report",
    ],
    api: &["lib.rs"],
};

const WORKLOAD_LAYERS: Layers = Layers {
    source: "workload/src/",
    order: &[
        "client",
        "ranges",
        "recorder",
        "register_settings",
        "rotation",
        "write_kind",
        "lie",
        "stored",
        "classify",
        "roles",
        "generator",
        "emulated_write",
        "etcd",
        "rpc",
        "worker",
        "append",
        "lease",
        "requests",
        "session",
        "drive",
        "watch",
        "definition",
        "kubernetes",
        "lock",
        "contended",
        "custom",
        "listing",
        "maelstrom",
        "register",
        "messages",
        "log",
    ],
    api: &["lib.rs", "builtin.rs"],
};

impl Layers {
    /// Returns true if a line uses a higher layer, or could hide that it does. `path` is relative to the sources.
    fn are_broken_by(&self, path: &str, line: &str) -> bool {
        let is_its_layer = |layer: &&str| path.starts_with(&format!("{layer}/")) || path == format!("{layer}.rs");
        let Some(layer) = self.order.iter().position(is_its_layer) else {
            return false;
        };

        // The root of the crate re-exports items of every layer, so a path through it has to name one.
        let depth = path.split('/').count() - usize::from(path.ends_with("/mod.rs"));
        let line = line.replace(&"super::".repeat(depth), "crate::");

        let is_allowed = |rest: &str| {
            let first = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next();
            first.is_some_and(|first| self.order[..=layer].contains(&first))
        };
        !line.split("crate::").skip(1).all(is_allowed)
    }
}

#[test]
fn layers_use_only_lower_ones() {
    for layers in [HARNESS_LAYERS, PROCESS_LAYERS, CRASH_LAYERS, WORKLOAD_LAYERS] {
        for (path, lines) in product_code(&[layers.source]) {
            let inside = path.strip_prefix(layers.source).expect("a file of the crate");
            let top = inside.split('/').next().expect("a name");
            assert!(
                layers.api.contains(&top) || layers.order.contains(&top.trim_end_matches(".rs")),
                "{path} is in no layer"
            );

            let mut product = lines.iter().take_while(|line| !line.ends_with("mod tests {"));
            assert_eq!(product.find(|line| layers.are_broken_by(inside, line)), None, "{path}");
        }
    }

    let breaks = |line| HARNESS_LAYERS.are_broken_by("checks/load.rs", line);
    assert!(breaks("use crate::backend::Test;") && breaks("use crate::Test;") && breaks("use super::super::Test;"));
    assert!(!breaks("use crate::config::Check;") && !breaks("use super::agreement;"));

    let breaks = |line| PROCESS_LAYERS.are_broken_by("hosts/mod.rs", line);
    assert!(breaks("use crate::cluster::Cluster;") && breaks("use super::Cluster;"));
    assert!(!breaks("use crate::system::System;"));

    let breaks = |line| CRASH_LAYERS.are_broken_by("finding.rs", line);
    assert!(breaks("use super::execute::ClusterExecutor;") && breaks("use super::{explain, search};"));
    assert!(!breaks("use super::symptom::Symptom;"));
}

/// The modules of the harness's `config/`, from the bottom up. Each is followed by the items that `config` re-exports from it.
const CONFIG_MODULES: &str = "check Check CheckResult History, model ExternalModel ModelCheck ModelResult, \
    client BoxClient ClientContext ClientFactory Node, fault Fault FaultTarget Injection, registry Entries Registry, quorum, \
    planted, settings RunConfig, accepted, search_table, nemesis, extensions, capabilities, spec, variation, resolve, schema";

/// Returns the position of the highest module of `config/` that a line names.
fn highest_config_module(line: &str) -> Option<usize> {
    let paths = line
        .split("crate::config::")
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(group) => group.split(", ").collect(),
            None => vec![rest],
        });
    paths.filter_map(config_module).max()
}

/// Returns the position of the module with which a path starts.
fn config_module(path: &str) -> Option<usize> {
    let first = path.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    CONFIG_MODULES
        .split(", ")
        .position(|names| names.split(' ').any(|name| name == first))
}

#[test]
fn config_modules_use_only_lower_ones() {
    let directory = "runner/harness/src/config/";
    for (path, lines) in product_code(&[directory]) {
        let inside = path.strip_prefix(directory).expect("a file of the directory");
        if inside == "mod.rs" {
            continue;
        }
        let own = config_module(inside).unwrap_or_else(|| panic!("add {path} to CONFIG_MODULES"));

        // In a module's first file, `super` is `config`.
        let is_first_file = inside.trim_end_matches("/mod.rs").split('/').count() == 1;
        let parent = if is_first_file { "super::" } else { "super::super::" };
        let mut product = lines.iter().take_while(|line| !line.ends_with("mod tests {"));
        let upward = product.find(|line| highest_config_module(&line.replace(parent, "crate::config::")) > Some(own));
        assert_eq!(upward, None, "{path}");
    }
    assert_eq!(
        highest_config_module("use crate::config::{Check, RunConfig};"),
        config_module("settings/mod.rs")
    );
}
