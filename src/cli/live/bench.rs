//! `tribunal bench`: measures what operations cost, and compares two systems.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use tribunal_runner::bench::{Benchmark, Comparison, Cost, Operation};
use tribunal_world_process::{System, SystemFiles};

use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::values::{nodes, positive_duration};

/// Flags of `tribunal bench`.
#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// System to measure, which must have etcd's API; see `tribunal list systems`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// System to compare with, such as `etcd:3.7.4`, or the path of another build of Tribunal
    #[arg(long, value_name = "SYSTEM")]
    vs: Option<String>,
    /// Number of nodes in each cluster [default: 3, or that of the system file]
    #[arg(short, long, value_parser = nodes, value_name = "N")]
    nodes: Option<u16>,
    /// Operations to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "put,txn,get,serializable-get",
        value_name = "OPERATIONS"
    )]
    operations: Vec<Operation>,
    /// Numbers of concurrent requests to measure with
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "COUNTS")]
    outstanding: Vec<u32>,
    /// Length of one measurement
    #[arg(long = "time-limit", default_value = "2s", value_parser = positive_duration, value_name = "TIME")]
    time: Duration,
    /// Number of measurements of each kind; the table shows their median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000), value_name = "COUNT")]
    rounds: u32,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal bench`.
pub(crate) fn run(args: BenchArgs) -> CommandResult {
    let files = SystemFiles::default();
    let first = System::parse(&args.system, "real", &[], &files).map_err(usage_error)?;
    let second = args.vs.map(|name| match name.contains('/') && !name.contains(':') {
        true => first.other_version(&name, &files),
        false => System::parse(&name, "real", &[], &files),
    });
    let nodes = args.nodes.unwrap_or(first.default_size());
    let mut benchmark = Benchmark::new(vec![first]);
    benchmark.systems.extend(second.transpose().map_err(usage_error)?);
    for system in &benchmark.systems {
        let fits = system.require_etcd_api().and_then(|()| system.require_size(nodes));
        fits.with_context(|| format!("cannot measure {}", system.name()))
            .map_err(usage_error)?;
    }

    benchmark.nodes = nodes;
    benchmark.operations = args.operations;
    benchmark.outstanding = args.outstanding;
    benchmark.time = args.time;
    benchmark.rounds = args.rounds;
    benchmark.runs_dir = args.runs_dir;
    let interrupted = interrupt::install_flag()?;
    let mut is_first = true;
    benchmark.run(&interrupted, &mut |comparison| {
        if std::mem::take(&mut is_first) {
            let figures = ["ops/s", "p50 µs", "p99 µs", "server CPU µs/op"];
            print_row(["operation", "outstanding", "system"], figures.map(str::to_owned));
        }
        print_comparison(&comparison);
    })?;
    Ok(0)
}

fn print_row([operation, outstanding, system]: [&str; 3], [rate, median, p99, cpu]: [String; 4]) {
    answer!("{operation:<17}  {outstanding:>11}  {system:<16}  {rate:>9}  {median:>9}  {p99:>9}  {cpu:>24}");
}

/// Prints a line with the medians of each system, and their ratio.
fn print_comparison(comparison: &Comparison) {
    let operation = comparison.operation.to_string();
    let outstanding = comparison.outstanding.to_string();
    let mut medians = Vec::new();
    for (system, costs) in &comparison.systems {
        let sorted = [0, 1, 2, 3].map(|column| {
            let figure = |cost: &Cost| [cost.per_second, cost.median_us, cost.p99_us, cost.cpu_us][column];
            let mut values: Vec<f64> = costs.iter().map(figure).collect();
            values.sort_by(f64::total_cmp);
            values
        });
        let median = sorted.each_ref().map(|values| values[values.len() / 2]);
        let mut figures = median.map(|value| format!("{value:.0}"));
        figures[3] += &format!(" ({:.0} to {:.0})", sorted[3][0], sorted[3][costs.len() - 1]);
        print_row([&operation, &outstanding, system], figures);
        medians.push(median);
    }
    if let [first, second] = medians[..] {
        let ratios = [0, 1, 2, 3].map(|column| format!("{:.2}×", first[column] / second[column]));
        print_row(["", "", "first / second"], ratios);
    }
}
