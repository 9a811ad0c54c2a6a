//! The cases of a campaign that run `quorum` or `explore` in place of `run`.
//!
//! Each runs as a process of its own. The command line then remains the only parser of their flags, and an exploration
//! that runs out of memory does not end the campaign.
#![expect(clippy::disallowed_methods, reason = "it waits for a real process")]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::names::UnknownName;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Record as _, Report};
use tribunal_world_process::helper;

use crate::batch::plan::split_command;
use crate::batch::record::RunRecord;
use tribunal_harness::config::settings::secrets::redact_error;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::program;

/// The key of a `[[runs]]` table that names its command.
pub(super) const KEY: &str = "command";

const COMMANDS: [&str; 5] = [
    "quorum",
    "explore check",
    "explore walk",
    "explore replay",
    "explore validate",
];

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A valid command line, without the program.
#[derive(Debug)]
pub(super) struct OtherCommand(Vec<String>);

impl OtherCommand {
    /// Returns the command of a case with these flags, or `None` if it is `run`.
    pub(crate) fn parse(flags: &[String]) -> anyhow::Result<Option<Self>> {
        let (name, flags) = split_command(flags);
        if name == "run" {
            return Ok(None);
        }
        ensure!(COMMANDS.contains(&name), UnknownName::new("command", name, COMMANDS));
        let words = Vec::from_iter(name.split(' ').map(str::to_owned).chain(flags.into_iter().cloned()));

        // The flags before `--help` are checked, and nothing is run.
        let output = Command::new(helper::path())
            .args(&words)
            .args(["--color=never", "--help"])
            .output();
        let output = output.context("cannot start Tribunal")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(Some(Self(words)))
    }

    /// Runs the command with `dir` for its runs. Returns its record, and the directory of its report.
    pub(crate) fn run(&self, dir: &Path, abort: &AtomicBool) -> anyhow::Result<(RunRecord, Option<PathBuf>)> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let [output, errors] = ["stdout", "stderr"].map(|name| dir.join(name));
        let mut child = Command::new(helper::path())
            .args(["__child", "--parent", &std::process::id().to_string(), "--"])
            .arg(helper::path())
            .args(&self.0)
            .args(["--quiet", "--json", "--runs-dir"])
            .arg(dir)
            .env(program::VARIABLE, program::program())
            .stdin(Stdio::null())
            .stdout(tribunal_history::file::create(&output)?)
            .stderr(tribunal_history::file::create(&errors)?)
            .spawn()
            .context("cannot start Tribunal")?;

        while child.try_wait()?.is_none() {
            if abort.load(Ordering::SeqCst) {
                kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM)?;
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let status = child.wait()?;

        let arguments = Vec::from_iter(self.0.iter().map(Into::into));
        let Ok(report) = Report::load(&output) else {
            let errors = std::io::read_to_string(File::open(errors)?)?;
            let reason = errors
                .split_once("error: ")
                .map_or_else(|| status.to_string(), |(_, reason)| reason.trim().to_owned());
            let mut run =
                RunRecord::of_harness_error(&redact_error(&format!("`{}` failed: {reason}", self.0[0]), &arguments));
            if abort.load(Ordering::SeqCst) {
                run.outcome = RunOutcome::Interrupted;
            }
            return Ok((run, None));
        };

        let command = redact_error(report.commands.first().map_or("", String::as_str), &arguments);
        let dir = dir.join(&self.0[0]).join(&report.run.name);
        Ok((
            RunRecord::new(RenderedTest::load(report, &dir)?, command, |_| "none".to_owned()),
            Some(dir),
        ))
    }
}
