//! `tribunal maelstrom`: tests nodes that were written for Maelstrom, with the flags of its tutorials.

use clap::{Args, Subcommand};
use tribunal_batch::batch::{StopRule, in_turn};
use tribunal_harness::config::settings::maelstrom::{MaelstromSettings, workload};
use tribunal_harness::verdict::outcome::{ExitPolicy, exit_code};
use tribunal_history::report::RunOutcome;
use tribunal_workload::maelstrom::Kind;
use tribunal_world_maelstrom::{example, journal};

use crate::cli::console::{output, results};
use crate::cli::exit::{CommandResult, FatalError, usage_error};
use crate::cli::run::announce_and_run;

/// Flags of `tribunal maelstrom`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MaelstromArgs {
    #[command(subcommand)]
    verb: MaelstromCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum MaelstromCommand {
    /// Start the nodes, send them concurrent requests, and check the history
    Test(Box<TestArgs>),
    /// Run an example node, to try out a test
    Node {
        /// Workload to serve, as in `tribunal maelstrom test`
        #[arg(short, long, value_parser = workload(), hide_possible_values = true, value_name = "NAME")]
        workload: Kind,
        /// Include a bug that is typical for this workload
        #[arg(long)]
        wrong: bool,
    },
}

#[derive(Clone, Debug, Args)]
struct TestArgs {
    /// Number of tests; stops at the first one that does not pass
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..), value_name = "COUNT")]
    test_count: u32,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
    /// Open the report of the last test in your browser
    #[arg(long)]
    open: bool,
    #[command(flatten)]
    settings: MaelstromSettings,
}

/// Runs `tribunal maelstrom`.
pub(crate) fn run(args: &MaelstromArgs) -> CommandResult {
    let args = match &args.verb {
        MaelstromCommand::Test(args) => args,
        MaelstromCommand::Node { workload, wrong } => {
            example::run(*workload, *wrong);
            return Ok(0);
        }
    };
    let totals = in_turn(1..=args.test_count, StopRule::UnlessPassed, |&round, _| {
        let test = args.settings.test(|line| say!("{line}")).map_err(usage_error)?;
        if args.test_count > 1 {
            status!("test {round} of {}", args.test_count);
        }
        let (report, dir) = announce_and_run(test, &ExitPolicy::default(), None)?;
        if !args.json && !output::is_quiet() {
            answer!("messages: {}", dir.join(journal::DRAWING).display());
        }
        if args.open && (report.verdict.outcome != RunOutcome::Pass || round == args.test_count) {
            results::open_in_browser(&dir.join("report.html"));
        }
        results::print_report(&report, &dir, args.json);
        Ok::<_, FatalError>(report.verdict.outcome)
    })?;
    Ok(exit_code(totals.outcome()))
}
