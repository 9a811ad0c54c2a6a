//! The settings of a run. They have the same names everywhere: as flags of `tribunal run`, in campaign files, in
//! `run.json`, and in [`TestBuilder::set`](crate::TestBuilder::set).

pub mod maelstrom;
mod network;
mod resolve;
mod ssh;
pub mod values;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, FromArgMatches as _};
use tribunal_history::{Manifest, Record as _};
use tribunal_workload::Lie;
use tribunal_world_process::System;

pub(crate) use self::resolve::Selection;
pub use self::resolve::draw_seed;
use self::values::{PerNode, WorldName, duration_with_unit, nodes, per_node, positive_duration, rate, size};
use crate::plan::shell_word;

/// Largest value that can be requested, far below the 1.5 MiB that a request to etcd may have by default.
const VALUE_BYTES_MAX: i64 = 1 << 16;

/// Headings of the groups of flags in the help.
const CLUSTER: &str = "Cluster";
const CLIENTS: &str = "Clients";
const FAULTS: &str = "Faults";
const VERDICT: &str = "Verdict";
const RESULTS: &str = "Results";

/// The settings of a run before defaults are filled in. [`Settings::test`] resolves them.
#[derive(Clone, Debug, Args)]
pub struct Settings {
    /// Where to run the cluster
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, default_value = "process", value_enum, value_name = "WORLD")]
    world: WorldName,
    /// System to test: `builtin`, `etcd`, another name from `tribunal list systems`, or a system file [default:
    /// builtin]
    ///
    /// `etcd` is the one in PATH. `etcd:3.6.17` selects any release from 3.5 on and builds it if necessary, and
    /// `etcd:/path/to/etcd` selects a binary. To write a system file for your own store, start with `tribunal init`.
    #[arg(help_heading = CLUSTER, long, value_name = "SYSTEM")]
    system: Option<String>,
    /// Number of nodes [default: 3; in simulation, chosen by the seed]
    #[arg(help_heading = CLUSTER, short, long, value_parser = nodes, value_name = "N")]
    nodes: Option<u16>,
    /// What the clients do; see `tribunal list workloads` [default: register]
    ///
    /// With --defect or a system file, the default is a workload that suits it.
    #[arg(help_heading = CLIENTS, short, long)]
    workload: Option<String>,
    /// Number of keys that the workload uses [default: 10; in simulation, chosen by the seed]
    #[arg(help_heading = CLIENTS, hide_short_help = true, long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    keys: Option<u32>,
    /// Maximum size of a value. The size of each value is a multiple of one eighth of this maximum [default: 0, which
    /// writes plain numbers; in simulation, chosen by the seed]
    #[arg(help_heading = CLIENTS, hide_short_help = true, long, value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX), value_name = "BYTES")]
    value_bytes: Option<u32>,
    /// Number of clients; `4n` means four per node [default: 4n; 2n for a system file; 5 in simulation]
    #[arg(help_heading = CLIENTS, long, value_parser = per_node, value_name = "CLIENTS")]
    concurrency: Option<PerNode>,
    /// Total operations per second [default: 200; in simulation, chosen by the seed]
    #[arg(help_heading = CLIENTS, short, long, value_parser = rate)]
    rate: Option<f64>,
    /// How long to run the workload under faults, such as `90` (seconds) or `5m` [default: 30s; 60s in simulation]
    #[arg(help_heading = FAULTS, visible_alias = "duration", long, value_parser = positive_duration, value_name = "TIME")]
    time_limit: Option<Duration>,
    /// Client timeout; an operation that times out is indeterminate
    #[arg(help_heading = CLIENTS, hide_short_help = true, long, default_value = "1s", value_parser = positive_duration, value_name = "TIME")]
    op_timeout: Duration,
    /// Faults to inject, such as `kill,partition`, `all` or `none`; see `tribunal list faults`
    ///
    /// Separate faults and groups of faults with commas, or name one sequence such as `late-acks`. By default, nodes
    /// are killed, paused and isolated. A system file adds link delays and its own faults. Simulation injects all
    /// faults.
    #[arg(help_heading = FAULTS, visible_alias = "faults", long, value_name = "FAULTS")]
    nemesis: Option<String>,
    /// Mean time from the start of one fault to the next [default: 2s to 4s, so that every kind gets a turn]
    #[arg(help_heading = FAULTS, visible_alias = "fault-interval", hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    nemesis_interval: Option<Duration>,
    /// Let up to N faults be active at the same time, from 1 to 4 [default: 1, or that of the system file]
    #[arg(help_heading = FAULTS, long, value_parser = clap::value_parser!(u16).range(1..=tribunal_nemesis::OVERLAP_MAX.into()), value_name = "N")]
    overlap: Option<u16>,
    /// Targets that faults must avoid: `all`, `majority`, `leader` or a node. A prefix limits one target to one fault:
    /// with `kill:all,n1`, no kill hits all nodes, and no fault hits n1. `none` removes the exclusions of the system
    /// file
    #[arg(help_heading = FAULTS, long, value_delimiter = ',', value_name = "TARGETS")]
    exclude: Vec<String>,
    /// Start a fault on an event, as in `kill before rename *.snap` or `pause on log became leader`. `crash-points`
    /// finds the events and tries the rarest first. Can be repeated [default: the triggers of the system file]
    #[arg(help_heading = FAULTS, long, value_delimiter = '\n', value_name = "TRIGGER")]
    trigger: Vec<String>,
    /// Seed for the faults and requests [default: random]
    #[arg(help_heading = FAULTS, long)]
    seed: Option<u64>,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// Make clients occasionally record a false result, to confirm that your setup detects it: `stale-read` or
    /// `lost-write`
    #[arg(help_heading = CLIENTS, hide_short_help = true, long, value_name = "LIE")]
    lie: Option<Lie>,
    /// Whether killing a node loses its unsynced writes: `volatile` (lost) or `real` (kept) [default: volatile for the
    /// bundled store; otherwise as in the system file, or real]
    #[arg(help_heading = CLUSTER, long, value_name = "KIND")]
    disk: Option<String>,
    /// Network between the nodes: `private` gives each node its own host, `proxy` uses TCP proxies, and `auto` is private
    /// where this machine allows it [default: that of the system file, or proxy]
    #[arg(help_heading = CLUSTER, long, value_name = "MODE")]
    network: Option<tribunal_world_process::NetworkMode>,
    /// Version that the `upgrade` fault switches nodes to: `etcd:3.6.17`, or the path of a program
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_name = "VERSION")]
    upgrade_to: Option<String>,
    /// Heartbeat interval of the nodes [default: 100ms; in simulation, chosen by the seed]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = duration_with_unit, value_name = "TIME")]
    heartbeat_interval: Option<Duration>,
    /// Election timeout of the nodes [default: 500ms; in simulation, chosen by the seed]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = duration_with_unit, value_name = "TIME")]
    election_timeout: Option<Duration>,
    /// Number of applied entries between snapshots, as in etcd [default: 100000, or 10000 for etcd 3.6 and later; in
    /// simulation, chosen by the seed]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    snapshot_count: Option<u64>,
    /// Number of log entries kept after a snapshot for slow followers; needs the bundled store or etcd 3.6 or later
    /// [default: 5000; in simulation, chosen by the seed]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_name = "COUNT")]
    snapshot_catchup_entries: Option<u64>,
    /// Consistency model to check; see `tribunal list models` [default: that of the system file, or the strongest]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_name = "MODEL")]
    consistency: Option<String>,
    /// How soon every node must serve requests again after the faults are repaired [default: 15s, or that of the system
    /// file]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    liveness_bound: Option<Duration>,
    /// Minimum number of successful operations for a pass [default: 10 per second of --time-limit, fewer at low rates]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_name = "COUNT")]
    min_ok: Option<u64>,
    /// Time limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value = "60s", value_parser = positive_duration, value_name = "TIME")]
    check_time: Duration,
    /// Memory limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    check_memory: u64,
    /// Step limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    check_steps: u64,
    /// Skip the sensitivity test, which adds errors to a valid history and counts how many the checker finds
    #[arg(help_heading = VERDICT, hide_short_help = true, long)]
    no_sensitivity: bool,
    /// Directory that holds the runs
    #[arg(help_heading = RESULTS, long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    /// Subdirectory of --runs-dir for this run
    #[arg(help_heading = RESULTS, hide_short_help = true, long, default_value = "run", value_parser = plain_name)]
    name: String,
    /// Keep the nodes' data directories even if the run passes
    #[arg(help_heading = RESULTS, hide_short_help = true, long)]
    keep_data: bool,
    /// Stop at the first violation, then check and report as usual
    #[arg(help_heading = VERDICT, long)]
    fail_fast: bool,
}

