//! `tribunal quorum`: counts how many nodes a write needs.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use tribunal_reports::shell_word;
use tribunal_runner::quorum::Quorum;
use tribunal_runner::run_dir;
use tribunal_store::defect::Defect;
use tribunal_world_process::System;

use crate::cli::console::report_args::{ReportArgs, duration_argument};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::values::{Seeds, positive_duration, sizes};

/// Flags of `tribunal quorum`.
#[derive(Clone, Debug, Args)]
pub struct QuorumArgs {
    /// Cluster sizes, such as 3 or the inclusive range 1..5
    #[arg(short, long, default_value = "1..7", value_parser = sizes, value_name = "A..B")]
    nodes: Seeds,
    /// System to test: `builtin`, `etcd`, `etcd:3.6.17` or `etcd:/path/to/etcd`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// How long to keep trying writes while only a minority is running; none may succeed
    #[arg(long, default_value = "4s", value_parser = positive_duration, value_name = "TIME")]
    silence: Duration,
    /// Test durability instead: write under faults, kill all nodes at once, and check that every majority has every
    /// acknowledged write
    #[arg(long)]
    recall: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// Largest cluster that is started, as etcd recommends.
const NODES_MAX: u64 = 7;

/// Runs `tribunal quorum`.
pub fn run(args: &QuorumArgs) -> CommandResult {
    for name in &args.defect {
        name.parse::<Defect>().map_err(usage_error)?;
    }
    let system = System::parse(&args.system, "volatile", &args.defect).map_err(usage_error)?;
    let Seeds { first, last } = args.nodes;
    if first == 0 || last > NODES_MAX {
        return Err(usage_error(anyhow!("--nodes must be from 1 to {NODES_MAX}")));
    }
    let name = system.name();
    let has_api = system.require_etcd_api();
    has_api
        .with_context(|| format!("cannot count the quorum of {name}"))
        .map_err(usage_error)?;
    for nodes in first..=last {
        let fits = system.require_size(nodes.try_into()?);
        fits.with_context(|| format!("{name} cannot have a cluster of {nodes}, so set --nodes"))
            .map_err(usage_error)?;
    }
    run_dir::writable(&args.report.runs_dir, "quorum")?;
    let mut quorum = Quorum::new(system, first.try_into()?..=last.try_into()?);
    quorum.silence = args.silence;
    quorum.recall = args.recall;
    quorum.runs_dir = args.report.runs_dir.clone();
    let interrupted = interrupt::install_flag()?;
    let report = quorum.run(&interrupted, &|result| status!("{}: {}", result.title, result.detail))?;
    let planted: String = args.defect.iter().map(|name| format!(" --defect {name}")).collect();
    let system = shell_word(&args.system);
    let mode = match args.recall {
        true => " --recall".to_owned(),
        false => duration_argument("silence", args.silence),
    };
    let command = format!("quorum --nodes {first}..{last} --system {system}{planted}{mode}");
    Ok(args.report.write_and_print_report(report, &command)?)
}
