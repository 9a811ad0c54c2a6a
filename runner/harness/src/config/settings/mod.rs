//! The settings of a run. They have the same names everywhere: as flags of `tribunal run`, in campaign files, in
//! `run.json`, and in `TestBuilder::set`.

mod groups;
pub mod maelstrom;
mod recorded;
#[doc(hidden)]
pub mod secrets;
pub mod stored;
pub mod values;

use std::ffi::OsString;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, FromArgMatches as _};
use serde::Serialize;
use tribunal_workload::Lie;
use tribunal_world_process::{Snapshots, SystemFiles};

pub use self::groups::{CoverageFlags, CrashTestFlags, SimulationFlags};
#[cfg(feature = "bundled")]
pub use self::recorded::is_switch;
pub(crate) use self::recorded::shell_flags;
use self::recorded::{serialize_as_lines, serialize_as_text};
use self::values::{
    FaultTiming, Limit, LoadShape, PerNode, ServerUrl, WorldName, duration_with_unit, nodes, parse_etcd_flag,
    parse_isolation, parse_share, per_node, positive_duration, rate, size,
};
use crate::config::quorum::{QuorumExperiment, QuorumPromise};
use crate::verdict::untested::CoverageGap;

/// Largest value that can be requested, far below the 1.5 MiB that a request to etcd may have by default.
const VALUE_BYTES_MAX: i64 = 1 << 16;

/// Headings of the groups of flags in the help.
const CLUSTER: &str = "Cluster";
const WORKLOAD: &str = "Workload";
const FAULTS: &str = "Faults";
const CRASH_TEST: &str = "Crash test";
const VERDICT: &str = "Verdict";
const RESULTS: &str = "Results";

