//! The command line, with one file for each command.
//!
//! Answers go to standard output, progress and errors to standard error. `docs/guide/ci.md` lists the exit codes. A
//! usage error is 64, not clap's 2, since 2 means *inconclusive*.

#![warn(clippy::print_stdout, clippy::print_stderr)]
#![expect(
    clippy::disallowed_methods,
    reason = "commands wait and measure by the machine's clock; no code under simulation is here"
)]

#[macro_use]
mod output;

mod bare;
mod bench;
mod campaign;
mod check;
mod child;
mod cluster;
mod demo;
mod doctor;
mod exit;
mod explore;
mod export;
mod follow;
mod init;
mod interrupt;
mod limits;
mod list;
mod maelstrom;
mod merge;
mod network;
mod node;
mod progress;
mod quorum;
mod rediscover;
mod replay;
mod report;
mod reseed;
mod run;
mod shrink;
mod simulate;
mod snapshot;
mod terminal;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};

use self::exit::{Exit, Fatal, usage};
use tribunal_runner::outcome::EXIT_USAGE;
use tribunal_runner::program::program;
use tribunal_runner::settings::values;

/// Exit code for a harness or a system that could not start.
const EXIT_HARNESS: u8 = 4;

/// Tests replicated key-value stores.
///
/// Starts a cluster, sends it concurrent requests while a nemesis kills, pauses and cuts off its nodes, and judges the
/// recorded history: is it linearizable, and does the cluster make progress again?
#[derive(Debug, Parser)]
#[command(name = "tribunal", version, arg_required_else_help = false, disable_help_subcommand = true, term_width = 80, after_help = AFTER)]
struct Cli {
    #[command(subcommand)]
    verb: Option<Verb>,
}

const AFTER: &str = "\
Exit codes: 0 pass, 1 a property is violated, 2 inconclusive, 3 too little was tested, 4 the harness or the system
could not start, 64 wrong usage or malformed input, 130 interrupted without a violation.";

#[derive(Debug, Subcommand)]
enum Verb {
    /// Test a cluster under faults, and write a report
    Run(Box<run::RunCommand>),
    /// Run every combination that a file describes, and report which failures are new
    Campaign(Box<campaign::CampaignArgs>),
    /// Merge the shards of a campaign
    Merge(merge::MergeArgs),
    /// Run the bundled store in virtual time, seed after seed, until a run fails
    Simulate(simulate::SimulateArgs),
    /// Repeat a simulated run exactly
    Replay(replay::ReplayArgs),
    /// Shrink a failing run until it is small enough to read
    Shrink(shrink::ShrinkArgs),
    /// Explore every state of a model of the protocol, within bounds
    Explore(explore::ExploreArgs),
    /// Count how many nodes a write needs, on clusters of several sizes
    Quorum(quorum::QuorumArgs),
    /// Judge a recorded history, also one from another tool
    Check(check::CheckArgs),
    /// Write the report of a run directory again
    Report(report::ReportArgs),
    /// Write a system file, a client and a toy store to start from
    Init(init::InitArgs),
    /// Test which faults this machine allows, or what is wrong with a system file, its programs and its client
    Doctor(doctor::DoctorArgs),
    /// Watch a planted bug being caught, in about 20 seconds
    Demo(demo::DemoArgs),
    /// Test nodes that were written for Maelstrom
    Maelstrom(maelstrom::MaelstromArgs),
    /// Find published bugs of etcd again, and check that their fixes work
    Rediscover(rediscover::RediscoverArgs),
    /// Run a cluster until Ctrl-C, with faults for applications that must tolerate them
    Cluster(cluster::ClusterArgs),
    /// Measure what operations cost, and compare two systems
    Bench(bench::BenchArgs),
    /// Run one node of the bundled store
    Node(Box<node::NodeArgs>),
    /// Create a data folder of the bundled store from a saved snapshot
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotVerb),
    /// List workloads, faults, defects, specifications, models or systems
    List(list::ListArgs),
    /// Run the seeds that standard input lists
    #[command(name = "__seeds", hide = true)]
    Seeds(simulate::WorkerArgs),
    /// Start another program as a supervised child process
    #[command(name = "__child", hide = true)]
    Child(child::ChildArgs),
    /// Own the namespaces of a private network
    #[command(name = "__network", hide = true)]
    Network(network::NetworkArgs),
}

