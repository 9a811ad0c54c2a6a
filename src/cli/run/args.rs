//! The flags of `tribunal run`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, FromArgMatches as _};
use tribunal_history::{Manifest, Record as _};
use tribunal_workload::Lie;

use crate::cli::values::{PerNode, WorldName, nodes, per_node, positive_duration, rate, size};
use tribunal_runner::outcome::FailOn;
use tribunal_runner::plan::shell_word;
use tribunal_world_process::System;

/// Largest value that can be requested, far below the 1.5 MiB that a request to etcd may have by default.
const VALUE_BYTES_MAX: i64 = 1 << 16;

/// Headings of the groups of flags in the help.
const CLUSTER: &str = "Cluster";
const CLIENTS: &str = "Clients";
const FAULTS: &str = "Faults";
const VERDICT: &str = "Verdict";
const RESULTS: &str = "Results";

/// Flags of `tribunal run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// World to run in: `process` (real processes in real time) or `simulation`
    /// (the bundled store in virtual time, repeated exactly by its seed)
    #[arg(help_heading = CLUSTER, long, default_value = "process", value_enum, value_name = "WORLD")]
    pub(super) world: WorldName,
    /// System under test: `builtin`, `etcd` from PATH, `etcd:3.6.17` (any version from
    /// 3.5 on, built if necessary), `etcd:/path/to/etcd`, or a file that describes
    /// your own, such as toy/store.toml (see `tribunal init`) [default: builtin]
    #[arg(help_heading = CLUSTER, long, value_name = "SYSTEM")]
    pub(super) system: Option<String>,
    /// Number of nodes [default: 3, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, short, long, value_parser = nodes, value_name = "N")]
    pub(super) nodes: Option<u16>,
    /// Workload of the clients; see `tribunal list workloads` [default: register, or one that shows the planted bug]
    #[arg(help_heading = CLIENTS, short, long)]
    pub(super) workload: Option<String>,
    /// Number of keys that the workload uses [default: 10, in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) keys: Option<u32>,
    /// Size of the longest values; the others have an eighth of it, two eighths
    /// and so on [default: 0, just a number; in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, long, value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX), value_name = "BYTES")]
    pub(super) value_bytes: Option<u32>,
    /// Number of clients, or 4n for four on each node [default: 4n, in simulation 5]
    #[arg(help_heading = CLIENTS, long, value_parser = per_node, value_name = "CLIENTS")]
    pub(super) concurrency: Option<PerNode>,
    /// Operations per second of all clients together [default: 200, in simulation drawn from the seed]
    #[arg(help_heading = CLIENTS, short, long, value_parser = rate)]
    pub(super) rate: Option<f64>,
    /// Length of the phase under faults [default: 30s, in simulation 60s]
    #[arg(help_heading = FAULTS, long, value_parser = positive_duration, value_name = "TIME")]
    pub(super) time_limit: Option<Duration>,
    /// Time after which a client gives up an operation as indeterminate
    #[arg(help_heading = CLIENTS, long, default_value = "1s", value_parser = positive_duration, value_name = "TIME")]
    pub(super) op_timeout: Duration,
    /// Faults to inject: groups such as `kill`, `pause`, `partition`, `membership`, single kinds, `all`, `none`, or a
    /// sequence such as `late-acks`; see `tribunal list faults` [default: kill, pause and the isolations; in simulation all]
    #[arg(help_heading = FAULTS, long, value_name = "KINDS")]
    pub(super) nemesis: Option<String>,
    /// Mean time between the starts of two faults [default: 2s to 4s, so that every kind has its turn]
    #[arg(help_heading = FAULTS, long, value_parser = positive_duration, value_name = "TIME")]
    pub(super) nemesis_interval: Option<Duration>,
    /// Seed of the faults and requests [default: random, and printed]
    #[arg(help_heading = FAULTS, long)]
    pub(super) seed: Option<u64>,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(help_heading = CLUSTER, long, value_delimiter = ',', value_name = "NAME")]
    pub(super) defect: Vec<String>,
    /// Let clients record false answers now and then, to see a
    /// violation in your own setup: `stale-read` or `lost-write`
    #[arg(help_heading = CLIENTS, long, value_name = "LIE")]
    pub(super) lie: Option<Lie>,
    /// What happens to unsynced writes when a node is killed: `volatile` loses them, `real` leaves them to the system
    /// [default: volatile for the bundled store, real for others]
    #[arg(help_heading = CLUSTER, long, value_name = "KIND")]
    pub(super) disk: Option<String>,
    /// Version that nodes run for a while in the fault `upgrade`: `etcd:3.6.17`, or the path of a program
    #[arg(help_heading = FAULTS, long, value_name = "VERSION")]
    pub(super) upgrade_to: Option<String>,
    /// Heartbeat interval of the nodes [default: 100ms, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = positive_duration, value_name = "TIME")]
    pub(super) heartbeat_interval: Option<Duration>,
    /// Election timeout of the nodes [default: 500ms, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = positive_duration, value_name = "TIME")]
    pub(super) election_timeout: Option<Duration>,
    /// Number of applied entries after which a node makes a snapshot, as in etcd [default: the system's own, 100000, or
    /// 10000 with etcd from 3.6 on; in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    pub(super) snapshot_count: Option<u64>,
    /// Number of entries that stay in the log after a snapshot, for nodes that are slightly behind; for the bundled
    /// store and etcd from 3.6 on [default: 5000, in simulation drawn from the seed]
    #[arg(help_heading = CLUSTER, long, value_name = "COUNT")]
    pub(super) snapshot_catchup_entries: Option<u64>,
    /// Time within which each node must serve again after the faults are undone
    #[arg(help_heading = VERDICT, long, default_value = "15s", value_parser = positive_duration, value_name = "TIME")]
    pub(super) liveness_bound: Duration,
    /// Number of operations that must end ok for the run to count [default: 10 for each second under faults]
    #[arg(help_heading = VERDICT, long, value_name = "COUNT")]
    pub(super) min_ok: Option<u64>,
    /// Time limit of the checker; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value = "60s", value_parser = positive_duration, value_name = "TIME")]
    pub(super) check_time: Duration,
    /// Memory limit of the checker; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    pub(super) check_memory: u64,
    /// Limit of search steps; beyond it the answer is unknown
    #[arg(help_heading = VERDICT, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    pub(super) check_steps: u64,
    /// Do not inject errors into a valid history to see how many would be detected
    #[arg(help_heading = VERDICT, long)]
    pub(super) no_sensitivity: bool,
    /// Folder for run directories
    #[arg(help_heading = RESULTS, long, default_value = "runs", value_name = "DIR")]
    pub(super) runs_dir: PathBuf,
    /// Name of the run's folder in --runs-dir
    #[arg(help_heading = RESULTS, long, default_value = "run", value_parser = plain_name)]
    pub(super) name: String,
    /// Keep the nodes' data even if the run passes
    #[arg(help_heading = RESULTS, long)]
    pub(super) keep_data: bool,
    /// Use the settings of an earlier run, given by its run directory; --system replaces the system that it tested
    #[arg(help_heading = RESULTS, long, value_name = "RUN", conflicts_with_all = ["world", "nodes", "workload", "seed", "defect", "nemesis", "time_limit", "concurrency", "rate", "keys", "value_bytes"])]
    pub(super) from: Option<PathBuf>,
    /// Number of runs, to see how often a violation recurs
    #[arg(help_heading = RESULTS, long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "TIMES")]
    pub(super) repeat: u32,
    /// End the run as soon as a violation is certain; faults are still undone, and the history judged and reported
    #[arg(help_heading = VERDICT, long)]
    pub(super) fail_fast: bool,
    /// Outcomes that cause a non-zero exit code: violation, harness, coverage, inconclusive
    #[arg(
        help_heading = VERDICT,
        long,
        value_delimiter = ',',
        default_value = "violation,harness,coverage,inconclusive",
        value_name = "OUTCOMES"
    )]
    pub(super) fail_on: Vec<FailOn>,
    /// Expect a violation: swap the exit codes 0 and 1
    #[arg(help_heading = VERDICT, long)]
    pub(super) expect_fail: bool,
    /// In simulation, write the complete trace to this file, to compare runs byte for byte
    #[arg(long, value_name = "FILE", hide = true)]
    pub(super) trace: Option<PathBuf>,
    /// Print the report as one JSON object instead of text
    #[arg(help_heading = RESULTS, long)]
    pub(super) json: bool,
}