/// The settings that the user chose for a run, before defaults are filled in. [`RunConfig::test`] resolves them.
// A run records every field that is serialized, and `run --from` accepts those from a run directory. Such a directory
// may come from another person, so a field that names a file to write or a program to start must be skipped.
#[derive(Clone, Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RunConfig {
    /// Your system file, or a name from `tribunal list systems` [default: builtin]
    #[arg(help_heading = CLUSTER, long, value_name = "SYSTEM")]
    pub system: Option<String>,
    /// Test a running server, without faults: `postgres://USER@HOST/DATABASE`, `mysql://...` or `s3://...`
    ///
    /// Repeat it for each primary and replica. The run removes its data at the end, and never records passwords.
    #[arg(help_heading = CLUSTER, long, value_parser = ServerUrl::parse, value_name = "URL", conflicts_with_all = ["system", "defect", "disk", "network", "upgrade_to"])]
    #[serde(serialize_with = "serialize_as_lines")]
    pub url: Vec<ServerUrl>,
    /// Total number of nodes [default: 3, or that of the system file]
    #[arg(help_heading = CLUSTER, short, long, value_parser = nodes, value_name = "N")]
    pub nodes: Option<u16>,
    /// What the clients do; see `tribunal list workloads` [default: register, or one that suits the system file or
    /// --defect]
    #[arg(help_heading = WORKLOAD, short, long)]
    pub workload: Option<String>,
    /// Isolation level of SQL transactions to use and check; `all` compares the levels [default: serializable]
    #[arg(help_heading = WORKLOAD, long, value_parser = parse_isolation, value_name = "LEVEL")]
    pub isolation: Option<String>,
    /// Number of keys [default: 10]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub keys: Option<u32>,
    /// Maximum size of a value [default: 0, for plain numbers]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX), value_name = "BYTES")]
    pub value_bytes: Option<u32>,
    /// Number of clients; `4n` means four per node [default: 4n; 2n for a system file; 10 for SQL; 5 in simulation]
    #[arg(help_heading = WORKLOAD, long, value_parser = per_node, value_name = "CLIENTS")]
    #[serde(serialize_with = "serialize_as_text")]
    pub concurrency: Option<PerNode>,
    /// Total operations per second [default: 200; 1000 for SQL]
    #[arg(help_heading = WORKLOAD, short, long, value_parser = rate)]
    pub rate: Option<f64>,
    /// Shape of the load [default: steady]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_enum, value_name = "SHAPE")]
    pub load: Option<LoadShape>,
    /// Share of reads, from 0 to 1 [default: 0.5, or that of the system file]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_parser = parse_share, value_name = "SHARE")]
    pub read_share: Option<f64>,
    /// Share of `register` writes that delete their key; needs etcd's API [default: 0]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_parser = parse_share, value_name = "SHARE")]
    pub delete_share: Option<f64>,
    /// Write some registers only once, so that losses stay visible
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long)]
    pub write_once_keys: bool,
    /// Flags that also bind extra clients [default: those given]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_enum, value_delimiter = ',', value_name = "FLAGS")]
    pub limits: Vec<Limit>,
    /// Add no clients to --concurrency
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long)]
    pub no_pile_ups: bool,
    /// How long to run the workload under faults [default: 30s; 50s with the default faults; 60s in simulation]
    #[arg(help_heading = WORKLOAD, long, value_parser = positive_duration, value_name = "TIME")]
    pub time_limit: Option<Duration>,
    /// Client timeout; an operation that times out is indeterminate [default: 1s, or that of the system file]
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    pub op_timeout: Option<Duration>,
    /// Faults to inject, such as `kill,partition`, `all` or `none`; see `tribunal list faults`
    ///
    /// It can also name one sequence. The default is kills, pauses and isolations, followed by `majority-walk`.
    /// A system file adds link delays and its own faults.
    #[arg(help_heading = FAULTS, long, value_name = "FAULTS")]
    pub nemesis: Option<String>,
    /// Mean time from the start of one fault to the next [default: 2s to 4s, so that every kind gets a turn]
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    pub nemesis_interval: Option<Duration>,
    /// Whether faults wait for the store [default: adaptive for a system file, unless --time-limit or
    /// --nemesis-interval is set]
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_enum, value_name = "TIMING")]
    pub fault_timing: Option<FaultTiming>,
    /// Maximum number of simultaneous faults, up to 4 [default: 1, or that of the system file]
    #[arg(help_heading = FAULTS, long, value_parser = clap::value_parser!(u16).range(1..=tribunal_nemesis::OVERLAP_MAX.into()), value_name = "N")]
    pub overlap: Option<u16>,
    /// Targets that faults must avoid: `all`, `majority`, `leader` or a node
    ///
    /// `kill:all` applies only to kills. `none` removes the exclusions of the system file.
    #[arg(help_heading = FAULTS, long, value_delimiter = ',', value_name = "TARGETS")]
    pub exclude: Vec<String>,
    /// Start a fault on an event, as in `kill before rename *.snap`. `crash-points`, `tour` and `stall` choose their
    /// own events. Can be repeated [default: as in the system file]
    #[arg(help_heading = FAULTS, long, value_delimiter = '\n', value_name = "TRIGGER")]
    #[serde(serialize_with = "serialize_as_lines")]
    pub trigger: Vec<String>,
    /// What the walk interrupts first, as in `snapshot`, `election:kill` or `handover:pause:peer`
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_delimiter = ',', value_name = "SITUATIONS")]
    pub interrupt: Vec<String>,
    /// Kill and restart all nodes at the end, and read again
    #[arg(help_heading = FAULTS, hide_short_help = true, long)]
    pub final_restart: bool,
    /// Check progress with every link limited to SIZE per second
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_parser = size, value_name = "SIZE")]
    pub bandwidth: Option<u64>,
    /// Check that a connected majority serves
    #[arg(help_heading = FAULTS, hide_short_help = true, long)]
    pub partial_partitions: bool,
    /// Seed for the faults and requests [default: random]
    #[arg(help_heading = FAULTS, long)]
    pub seed: Option<u64>,
    /// Where to run the cluster. In simulation, the seed chooses the settings that no flag sets
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, default_value = "process", value_enum, value_name = "WORLD")]
    pub world: WorldName,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_delimiter = ',', value_name = "NAME")]
    pub defect: Vec<String>,
    /// Make clients record a few false results, to confirm that they are detected: `stale-read` or `lost-write`
    #[arg(help_heading = WORKLOAD, hide_short_help = true, long, value_name = "LIE")]
    #[serde(serialize_with = "serialize_as_text")]
    pub lie: Option<Lie>,
    /// Whether killing a node loses its unsynced writes: `volatile` (lost) or `real` (kept) [default: volatile for the
    /// bundled store; otherwise as in the system file, or real]
    #[arg(help_heading = CLUSTER, long, value_name = "KIND")]
    pub disk: Option<String>,
    /// Test the recovery from simulated power failures, as `tribunal crash-test` does
    #[arg(help_heading = CRASH_TEST, hide_short_help = true, long)]
    pub crash_test: bool,
    /// The crash states to try: `ext4` for those of ext4 and XFS, or `posix` for all that no sync forbids [default:
    /// posix for one node, ext4 for several]
    #[arg(help_heading = CRASH_TEST, hide_short_help = true, long, requires = "crash_test", value_parser = ["posix", "ext4"], hide_possible_values = true, value_name = "LEVEL")]
    pub filesystem: Option<String>,
    /// Also tear writes within a 512-byte sector, which few disks do
    #[arg(help_heading = CRASH_TEST, hide_short_help = true, long, requires = "crash_test")]
    pub torn_sectors: bool,
    /// Try only the state in this directory of a finding; `tribunal rerun` sets it
    #[arg(help_heading = CRASH_TEST, hide_short_help = true, long, value_name = "DIR")]
    #[serde(skip)]
    pub crash_state: Option<PathBuf>,
    /// Network between the nodes: `private` gives each node its own host, `proxy` uses TCP proxies, and `auto` is private
    /// where this machine allows it [default: that of the system file, or proxy]
    #[arg(help_heading = CLUSTER, long, value_name = "MODE")]
    #[serde(serialize_with = "serialize_as_text")]
    pub network: Option<tribunal_world_process::NetworkMode>,
    /// Upgrade the nodes to `etcd:3.6.17`, a program, a system file or `OPTION=VALUE`
    #[arg(help_heading = FAULTS, hide_short_help = true, long, value_name = "VERSION")]
    pub upgrade_to: Option<String>,
    /// Heartbeat interval of the nodes [default: 100ms]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = duration_with_unit, value_name = "TIME")]
    pub heartbeat_interval: Option<Duration>,
    /// Election timeout of the nodes [default: 500ms]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = duration_with_unit, value_name = "TIME")]
    pub election_timeout: Option<Duration>,
    /// Number of applied entries between snapshots [default: 100000, or 10000 for etcd 3.6 and later]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    pub snapshot_count: Option<u64>,
    /// Number of log entries kept after a snapshot; needs the bundled store or etcd 3.6 or later [default: 5000]
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, value_name = "COUNT")]
    pub snapshot_catchup_entries: Option<u64>,
    /// Pass a flag to each node of etcd or the bundled store, as in `--etcd-flag=--pre-vote=false`. Can be repeated
    #[arg(help_heading = CLUSTER, hide_short_help = true, long, allow_hyphen_values = true, value_delimiter = '\n', value_parser = parse_etcd_flag, value_name = "FLAG")]
    #[serde(serialize_with = "serialize_as_lines")]
    pub etcd_flag: Vec<String>,
    /// Consistency model to check; see `tribunal list consistency` [default: that of the system file, or the strongest]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_name = "MODEL")]
    pub consistency: Option<String>,
    /// How soon every node must serve requests again after the faults are repaired [default: 15s, or that of the system
    /// file]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    pub liveness_bound: Option<Duration>,
    /// Check availability: while only a minority of the nodes is faulty, a write must be acknowledged within this time
    /// [default: not checked, or that of the system file]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_parser = positive_duration, value_name = "TIME")]
    pub max_outage: Option<Duration>,
    /// Probe that acknowledged writes are `replicated` or `durable` on a majority
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_enum, hide_possible_values = true, value_name = "PROMISE")]
    pub quorum: Option<QuorumPromise>,
    /// Pass despite these gaps in the coverage, such as `faults,triggers`
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub allow_untested: Vec<CoverageGap>,
    /// Minimum number of successful operations for a pass [default: 10 per second of --time-limit, fewer at low rates]
    #[arg(help_heading = VERDICT, hide_short_help = true, long, value_name = "COUNT")]
    pub min_ok: Option<u64>,
    /// Time limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value = "60s", value_parser = positive_duration, value_name = "TIME")]
    #[serde(skip)]
    pub check_time: Duration,
    /// Memory limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    #[serde(skip)]
    pub check_memory: u64,
    /// Step limit of the checker; exceeding it makes the run inconclusive
    #[arg(help_heading = VERDICT, hide_short_help = true, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    #[serde(skip)]
    pub check_steps: u64,
    /// Skip the sensitivity test, which adds errors to a valid history and counts how many the checker finds
    #[arg(help_heading = VERDICT, hide_short_help = true, long)]
    #[serde(skip)]
    pub no_sensitivity: bool,
    /// Directory that holds the runs
    #[arg(help_heading = RESULTS, long, default_value = "runs", value_name = "DIR")]
    #[serde(skip)]
    pub runs_dir: PathBuf,
    /// Subdirectory of --runs-dir for this run
    #[arg(help_heading = RESULTS, hide_short_help = true, long, default_value = "run", value_parser = parse_directory_name)]
    #[serde(skip)]
    pub name: String,
    /// Keep the nodes' data directories even if the run passes
    #[arg(help_heading = RESULTS, hide_short_help = true, long)]
    #[serde(skip)]
    pub keep_data: bool,
    /// End the workload at the first violation or crash, then check and report as usual
    #[arg(help_heading = VERDICT, long)]
    #[serde(skip)]
    pub fail_fast: bool,
    /// The system files that these settings and their clones have read.
    #[arg(skip)]
    #[serde(skip)]
    pub system_files: SystemFiles,
    /// The number of workers of a crash test, unless it follows the load.
    #[arg(skip)]
    #[serde(skip)]
    pub jobs: Option<usize>,
    /// Ends the run when a node crashes, even without `--fail-fast`.
    #[arg(skip)]
    #[serde(skip)]
    pub ends_at_crash: bool,
    /// Such a test waits neither for its nodes to shut down, nor a second time for a node that has not recovered.
    #[arg(skip)]
    #[serde(skip)]
    pub is_part_of_search: bool,
    /// If `network` comes from the record of a run: the `--network` of that run's command, which is empty without one.
    #[arg(skip)]
    #[serde(skip)]
    pub requested_network: Option<String>,
    /// Leaves out the search for the request that made the replicas diverge.
    #[arg(skip)]
    #[serde(skip)]
    pub skips_narrowing: bool,
    /// Chooses `quorum` as a default run does.
    #[arg(skip)]
    #[serde(skip)]
    pub probes_usual_quorum: bool,
    #[arg(skip)]
    #[serde(skip)]
    pub quorum_experiment: Option<QuorumExperiment>,
    /// Leaves out what makes a default run longer, because a budget has no room for it.
    #[arg(skip)]
    #[serde(skip)]
    pub is_short_of_time: bool,
    /// The time that a budget leaves for faults that wait for the store by default.
    #[arg(skip)]
    #[serde(skip)]
    pub spare_time: Option<Duration>,
    /// Makes `name` in `runs_dir` the run directory itself, for a run that is a part of a larger test.
    #[arg(skip)]
    #[serde(skip)]
    pub is_nested: bool,
}

