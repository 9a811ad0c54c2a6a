//! `tribunal explore validate`: checks that steps of the model explain the evidence of nodes.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use itertools::Itertools as _;
use tribunal_harness::config::settings::SimulationFlags;
use tribunal_harness::support::threads::cores;
use tribunal_reports::shell_word;
use tribunal_runner::explore::Validation;

use crate::cli::console::report_args::ReportArgs;
use crate::cli::ignored;
use crate::cli::process::interrupt;
use crate::cli::values::{Seeds, seeds};

/// Flags of `tribunal explore validate`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ValidateArgs {
    /// Run directories of the bundled store, simulated or real
    #[arg(required_unless_present = "seeds", conflicts_with = "seeds", value_name = "RUN")]
    runs: Vec<PathBuf>,
    /// Simulate and validate this inclusive range of seeds instead
    #[arg(long, value_parser = seeds, value_name = "A..B")]
    seeds: Option<Seeds>,
    #[command(flatten)]
    settings: SimulationFlags,
    /// Number of concurrent simulations [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore validate`.
pub(crate) fn run(args: &ValidateArgs) -> anyhow::Result<u8> {
    let interrupted = interrupt::install_flag()?;
    // The result of a single run is the verdict, and is printed only once.
    let is_single = args
        .seeds
        .map_or(args.runs.len() == 1, |seeds| seeds.first == seeds.last);
    let print = |name: &str, line: &str| match args.report.json {
        _ if is_single => {}
        false if args.report.prints_text() => answer!("{name}: {line}"),
        _ => status!("{name}: {line}"),
    };
    let validation = Validation::new(&interrupted, &print);
    let arguments = if let Some(Seeds { first, last }) = args.seeds {
        // The seeds report invalid flags themselves.
        ignored::warn(&crate::cli::simulate::validate_flags(&args.settings).unwrap_or_default());
        let threads = args.jobs.map_or_else(cores, usize::from);
        validation.seeds(&args.settings, first..=last, threads)?;
        [vec![format!("--seeds {first}..{last}")], args.settings.words()]
            .concat()
            .join(" ")
    } else if !args.settings.words().is_empty() {
        bail!("simulation flags require --seeds; a run directory has its own settings");
    } else {
        validation.directories(&args.runs)?;
        args.runs.iter().map(|dir| shell_word(&dir.to_string_lossy())).join(" ")
    };
    let report = validation.report(args.settings.defect().as_deref());
    args.report
        .write_and_print_report(report, &format!("explore validate {arguments}"))
}
