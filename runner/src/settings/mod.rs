//! The settings of a run. They have the same names everywhere: as flags of `tribunal run`, in campaign files, in
//! `run.json`, and in [`TestBuilder::set`](crate::TestBuilder::set).

pub mod maelstrom;
mod network;
mod resolve;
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
use self::values::{PerNode, WorldName, nodes, per_node, positive_duration, rate, size};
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
    /// World to run in: `process` (real processes in real time) or `simulation`
    /// (the bundled store in virtual time, repeated exactly by its seed)
    #[arg(help_heading = CLUSTER, long, default_value = "process", value_enum, value_name = "WORLD")]
    world: WorldName,
    /// System under test: `builtin`, `etcd` from PATH, `etcd:3.6.17` (any version from
    /// 3.5 on, built if necessary), `etcd:/path/to/etcd`, or a file that describes
    /// your own, such as toy/store.toml (see `tribunal init`) [default: builtin]
    #[arg(help_heading = CLUSTER, long, value_name = "SYSTEM")]
    system: Option<String>,
    /// Number of nodes [default: 3, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, short, long, value_parser = nodes, value_name = "N")]
    nodes: Option<u16>,
    /// Workload of the clients; see `tribunal list workloads` [default: register, or one that shows the planted bug]
    #[arg(help_heading = CLIENTS, short, long)]
    workload: Option<String>,
    /// Number of keys that the workload uses [default: 10, in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    keys: Option<u32>,
    /// Size of the longest values; the others have an eighth of it, two eighths
    /// and so on [default: 0, just a number; in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, long, value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX), value_name = "BYTES")]
    value_bytes: Option<u32>,
    /// Number of clients, or 4n for four on each node [default: 4n, in simulation 5]
    #[arg(help_heading = CLIENTS, long, value_parser = per_node, value_name = "CLIENTS")]
    concurrency: Option<PerNode>,
    /// Operations per second of all clients together [default: 200, in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, short, long, value_parser = rate)]
    rate: Option<f64>,
    /// Length of the phase under faults [default: 30s, in simulation 60s]
    #[arg(help_heading = FAULTS, long, value_parser = positive_duration, value_name = "TIME")]
    time_limit: Option<Duration>,
    /// Time after which a client gives up an operation as indeterminate
    #[arg(help_heading = CLIENTS, long, default_value = "1s", value_parser = positive_duration, value_name = "TIME")]
    op_timeout: Duration,
    /// Faults to inject: groups such as `kill`, `pause`, `partition`, `membership`, single kinds, `all`, `none`, or a
    /// sequence such as `late-acks`; see `tribunal list faults` [default: kill, pause and the isolations; in simulation all]
    #[arg(help_heading = FAULTS, long, value_name = "KINDS")]
    nemesis: Option<String>,
    /// Mean time between the starts of two faults [default: 2s to 4s, so that every kind has its turn]
    #[arg(help_heading = FAULTS, long, value_parser = positive_duration, value_name = "TIME")]
    nemesis_interval: Option<Duration>,
    /// Let up to N faults be active at the same time, from 1 to 4 [default: 1, or that of the system file]
    #[arg(help_heading = FAULTS, long, value_parser = clap::value_parser!(u16).range(1..=tribunal_nemesis::OVERLAP_MAX.into()), value_name = "N")]
    overlap: Option<u16>,
    /// Targets that faults must avoid: `all`, `majority`, `leader` or a node, for every fault or for one, as in
    /// `kill:all,n1`. `none` removes the exclusions of the system file
    #[arg(help_heading = FAULTS, long, value_delimiter = ',', value_name = "TARGETS")]
    exclude: Vec<String>,
    /// Seed of the faults and requests [default: random, and printed]
    #[arg(help_heading = FAULTS, long)]
    seed: Option<u64>,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(help_heading = CLUSTER, long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// Let clients record false answers now and then, to see a
    /// violation in your own setup: `stale-read` or `lost-write`
    #[arg(help_heading = CLIENTS, long, value_name = "LIE")]
    lie: Option<Lie>,
    /// What happens to unsynced writes when a node is killed: `volatile` loses them, `real` leaves them to the system
    /// [default: volatile for the bundled store, that of the system file, or real]
    #[arg(help_heading = CLUSTER, long, value_name = "KIND")]
    disk: Option<String>,
    /// Network between the nodes: `private` gives each node its own host, `proxy` uses TCP proxies, and `auto` is private
    /// where this machine allows it [default: that of the system file, or proxy]
    #[arg(help_heading = CLUSTER, long, value_name = "MODE")]
    network: Option<tribunal_world_process::NetworkMode>,
    /// Version that nodes run for a while in the fault `upgrade`: `etcd:3.6.17`, or the path of a program
    #[arg(help_heading = FAULTS, long, value_name = "VERSION")]
    upgrade_to: Option<String>,
    /// Heartbeat interval of the nodes [default: 100ms, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = positive_duration, value_name = "TIME")]
    heartbeat_interval: Option<Duration>,
    /// Election timeout of the nodes [default: 500ms, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = positive_duration, value_name = "TIME")]
    election_timeout: Option<Duration>,
    /// Number of applied entries after which a node makes a snapshot, as in etcd [default: the system's own, 100000, or
    /// 10000 with etcd from 3.6 on; in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    snapshot_count: Option<u64>,
    /// Number of entries that stay in the log after a snapshot, for nodes that are slightly behind; for the bundled
    /// store and etcd from 3.6 on [default: 5000, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_name = "COUNT")]
    snapshot_catchup_entries: Option<u64>,
    /// Time within which each node must serve again after the faults are undone
    #[arg(help_heading = VERDICT, long, default_value = "15s", value_parser = positive_duration, value_name = "TIME")]
    liveness_bound: Duration,
    /// Number of operations that must end ok for the run to count [default: 10 for each second under faults]
    #[arg(help_heading = VERDICT, long, value_name = "COUNT")]
    min_ok: Option<u64>,
    /// Time limit of the checker; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value = "60s", value_parser = positive_duration, value_name = "TIME")]
    check_time: Duration,
    /// Memory limit of the checker; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    check_memory: u64,
    /// Limit of search steps; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    check_steps: u64,
    /// Do not inject errors into a valid history to see how many would be detected
    #[arg(help_heading = VERDICT, long)]
    no_sensitivity: bool,
    /// Folder for run directories
    #[arg(help_heading = RESULTS, long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    /// Name of the run's folder in --runs-dir
    #[arg(help_heading = RESULTS, long, default_value = "run", value_parser = plain_name)]
    name: String,
    /// Keep the nodes' data even if the run passes
    #[arg(help_heading = RESULTS, long)]
    keep_data: bool,
    /// End the run as soon as a violation is certain; faults are still undone, and the history judged and reported
    #[arg(help_heading = VERDICT, long)]
    fail_fast: bool,
}