impl RunConfig {
    /// Returns the settings that the user means as limits.
    pub fn limits(&self) -> Vec<Limit> {
        if !self.limits.is_empty() {
            return self
                .limits
                .iter()
                .copied()
                .filter(|limit| *limit != Limit::None)
                .collect();
        }
        let given = [self.keys.map(|_| Limit::Keys), self.rate.map(|_| Limit::Rate)];
        given.into_iter().flatten().collect()
    }

    /// Sets the limits, so that a value that is later drawn or restored does not become one.
    pub fn with_limits(self, limits: Vec<Limit>) -> Self {
        let limits = if limits.is_empty() { vec![Limit::None] } else { limits };
        Self { limits, ..self }
    }

    /// Adds keys that are written only once, unless the keys are limited.
    pub fn prefer_write_once_keys(&mut self) {
        self.write_once_keys |= !self.limits().contains(&Limit::Keys);
    }
}

/// Parses the name of a directory, which must not lead out of the directory above.
fn parse_directory_name(text: &str) -> Result<String, &'static str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.starts_with('.') || !text.chars().all(plain) {
        return Err("use only letters, digits, `-`, `_` and `.`, and do not start with `.`");
    }
    Ok(text.to_owned())
}

/// The settings of `tribunal run` without any flag.
impl Default for RunConfig {
    fn default() -> Self {
        static DEFAULTS: LazyLock<RunConfig> = LazyLock::new(|| RunConfig::from_words(&[]));
        Self {
            system_files: SystemFiles::default(),
            ..DEFAULTS.clone()
        }
    }
}