/// Parses the name of a directory, which must not lead out of the directory above.
fn plain_name(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.starts_with('.') || !text.chars().all(plain) {
        return Err("use only letters, digits, `-`, `_` and `.`, and do not start with `.`".to_owned());
    }
    Ok(text.to_owned())
}

impl Settings {
    /// Returns the system under test, as `--system` names it.
    fn system(&self) -> &str {
        self.system.as_deref().unwrap_or("builtin")
    }

    /// Parses our own `words`; all other flags have their defaults.
    pub fn from_words(words: &[&str]) -> Self {
        Self::parse_words(words.iter().map(ToString::to_string)).expect("our own words are valid")
    }

    /// Plants a bug, and sets the directory for run directories.
    pub fn plant(&mut self, defect: &str, runs_dir: PathBuf) {
        self.defect = vec![defect.to_owned()];
        self.runs_dir = runs_dir;
    }

    /// Parses `words`; all other flags have their defaults.
    ///
    /// # Errors
    /// If they contain anything but flags of `tribunal run`.
    pub fn parse_words(words: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        Self::parse(words.into_iter().map(OsString::from).collect(), false)
    }

    /// Like [`Settings::parse_words`], but a later flag replaces an earlier one.
    pub(crate) fn parse_overriding(words: impl Iterator<Item = OsString>) -> anyhow::Result<Self> {
        Self::parse(words.collect(), true)
    }

