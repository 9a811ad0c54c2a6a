//! The settings of `tribunal maelstrom test`, which are Maelstrom's flags.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use tribunal_checker::Consistency;
use tribunal_history::NodeId;
use tribunal_reports::shell_word;
use tribunal_workload::maelstrom::Kind;
use tribunal_world_maelstrom::{Config, Distribution, Printer, Topology};

use super::values::{PerNode, consistency_model, duration as seconds, per_node, positive_duration as positive_seconds};

/// The settings of a test of nodes that were written for Maelstrom.
#[derive(Clone, Debug, Args)]
pub struct MaelstromSettings {
    /// What the clients do
    #[arg(short, long, default_value = "lin-kv", value_parser = workload(), value_name = "NAME")]
    pub(crate) workload: Kind,
    /// Program that implements a node
    #[arg(long, value_name = "FILE")]
    bin: PathBuf,
    /// Number of nodes. With this flag, their names start at n0 [default: five nodes, n1 to n5]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100), value_name = "COUNT")]
    node_count: Option<u16>,
    /// Names of the nodes, such as n1,n2
    #[arg(long, value_delimiter = ',', conflicts_with = "node_count", value_name = "NAMES")]
    nodes: Vec<NodeId>,
    /// How long to run the workload
    #[arg(long, default_value = "60", value_parser = seconds, value_name = "SECONDS")]
    pub(crate) time_limit: Duration,
    /// Total operations per second; 0 sends none
    #[arg(long, default_value = "5", value_parser = parse_rate, value_name = "RATE")]
    pub(crate) rate: f64,
    /// Number of clients; `4n` means four per node
    #[arg(long, default_value = "1n", value_parser = per_node, value_name = "COUNT")]
    pub(crate) concurrency: PerNode,
    /// Mean latency of messages between nodes, in milliseconds
    #[arg(long, default_value = "0", value_parser = parse_milliseconds, value_name = "MILLIS")]
    latency: Duration,
    /// Distribution of the latencies
    #[arg(long, default_value = "constant", value_parser = choice_parser(&Distribution::ALL, |one| one.name().into()), value_name = "TYPE")]
    latency_dist: Distribution,
    /// Percentage of messages that are lost, except those to and from clients
    #[arg(long, default_value = "0", value_parser = parse_percent, value_name = "PERCENT")]
    loss: f64,
    /// Faults to inject
    #[arg(long, value_delimiter = ',', value_parser = ["partition", "kill", "pause", tribunal_nemesis::walk::NAME], value_name = "FAULTS")]
    pub(crate) nemesis: Vec<String>,
    /// Approximate length of each fault and of the gap after it; shortened to fit the time limit
    #[arg(long, default_value = "10", value_parser = positive_seconds, value_name = "SECONDS")]
    pub(crate) nemesis_interval: Duration,
    /// Fraction of operations that must succeed: `total`, or a number from 0 to 1 [default: any]
    #[arg(long, value_parser = parse_availability, value_name = "FRACTION")]
    pub(crate) availability: Option<f64>,
    /// Consistency models that transactions must satisfy; see `tribunal list consistency`
    #[arg(
        long, value_delimiter = ',', default_value = "strict-serializable", value_parser = consistency_model,
        value_name = "MODELS"
    )]
    pub(crate) consistency_models: Vec<Consistency>,
    /// Number of keys in use at a time [default: depends on the workload]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "COUNT")]
    pub(crate) key_count: Option<u32>,
    /// Maximum number of operations in a transaction
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000), value_name = "COUNT")]
    pub(crate) max_txn_length: u32,
    /// Number of writes to a key before it is replaced by a new one
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "COUNT")]
    pub(crate) max_writes_per_key: u32,
    /// Topology that the broadcast workload suggests to the nodes
    #[arg(long, default_value = "grid", value_parser = choice_parser(&Topology::ALL, |one| one.name().into()), value_name = "TYPE")]
    topology: Topology,
    /// Print the standard error of the nodes
    #[arg(long)]
    log_stderr: bool,
    /// Print each message when it is sent
    #[arg(long)]
    log_net_send: bool,
    /// Print each message when it arrives
    #[arg(long)]
    log_net_recv: bool,
    /// Time between the last fault and the final reads, for eventually consistent workloads
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    pub(crate) recovery_time: Duration,
    /// Seed for the operations, latencies and faults [default: random]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) seed: Option<u64>,
    #[command(flatten)]
    pub(crate) coverage: super::CoverageFlags,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    pub(crate) runs_dir: PathBuf,
    /// Arguments for the program
    #[arg(last = true, value_name = "ARGUMENTS")]
    arguments: Vec<OsString>,
}

impl MaelstromSettings {
    /// Returns the settings of the nodes and their network.
    pub(crate) fn cluster_config(&self, print: Printer) -> anyhow::Result<Config> {
        let mut cluster = Config::default();
        cluster.nodes = match self.node_count {
            Some(count) => (0..count).map(NodeId).collect(),
            None if self.nodes.is_empty() => (1..=5).map(NodeId).collect(),
            None => self.nodes.clone(),
        };
        cluster.program = find_program(&self.bin)?;
        cluster.arguments = self.arguments.clone();
        cluster.latency = self.latency;
        cluster.distribution = self.latency_dist;
        cluster.loss = self.loss / 100.0;
        cluster.topology = (self.workload == Kind::Broadcast).then_some(self.topology);
        cluster.log_stderr = self.log_stderr.then_some(print);
        cluster.log_sent = self.log_net_send.then_some(print);
        cluster.log_received = self.log_net_recv.then_some(print);
        Ok(cluster)
    }