impl RunConfig {
    /// The timeout of an operation if neither a flag nor the system file sets one.
    #[doc(hidden)]
    pub const DEFAULT_OP_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the system under test, as `--system` names it.
    pub fn system(&self) -> &str {
        self.system.as_deref().unwrap_or("builtin")
    }

    /// Returns the timeout of an operation.
    pub fn op_timeout(&self) -> Duration {
        self.op_timeout.unwrap_or(Self::DEFAULT_OP_TIMEOUT)
    }

    /// Returns the level that `--isolation` names, unless it is `all`.
    pub fn isolation_level(&self) -> Option<tribunal_clients::Isolation> {
        tribunal_clients::Isolation::named(self.isolation.as_deref()?)
    }

    /// Returns the settings for snapshots and log compaction.
    pub(crate) fn snapshots(&self) -> Snapshots {
        Snapshots {
            count: self.snapshot_count,
            catchup_entries: self.snapshot_catchup_entries,
        }
    }

    /// Parses flags that are known to be valid, and panics otherwise. All other flags have their defaults.
    pub fn from_words(words: &[&str]) -> Self {
        Self::parse_words(words.iter().map(ToString::to_string)).expect("the flags are valid")
    }

    /// Parses `words`; all other flags have their defaults.
    ///
    /// # Errors
    /// If they contain anything but flags of `tribunal run`.
    pub fn parse_words(words: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        Self::parse(words.into_iter().map(OsString::from).collect(), false)
    }