/// Runs the command line and returns its exit code.
pub fn main() -> ExitCode {
    ExitCode::from(execute().unwrap_or_else(Fatal::report))
}

fn execute() -> Exit {
    let words = words().map_err(usage)?;
    // The agent starts for every command on a node, so it skips the parser.
    if words.get(1).is_some_and(|verb| verb == tribunal_agent::VERB) {
        return Ok(tribunal_agent::main(&words[2..]));
    }
    let cli = match Cli::try_parse_from(words) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are answers, everything else is a usage error.
            if !error.use_stderr() {
                let _ = error.print();
                return Ok(0);
            }
            // Colours are for terminals only. Elsewhere a CI service
            // may obey commands in the text, so `say!` masks them.
            if std::io::stderr().is_terminal() {
                let _ = error.print();
            } else {
                say!("{}", error.render().to_string().trim_end());
            }
            return Ok(EXIT_USAGE);
        }
    };
    let Some(verb) = cli.verb else {
        answer!("{}", overview().trim_end());
        return Ok(0);
    };
    match verb {
        Verb::Run(args) => run::run(*args),
        Verb::Campaign(args) => campaign::run(*args),
        Verb::Merge(args) => merge::run(args),
        Verb::Simulate(args) => simulate::run(args),
        Verb::Replay(args) => replay::run(args),
        Verb::Shrink(args) => shrink::run(args),
        Verb::Explore(args) => explore::run(args),
        Verb::Quorum(args) => quorum::run(&args),
        Verb::Check(args) => check::run(args),
        Verb::Report(args) => report::run(args),
        Verb::Init(args) => init::run(&args),
        Verb::Doctor(args) => doctor::run(&args),
        Verb::Demo(args) => demo::run(args),
        Verb::Maelstrom(args) => maelstrom::run(&args),
        Verb::Rediscover(args) => rediscover::run(&args),
        Verb::Cluster(args) => cluster::run(args),
        Verb::Bench(args) => bench::run(args),
        Verb::Node(args) => node::run(*args),
        Verb::Snapshot(verb) => snapshot::run(verb),
        Verb::List(args) => Ok(list::run(args)),
        Verb::Seeds(args) => simulate::run_worker(args),
        Verb::Network(args) => Ok(network::run(&args)),
        Verb::Child(args) => Ok(child::run(args)),
    }
}

/// Returns the words of the command line. Those of `tribunal node` may also be etcd's, and are translated.
fn words() -> anyhow::Result<Vec<OsString>> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let is_node = words.get(1).is_some_and(|verb| verb == "node");
    let texts: Option<Vec<String>> = words.iter().map(|word| word.to_str().map(str::to_owned)).collect();
    let Some(texts) = texts.filter(|_| is_node) else {
        return Ok(words);
    };
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let variables = variables.filter(|(name, _)| name.starts_with("ETCD_")).collect();
    let translation = node::translator().translate(&texts[2..], &variables)?;
    for note in translation.notes {
        say!("{note}");
    }
    let own = texts.into_iter().take(2).chain(translation.arguments);
    Ok(own.map(OsString::from).collect())
}

/// Returns the output of `tribunal` without arguments: the commands to begin with, and where to find the rest.
fn overview() -> String {
    let command = Cli::command();
    let about = |name| {
        let verb = command.find_subcommand(name).expect("the verb exists");
        verb.get_about().expect("each verb has help")
    };
    let program = program();
    let mut text = "Tribunal puts replicated key-value stores on trial.\n\n".to_owned();
    for name in [
        "run", "campaign", "check", "report", "init", "doctor", "demo", "cluster", "list",
    ] {
        text.push_str(&format!("  {program} {name:<9}{}\n", about(name)));
    }
    text.push_str(&format!(
        "\nBegin with `{program} run`. Everything else: `{program} --help`, `{program} VERB --help`.\n"
    ));
    text
}

