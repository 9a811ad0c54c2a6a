//! `tribunal quorum`: counts how many nodes a write needs.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use tribunal_harness::config::settings::secrets::redact_argument;
use tribunal_harness::execution::Progress;
use tribunal_harness::output::run_dir;
use tribunal_history::Property;
use tribunal_reports::shell_word;
use tribunal_runner::quorum::Quorum;
use tribunal_store::defect::Defect;
use tribunal_world_process::{System, SystemFiles};

use crate::cli::console::report_args::{ReportArgs, duration_argument};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::values::{Seeds, positive_duration, sizes};

/// Flags of `tribunal quorum`.
#[derive(Clone, Debug, Args)]
pub(crate) struct QuorumArgs {
    /// Cluster sizes, such as 3 or the inclusive range 1..5 [default: that of the system file, or 1..7]
    #[arg(short, long, value_parser = sizes, value_name = "A..B")]
    nodes: Option<Seeds>,
    /// Your system file, or a name from `tribunal list systems`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// How long each minority keeps getting writes
    #[arg(long, default_value = "4s", value_parser = positive_duration, value_name = "TIME")]
    silence: Duration,
    /// Instead, crash all nodes, and check that each majority has every acknowledged write
    #[arg(long)]
    recall: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// Largest cluster that is started, as etcd recommends.
const NODES_MAX: u64 = 7;

/// Prints a line for each run and each long probe. The other stages of these runs take hardly any time.
struct Notices;

impl Progress for Notices {
    fn notice(&self, line: &str) {
        status!("{line}");
    }
}

/// Runs `tribunal quorum`.
pub(crate) fn run(args: &QuorumArgs) -> CommandResult {
    for name in &args.defect {
        name.parse::<Defect>().map_err(usage_error)?;
    }
    let system = System::parse(&args.system, "volatile", &args.defect, &SystemFiles::default()).map_err(usage_error)?;
    let (first, last) = match (&args.nodes, Quorum::usual_size(&system)) {
        (Some(sizes), _) => (sizes.first, sizes.last),
        (None, Some(size)) => (size.into(), size.into()),
        (None, None) => (1, NODES_MAX),
    };
    let largest = NODES_MAX.max(Quorum::usual_size(&system).unwrap_or(0).into());
    if first == 0 || last > largest {
        return Err(usage_error(anyhow!("--nodes must be from 1 to {largest}")));
    }

    let mut quorum = Quorum::new(system, first.try_into()?..=last.try_into()?);
    quorum.silence = args.silence;
    quorum.recall = args.recall;
    quorum.runs_dir = args.report.runs_dir.clone();
    quorum.validate().map_err(usage_error)?;
    run_dir::writable(&args.report.runs_dir, "quorum")?;

    let interrupted = interrupt::install_flag()?;
    let on_result = |result: &Property| {
        if first < last {
            status!("{}: {}", result.id, result.detail);
        }
    };
    let report = quorum.run(&interrupted, &on_result, &Notices)?;
    let planted: String = args.defect.iter().map(|name| format!(" --defect {name}")).collect();
    let system = shell_word(&redact_argument(&args.system));
    let mode = match args.recall {
        true => " --recall".to_owned(),
        false => duration_argument("silence", args.silence),
    };
    let command = format!("quorum --nodes {first}..{last} --system {system}{planted}{mode}");
    Ok(args.report.write_and_print_report(report, &command)?)
}
