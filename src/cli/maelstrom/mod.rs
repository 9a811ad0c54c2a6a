//! `tribunal maelstrom test`: tests nodes that were written for Maelstrom, without changes.
//!
//! The nodes are child processes that read and write messages ([`nodes`]). All messages go through our own network
//! ([`network`]), which delays, loses and cuts off messages, and offers the services that nodes may use ([`services`]).
//! The clients follow a [`workload`]; their operations are recorded as in any other run, and judged ([`judge`]).
//!
//! Source: <https://github.com/jepsen-io/maelstrom>, from which the command line, workloads and services are taken.

use std::path::Path;

use clap::{Args, Subcommand};
use tribunal_env::Env as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Phase, Report, jsonl};

use self::args::{Plan, TestArgs};
use self::node::NodeArgs;
use super::exit::{Exit, usage};
use super::run::interrupted;
use super::{interrupt, output, terminal};
use tribunal_runner::recorder::{Closed, Recorder};
use tribunal_runner::run_dir::{RunDir, STAMP};
use tribunal_runner::{RunError, write_report};
use tribunal_world_process::ToolEnv;

mod args;
mod journal;
mod judge;
mod network;
mod node;
mod nodes;
mod partitions;
mod report;
mod run;
mod services;
mod topology;
mod values;
mod workload;

/// Flags of `tribunal maelstrom`.
#[derive(Clone, Debug, Args)]
pub struct MaelstromArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Clone, Debug, Subcommand)]
enum Verb {
    /// Start nodes, send them requests of concurrent clients, and judge the recorded history
    Test(Box<TestArgs>),
    /// Run an example node, correct or with a bug, to try a test on
    Node(NodeArgs),
}

/// Runs `tribunal maelstrom`.
pub fn run(args: &MaelstromArgs) -> Exit {
    let args = match &args.verb {
        Verb::Test(args) => args,
        Verb::Node(args) => return Ok(node::run(args)),
    };
    for round in 1..=args.test_count {
        let plan = args.plan().map_err(usage)?;
        let report = execute(&plan, args.json)?;
        if args.test_count > 1 {
            say!("{round} of {} tests done", args.test_count);
        }
        if report.verdict.outcome != RunOutcome::Pass {
            return Ok(report.verdict.exit_code);
        }
    }
    Ok(0)
}

/// Runs one test, and prints the result.
fn execute(plan: &Plan, is_json: bool) -> anyhow::Result<Report> {
    let started = jiff::Timestamp::now().strftime(STAMP).to_string();
    let dir = RunDir::create(
        &plan.runs_dir,
        &format!("maelstrom-{}", plan.workload),
        &started,
        plan.seed,
    )?;
    say!("seed {}", plan.seed);
    report::write_manifest(plan, dir.path(), &started)?;
    let env = ToolEnv::new(plan.seed);
    let clients = u32::try_from(plan.clients)?;
    let recorder = Recorder::create(dir.path(), Box::new(*env.clock()), clients)
        .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    let seen = interrupt::block_on(run::run(plan, dir.path(), &recorder, interrupted()))?;

    let events = recorded(&recorder, dir.path())?;
    let mut report = report::report(plan, &dir, &started, &events, &seen);
    report::draw_messages(dir.path(), &report)?;
    let messages = dir.path().join(journal::FILE);
    compressed(&messages).map_err(RunError::write(&messages))?;
    write_report(&mut report, &dir, &events, &[])?;
    if is_json {
        output::record(&report);
    } else {
        let shown = dir.path().display().to_string();
        answer!("messages: {shown}/messages.svg");
        terminal::closing(&tribunal_reports::last_lines(&report, &shown));
    }
    Ok(report)
}

/// Ends the recording, returns its events, and compresses the file.
fn recorded(recorder: &Recorder, dir: &Path) -> anyhow::Result<Vec<Event>> {
    recorder.phase(Phase::End);
    let path = dir.join("history.jsonl");
    match recorder.close().map_err(RunError::write(&path))? {
        Closed::Memory(events) => Ok(events),
        Closed::File { path, .. } => {
            let events = jsonl::read(&path)?;
            compressed(&path).map_err(RunError::write(&path))?;
            Ok(events)
        }
    }
}

/// Replaces a file by a compressed one.
fn compressed(path: &Path) -> std::io::Result<()> {
    jsonl::compress(path)?;
    std::fs::remove_file(path)
}