    /// Returns the words that were typed, with the seed.
    pub(crate) fn argv(&self, seed: u64) -> Vec<String> {
        let mut words: Vec<String> = super::secrets::redacted_command_line().skip(1).collect();
        if self.seed.is_none() {
            let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
            words.splice(end..end, ["--seed".to_owned(), seed.to_string()]);
        }
        words
    }
}

/// Parses the name of a workload.
pub fn workload() -> impl TypedValueParser<Value = Kind> {
    choice_parser(&Kind::ALL, |kind| PossibleValue::new(kind.name()).help(kind.about()))
}

/// Parses the name of one of `all`, and lists the names in the help.
fn choice_parser<T: Copy + Send + Sync>(
    all: &'static [T],
    named: fn(T) -> PossibleValue,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(all.iter().copied().map(named)).try_map(move |name| {
        let found = all.iter().copied().find(|one| named(*one).get_name() == name);
        found.ok_or("unknown name")
    })
}

/// Returns the absolute path of the program: that of a file, or else of a name in `PATH`.
fn find_program(program: &Path) -> anyhow::Result<PathBuf> {
    let is_name = program.components().count() == 1 && !program.exists();
    let in_path = || {
        let directories = std::env::var_os("PATH").filter(|_| is_name)?;
        let mut files = std::env::split_paths(&directories).map(|directory| directory.join(program));
        files.find(|file| file.is_file())
    };
    let file = in_path().unwrap_or_else(|| program.to_owned());
    let metadata = file.metadata();
    let metadata = metadata.with_context(|| format!("--bin: cannot find the program {}", program.display()))?;
    if !metadata.is_file() {
        bail!("--bin: {} is not a file", program.display());
    }
    if metadata.permissions().mode() & 0o111 == 0 {
        let word = shell_word(&program.display().to_string());
        bail!("--bin: {word} is not executable; try `chmod +x {word}`");
    }
    std::path::absolute(&file).with_context(|| format!("--bin: cannot resolve the path {}", program.display()))
}

/// A numeric flag that is malformed or out of range.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum InvalidNumber {
    #[error("expected milliseconds such as 100")]
    Milliseconds,
    #[error("expected a rate from 0 to 1000000 operations per second")]
    Rate,
    #[error("expected a number from 0 to 100")]
    Percent,
    #[error("expected `total` or a number from 0 to 1")]
    Availability,
}

fn parse_milliseconds(text: &str) -> Result<Duration, InvalidNumber> {
    let number = text.trim_suffix("ms").parse::<f64>().ok();
    let time = number.and_then(|number| Duration::try_from_secs_f64(number / 1_000.0).ok());
    time.ok_or(InvalidNumber::Milliseconds)
}

fn parse_rate(text: &str) -> Result<f64, InvalidNumber> {
    match text.parse::<f64>() {
        Ok(rate) if (0.0..=1_000_000.0).contains(&rate) => Ok(rate),
        _ => Err(InvalidNumber::Rate),
    }
}

fn parse_percent(text: &str) -> Result<f64, InvalidNumber> {
    match text.trim_end_matches('%').parse::<f64>() {
        Ok(percent) if (0.0..=100.0).contains(&percent) => Ok(percent),
        _ => Err(InvalidNumber::Percent),
    }
}

fn parse_availability(text: &str) -> Result<f64, InvalidNumber> {
    match text.parse::<f64>() {
        _ if text == "total" => Ok(1.0),
        Ok(part) if (0.0..=1.0).contains(&part) => Ok(part),
        _ => Err(InvalidNumber::Availability),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_maelstrom_durations_rates_and_percentages() {
        assert_eq!(seconds("20"), Ok(Duration::from_secs(20)));
        assert_eq!(seconds("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_milliseconds("100"), Ok(Duration::from_millis(100)));
        assert!(seconds("-1").is_err() && seconds("soon").is_err() && positive_seconds("0").is_err());
        assert_eq!(
            (parse_availability("total"), parse_availability("0.5")),
            (Ok(1.0), Ok(0.5))
        );
        assert!(
            parse_availability("2").is_err()
                && parse_rate("-1").is_err()
                && parse_rate("0").is_ok()
                && parse_percent("101").is_err()
        );
    }

    #[test]
    fn finds_program_and_rejects_non_executables() {
        let found = |path: &str| find_program(Path::new(path)).map_err(|error| error.to_string());
        assert!(found("sh").expect("it is in PATH").is_absolute());
        assert!(
            found("/nosuch")
                .expect_err("there is none")
                .contains("cannot find the program /nosuch")
        );
        assert!(found("/").expect_err("a directory").contains("not a file"));
        let file = tempfile::NamedTempFile::new().expect("a file");
        let error = found(&file.path().display().to_string()).expect_err("it cannot be executed");
        assert!(error.contains("chmod +x"), "{error}");
    }
}
