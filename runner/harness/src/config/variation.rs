//! The settings of a system that searches and tours vary, to make its rare work frequent.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use tribunal_workload::definition::Protocol;

use crate::config::RunConfig;
use crate::config::spec::RunSpec;

/// The settings of one tour. It has none that the user has made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SettingsVariation {
    /// Options of the system file, each as `NAME=VALUE`.
    pub options: Vec<String>,
    pub etcd_flags: Vec<String>,
    pub read_share: Option<f64>,
    pub delete_share: Option<f64>,
    pub value_bytes: Option<u32>,
}

impl SettingsVariation {
    pub fn draw(spec: &RunSpec, rng: &mut ChaCha8Rng) -> Self {
        let config = &spec.config;
        let mut variation = Self::default();
        for (name, values) in varied_options(config, &spec.checks.extensions.search.options) {
            let value = values.choose(rng).filter(|_| rng.random_bool(0.75));
            variation.options.extend(value.map(|value| format!("{name}={value}")));
        }

        if spec.system.takes_etcd_flags() {
            let flags = &mut variation.etcd_flags;
            let is_open = |name| !config.etcd_flag.iter().any(|flag| flag.contains(name));
            if config.snapshot_count.is_none() && is_open("snapshot-count") {
                flags.push(format!("--snapshot-count={}", if rng.random() { 50 } else { 200 }));
            }
            if config.snapshot_catchup_entries.is_none()
                && is_open("catchup-entries")
                && spec.system.takes_catchup_entries
            {
                flags.push("--snapshot-catchup-entries=40".to_owned());
            }
            for choices in etcd_flag_choices(config, spec.system.takes_catchup_entries) {
                flags.extend(choices.choose(rng).filter(|_| rng.random_bool(0.25)).cloned());
            }
        }

        // Only writes move a tour along.
        if spec.clients.workload.name() == "register" {
            variation.read_share = config.read_share.or(spec.system.read_share()).is_none().then_some(0.2);
            if spec.clients.factory.protocol() == Protocol::Etcd {
                variation.delete_share = config.delete_share.is_none().then_some(0.1);
                variation.value_bytes = (spec.clients.value_bytes == 0 && rng.random_bool(0.25)).then_some(8_192);
            }
        }
        variation
    }

    /// Returns a sentence with a space before it that names the settings of the nodes, or nothing if there are none.
    pub fn describe(&self) -> String {
        match self.options.iter().chain(&self.etcd_flags).join(" ").as_str() {
            "" => String::new(),
            settings => format!(" The store ran with {settings}."),
        }
    }
}

/// Returns the values of each option that varies. One that the user has chosen does not.
pub fn varied_options(config: &RunConfig, options: &BTreeMap<String, Vec<String>>) -> BTreeMap<String, Vec<String>> {
    let given = config.system().split_once(':').map_or("", |(_, options)| options);
    let mut options = options.clone();
    options.retain(|name, _| !given.split(',').any(|pair| pair.split('=').next() == Some(name)));
    options
}

/// Adds options to a value of `--system`.
pub fn with_options(system: &str, options: &[String]) -> String {
    let separator = if system.contains(':') { ',' } else { ':' };
    format!("{system}{separator}{}", options.join(","))
}

/// Returns the choices for the settings of etcd that the user has not made. Since 3.6, no flag is experimental.
pub fn etcd_flag_choices(base: &RunConfig, is_at_least_3_6: bool) -> Vec<Vec<String>> {
    let prefix = if is_at_least_3_6 { "" } else { "experimental-" };
    let settings: [(&str, &str, &[&str]); 4] = [
        ("", "backend-batch-interval", &["2ms", "2s"]),
        ("", "backend-batch-limit", &["1", "10"]),
        (prefix, "compaction-batch-limit", &["1", "10"]),
        ("", "pre-vote", &["false"]),
    ];
    let is_etcd = base.system().split(':').next() == Some("etcd");
    let is_open = |name: &str| is_etcd && !base.etcd_flag.iter().any(|flag| flag.contains(name));
    let open = settings.into_iter().filter(|(_, name, _)| is_open(name));
    open.map(|(prefix, name, values)| values.iter().map(|value| format!("--{prefix}{name}={value}")).collect())
        .collect()
}
