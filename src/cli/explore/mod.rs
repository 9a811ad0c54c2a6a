//! `tribunal explore`: explores a model of the protocol, completely within bounds.

mod check;
mod replay;
mod serve;
mod validate;
mod walk;

use clap::{Args, Subcommand};
use tribunal_exploration::{Defect, Layer, Settings, TraceStep};

use super::console::report_args::ReportArgs;
use super::exit::{CommandResult, usage_error_unless_unwritable};
use super::warn_if_debug_build;
use tribunal_runner::explore::Exploration;
use tribunal_runner::run_dir;

/// Flags of `tribunal explore`.
#[derive(Clone, Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct ExploreArgs {
    #[command(subcommand)]
    how: ExploreCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum ExploreCommand {
    /// Visit every state within the bounds, and print the shortest trace to any violation
    Check(check::CheckArgs),
    /// Follow random traces in a model that is too large to check completely
    Walk(walk::WalkArgs),
    /// Replay the model's traces on the bundled store, and compare the store's state with the model's after each step
    Replay(replay::ReplayArgs),
    /// Check that the model allows every step that the nodes of a run took
    Validate(Box<validate::ValidateArgs>),
    /// Step through the model's states in your browser
    Serve(serve::ServeArgs),
}

/// The bounds of an exploration.
#[derive(Clone, Debug, Args)]
struct Bounds {
    /// Number of nodes [default: depends on the layer]
    #[arg(short, long, value_name = "N")]
    nodes: Option<u8>,
    /// Highest term [default: depends on the layer]
    #[arg(long, value_name = "N")]
    terms: Option<u8>,
    /// Maximum log length [default: depends on the layer]
    #[arg(long, value_name = "N")]
    entries: Option<u8>,
    /// Disable pre-vote, so that nodes start elections even if they cannot win
    #[arg(long)]
    no_pre_vote: bool,
    /// Plant a bug in the protocol, and use the smallest bounds that expose it: vote-not-persisted,
    /// older-term-by-count, read-without-quorum, ack-before-sync, change-before-commit, progress-miscounted or
    /// snapshot-over-newer-log
    #[arg(long, value_name = "NAME")]
    defect: Option<Defect>,
}

impl Bounds {
    /// Returns the settings of a layer within these bounds. A defect has its own layer, unless one is named.
    fn settings(&self, layer: Option<Layer>) -> anyhow::Result<Settings> {
        let usual = match (self.defect, layer) {
            (Some(defect), None) => defect.settings(),
            (defect, layer) => Settings {
                defect,
                ..layer.unwrap_or(Layer::Core).settings()
            },
        };
        let nodes = self.nodes.unwrap_or(usual.nodes);
        let settings = Settings {
            nodes,
            // Nodes that do not vote at first can join later.
            founders: if usual.has_changes {
                usual.founders.min(nodes)
            } else {
                nodes
            },
            terms: self.terms.unwrap_or(usual.terms),
            entries: self.entries.unwrap_or(usual.entries),
            pre_vote: !self.no_pre_vote,
            ..usual
        };
        settings.check()?;
        Ok(settings)
    }

    /// Returns these flags as words of a command line.
    fn to_arguments(&self) -> String {
        let mut words = String::new();
        let numbers = [("nodes", self.nodes), ("terms", self.terms), ("entries", self.entries)];
        for (flag, value) in numbers {
            if let Some(value) = value {
                words.push_str(&format!(" --{flag} {value}"));
            }
        }
        if self.no_pre_vote {
            words.push_str(" --no-pre-vote");
        }
        if let Some(defect) = self.defect {
            words.push_str(&format!(" --defect {defect}"));
        }
        words
    }
}

/// Runs `tribunal explore`.
pub fn run(args: ExploreArgs) -> CommandResult {
    let begin = |report: &ReportArgs| {
        run_dir::writable(&report.runs_dir, "explore")?;
        warn_if_debug_build("exploring");
        Ok(())
    };
    let ended = match args.how {
        ExploreCommand::Check(args) => begin(&args.report).and_then(|()| check::run(&args)),
        ExploreCommand::Walk(args) => begin(&args.report).and_then(|()| walk::run(&args)),
        ExploreCommand::Replay(args) => begin(&args.report).and_then(|()| replay::run(&args)),
        ExploreCommand::Validate(args) => begin(&args.report).and_then(|()| validate::run(&args)),
        ExploreCommand::Serve(args) => return serve::run(&args),
    };
    ended.map_err(usage_error_unless_unwritable)
}

/// Prints the trace of each violation and the report, and returns the exit code.
fn report_exploration(exploration: &Exploration, report: &ReportArgs, command: &str) -> anyhow::Result<u8> {
    for (_, violation) in exploration.violations().into_iter().filter(|_| report.prints_text()) {
        answer!("trace that violates {}:", violation.invariant);
        print_steps(&violation.steps);
    }
    report.write_and_print_report(exploration.report(), command)
}

/// Prints the steps of a trace, one per line.
fn print_steps(trace: &[TraceStep]) {
    for (number, taken) in (1..).zip(trace) {
        answer!("  {number:>2}. {}", taken.sentence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(defect: Option<Defect>) -> Bounds {
        Bounds {
            nodes: Some(4),
            terms: None,
            entries: Some(2),
            no_pre_vote: true,
            defect,
        }
    }

    #[test]
    fn bound_flags_override_settings_and_defect_selects_its_layer() {
        let settings = bounds(None).settings(Some(Layer::Members)).expect("within range");
        let usual = Layer::Members.settings();
        assert_eq!((settings.nodes, settings.founders), (4, usual.founders));
        assert_eq!((settings.terms, settings.entries), (usual.terms, 2));
        let planted = bounds(Some(Defect::ReadWithoutQuorum))
            .settings(None)
            .expect("within range");
        assert!(planted.has_reads && !planted.pre_vote && planted.founders == 4);
        assert_eq!(
            bounds(Some(Defect::AckBeforeSync)).to_arguments(),
            " --nodes 4 --entries 2 --no-pre-vote --defect ack-before-sync"
        );
    }
}