    fn parse(words: Vec<OsString>, overrides: bool) -> anyhow::Result<Self> {
        let command = clap::Command::new("run")
            .no_binary_name(true)
            .args_override_self(overrides);
        let matches = Self::augment_args(command).try_get_matches_from(words)?;
        Ok(Self::from_arg_matches(&matches)?)
    }

    /// Sets the directory for run directories.
    pub fn write_into(&mut self, runs_dir: PathBuf) {
        self.runs_dir = runs_dir;
    }

    /// Returns the settings of the run in `from`, with another
    /// directory for run directories; `system` replaces its system.
    ///
    /// # Errors
    /// Like `--from`: if it is no run directory, or names a program and `system` does not.
    pub fn of_run(from: &Path, system: Option<String>, runs_dir: PathBuf) -> anyhow::Result<Self> {
        let mut args = Self::from_words(&[]);
        args.system = system;
        args.runs_dir = runs_dir;
        args.repeating(from)
    }

    /// Returns the same settings with this seed.
    pub fn with_seed(&self, seed: u64) -> Self {
        Self {
            seed: Some(seed),
            ..self.clone()
        }
    }
}

/// The flags that a run records. Nothing else is taken from a run directory,
/// which may come from another person: a flag that names a file would write to it.
const SETTINGS: &[&str] = &[
    "concurrency",
    "consistency",
    "defect",
    "disk",
    "election-timeout",
    "exclude",
    "heartbeat-interval",
    "keys",
    "lie",
    "liveness-bound",
    "min-ok",
    "nemesis",
    "nemesis-interval",
    "network",
    "nodes",
    "op-timeout",
    "overlap",
    "rate",
    "seed",
    "snapshot-catchup-entries",
    "snapshot-count",
    "system",
    "time-limit",
    "trigger",
    "upgrade-to",
    "value-bytes",
    "workload",
    "world",
];

impl Settings {
    /// Returns the settings of the run in `from`, with the system and the output options of these settings.
    ///
    /// # Errors
    /// If it is not a run directory, or names a program that these settings do not name.
    pub fn repeating(&self, from: &Path) -> anyhow::Result<Settings> {
        let path = from.join("run.json");
        let mut manifest = Manifest::load_within(from, "run.json")
            .with_context(|| format!("{} is not a run directory", from.display()))?;
        if let Some(system) = &self.system {
            manifest.config.insert("system".to_owned(), system.clone());
        } else if let Some(system) = manifest.config.get("system")
            && System::names_program(system)
        {
            bail!(
                "{} names a program to test; if you trust it, add --system {}",
                path.display(),
                shell_word(system)
            );
        }
        if let Some(version) = &self.upgrade_to {
            manifest.config.insert("upgrade-to".to_owned(), version.clone());
        } else if let Some(version) = manifest.config.get("upgrade-to")
            && System::names_program(&format!("etcd:{}", version.trim_start_matches("etcd:")))
        {
            bail!(
                "{} names a program to run; if you trust it, add --upgrade-to {}",
                path.display(),
                shell_word(version)
            );
        }
        let mut words = Vec::new();
        for (flag, value) in &manifest.config {
            if !SETTINGS.contains(&flag.as_str()) {
                bail!(
                    "{} sets --{flag}, which a run directory cannot set; pass it on the command line instead",
                    path.display()
                );
            }
            words.push(format!("--{flag}={value}"));
        }
        let mut restored = Settings::parse_words(words)
            .with_context(|| format!("{} has settings that this version does not know", path.display()))?;
        restored.keep_data = self.keep_data;
        restored.no_sensitivity = self.no_sensitivity;
        restored.fail_fast = self.fail_fast;
        restored.runs_dir = self.runs_dir.clone();
        Ok(restored)
    }
}
