//! `tribunal explore`: explores a model of the protocol, completely within bounds.

mod check;
pub(crate) mod defects;
mod replay;
mod serve;
mod validate;
mod walk;

use clap::{Args, Subcommand};
use tribunal_exploration::{ModelDefect, ModelLayer, Scope};

use super::console::report_args::ReportArgs;
use super::exit::{CommandResult, usage_error_unless_unwritable};
use super::warn_if_debug_build;
use tribunal_harness::output::run_dir;
use tribunal_runner::explore::Exploration;

/// Flags of `tribunal explore`.
#[derive(Clone, Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct ExploreArgs {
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
    /// Plant a bug in the model, and select its layer; see `tribunal list defects`
    #[arg(long, value_parser = defects::model_defect, value_name = "NAME")]
    defect: Option<ModelDefect>,
}

impl Bounds {
    /// Returns a layer within these bounds. A defect has its own layer, unless one is named.
    fn scope(&self, layer: Option<ModelLayer>) -> anyhow::Result<Scope> {
        let layer = layer
            .or(self.defect.map(ModelDefect::layer))
            .unwrap_or(ModelLayer::Core);
        let usual = layer.scope().with_defect(self.defect);
        let nodes = self.nodes.unwrap_or(usual.nodes);
        let scope = Scope {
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
        scope.check()?;
        Ok(scope)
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

/// Rejects a planted defect if none of the scopes has the part of the protocol in which it acts.
fn require_visible_defect(scopes: &[&Scope]) -> anyhow::Result<()> {
    let defect = scopes.first().and_then(|scope| scope.defect);
    match defect.filter(|_| !scopes.iter().any(|scope| scope.reaches_defect())) {
        Some(defect) => anyhow::bail!("{defect} has no effect in this layer; use --layer {}", defect.layer()),
        None => Ok(()),
    }
}

/// Runs `tribunal explore`.
pub(crate) fn run(args: ExploreArgs) -> CommandResult {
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

/// Prints the trace of the first violation and the report, and returns the exit code.
fn report_exploration(exploration: &Exploration, report: &ReportArgs, command: &str) -> anyhow::Result<u8> {
    if let Some((_, violation)) = exploration.violations().first().filter(|_| report.prints_text()) {
        answer!("trace that violates {}:", violation.invariant);
        print_steps(violation.trace.iter().map(|taken| taken.sentence.as_str()));
    }
    report.write_and_print_report(exploration.report(), command)
}

/// Prints the steps of a trace, one per line.
fn print_steps<'a>(sentences: impl Iterator<Item = &'a str>) {
    for (number, sentence) in (1..).zip(sentences) {
        answer!("  {number:>2}. {sentence}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(defect: Option<ModelDefect>) -> Bounds {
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
        let settings = bounds(None).scope(Some(ModelLayer::Members)).expect("within range");
        let usual = ModelLayer::Members.scope();
        assert_eq!((settings.nodes, settings.founders), (4, usual.founders));
        assert_eq!((settings.terms, settings.entries), (usual.terms, 2));
        let planted = bounds(Some(ModelDefect::ReadWithoutQuorum))
            .scope(None)
            .expect("within range");
        assert!(planted.has_reads && !planted.pre_vote && planted.founders == 4);
        assert_eq!(
            bounds(Some(ModelDefect::AckBeforeSync)).to_arguments(),
            " --nodes 4 --entries 2 --no-pre-vote --defect ack-before-sync"
        );
    }
}