/// Prints an error with its causes.
fn complain(error: &anyhow::Error) {
    let mut text = error.to_string();
    for cause in error.chain().skip(1) {
        let cause = cause.to_string();
        // Some errors repeat their source in their own text.
        if !text.contains(&cause) {
            text.push_str(&format!(": {cause}"));
        }
    }
    say!("error: {text}");
}

/// Prints a warning that something takes long, if this is a development build.
fn say_if_slow(what: &str) {
    if cfg!(debug_assertions) {
        say!(
            "this build is not optimised, so {what} takes ten to forty times as long: cargo run --release -- runs an \
             optimised one"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replaces variables of a shell or a CI service by the number 1, which is valid as a block, a shard and a folder.
    fn substituted(line: &str) -> String {
        let mut text = String::new();
        let mut rest = line;
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            text.push('1');
            rest = match after.as_bytes().first() {
                Some(b'{') => after.split_once("}}").map_or("", |(_, rest)| rest),
                Some(b'(') => after.split_once("))").map_or("", |(_, rest)| rest),
                _ => after.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_'),
            };
        }
        text + rest
    }

    /// The commands in the guide can be typed as they are.
    #[test]
    fn commands_of_the_guide_are_understood() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut files = vec![root.join("README.md")];
        for folder in ["docs/guide", "docs/guide/ci", "docs/concepts", "docs/store"] {
            let entries = std::fs::read_dir(root.join(folder)).expect("the guide");
            files.extend(
                entries
                    .map(|entry| entry.expect("an entry").path())
                    .filter(|path| path.is_file()),
            );
        }
        let mut understood = 0;
        for file in files {
            let text = std::fs::read_to_string(&file).expect("a page");
            let mut lines = text.lines().map(str::trim).peekable();
            while let Some(line) = lines.next() {
                let line = ["- ", "run: ", "exec "]
                    .iter()
                    .fold(line, |line, begin| line.strip_prefix(begin).unwrap_or(line));
                let Some(words) = ["tribunal ", "cargo run -- "]
                    .iter()
                    .find_map(|begin| line.strip_prefix(begin))
                else {
                    continue;
                };
                let mut command = words.to_owned();
                while let Some(more) = lines.next_if(|line| line.starts_with("--")) {
                    let begun = command.trim_end_matches(['\\', ' ']).len();
                    command.truncate(begun);
                    command.push(' ');
                    command.push_str(more);
                }
                // A comment, a pipe and a file belong to the shell.
                let own = [" #", " |", " <", " >"].iter().fold(command.as_str(), |text, end| {
                    text.split_once(end).map_or(text, |(own, _)| own)
                });
                let words = substituted(own).replace(['"', '\''], "");
                let words = std::iter::once("tribunal").chain(words.split_whitespace());
                match Cli::try_parse_from(words) {
                    Ok(_) => understood += 1,
                    Err(error) => panic!("{}: tribunal {own}: {error}", file.display()),
                }
            }
        }
        assert!(understood >= 20, "only {understood} commands were found");
    }

    /// Since 3.6, etcd makes snapshots ten times as often.
    #[test]
    fn the_help_of_run_tells_the_defaults_of_each_system() {
        let mut command = Cli::command();
        let run = command.find_subcommand_mut("run").expect("the verb");
        let help = run.render_long_help().to_string();
        let flag = help.split("--snapshot-count ").nth(1).expect("the flag");
        let flag = flag.split("      --").next().unwrap_or_default();
        assert!(
            flag.contains("100000") && flag.contains("10000 with etcd from 3.6"),
            "{flag}"
        );
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
        assert!(overview().contains(&format!("Begin with `{} run`", program())));
    }
}