    /// Like [`RunConfig::parse_words`], but a later flag replaces an earlier one.
    pub fn parse_overriding(words: impl Iterator<Item = OsString>) -> anyhow::Result<Self> {
        Self::parse(words.collect(), true)
    }

    fn parse(words: Vec<OsString>, overrides: bool) -> anyhow::Result<Self> {
        secrets::reject_misplaced_urls(&words)?;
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

    /// Returns the same settings, with the gaps in coverage that `flags` allow.
    #[doc(hidden)]
    pub fn allowing(&self, flags: &CoverageFlags) -> Self {
        Self {
            allow_untested: flags.allow_untested.clone(),
            ..self.clone()
        }
    }

    /// Returns the same settings, with this number of workers for a crash test.
    #[doc(hidden)]
    pub fn with_jobs(&self, jobs: Option<usize>) -> Self {
        Self { jobs, ..self.clone() }
    }

    /// Returns the same settings with this seed.
    pub fn with_seed(&self, seed: u64) -> Self {
        Self {
            seed: Some(seed),
            ..self.clone()
        }
    }
}

/// Draws a seed from the system's randomness.
///
/// # Errors
/// Returns an error if `/dev/urandom` cannot be read.
pub fn draw_seed() -> anyhow::Result<u64> {
    let mut bytes = [0; 8];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("cannot generate a random seed; pass --seed")?;
    // Short enough to be read aloud.
    Ok(u64::from_le_bytes(bytes) % 1_000_000_000)
}