/// Parses the name of a folder, which must not lead out of the folder above.
fn plain_name(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.starts_with('.') || !text.chars().all(plain) {
        return Err("expected letters, digits, `-`, `_` and `.`, not beginning with `.`".to_owned());
    }
    Ok(text.to_owned())
}

impl RunArgs {
    /// Returns the system under test, as `--system` names it.
    pub(super) fn system(&self) -> &str {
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
        let command = RunArgs::augment_args(clap::Command::new("run").no_binary_name(true));
        let matches = command.try_get_matches_from(words)?;
        Ok(RunArgs::from_arg_matches(&matches)?)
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
        repeated(&args, from)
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
pub(super) const SETTINGS: [&str; 23] = [
    "concurrency",
    "defect",
    "disk",
    "election-timeout",
    "heartbeat-interval",
    "keys",
    "lie",
    "liveness-bound",
    "min-ok",
    "nemesis",
    "nemesis-interval",
    "nodes",
    "op-timeout",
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

/// Returns the settings of the run in `from`, with this command
/// line's flags for the system, repetitions and exit codes.
pub(super) fn repeated(args: &RunArgs, from: &Path) -> anyhow::Result<RunArgs> {
    let path = from.join("run.json");
    let mut manifest = Manifest::load_within(from, "run.json")
        .with_context(|| format!("{} is not a run directory that can be repeated", from.display()))?;
    if let Some(system) = &args.system {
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
    if let Some(version) = &args.upgrade_to {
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
    let mut restored = RunArgs::parse_words(words)
        .with_context(|| format!("{} has settings that this version does not know", path.display()))?;
    restored.repeat = args.repeat;
    restored.fail_on = args.fail_on.clone();
    restored.expect_fail = args.expect_fail;
    restored.json = args.json;
    restored.keep_data = args.keep_data;
    restored.no_sensitivity = args.no_sensitivity;
    restored.fail_fast = args.fail_fast;
    restored.runs_dir = args.runs_dir.clone();
    Ok(restored)
}