/// Parses the name of a folder, which must not lead out of the folder above.
fn plain_name(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.starts_with('.') || !text.chars().all(plain) {
        return Err("expected letters, digits, `-`, `_` and `.`, not beginning with `.`".to_owned());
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

    /// Plants a bug, and sets the folder for run directories.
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

    /// Sets the folder for run directories.
    pub fn write_into(&mut self, runs_dir: PathBuf) {
        self.runs_dir = runs_dir;
    }

    /// Returns the settings of the run in `from`, with another
    /// folder for run directories; `system` replaces its system.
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
/// which may come from somebody else: a flag that names a file would write to it.
const SETTINGS: &[&str] = &[
    "concurrency",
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
            .with_context(|| format!("{} is not a run directory that can be repeated", from.display()))?;
        if let Some(system) = &self.system {
            manifest.config.insert("system".to_owned(), system.clone());
        } else if let Some(system) = manifest.config.get("system")
            && System::names_program(system)
        {
            bail!(
                "{} names a program to be tested; if you trust it, say so with --system {}",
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
                "{} names a program to be run; if you trust it, say so with --upgrade-to {}",
                path.display(),
                shell_word(version)
            );
        }
        let mut words = Vec::new();
        for (flag, value) in &manifest.config {
            if !SETTINGS.contains(&flag.as_str()) {
                bail!(
                    "{} sets --{flag}, which is no setting of a run; if you want it, give it on the command line",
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
