//! `tribunal rerun`: repeats any run directory.
//!
//! It works out the command that repeats the run, prints it, and replaces this process with it. The directory may come
//! from another person, so a command that could start a program or write a file needs `--trust`.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use itertools::Itertools as _;
use tribunal_batch::batch::choice::ChosenFailure;
use tribunal_batch::batch::recurrence::Recurrence;
use tribunal_batch::shrink::processes::is_process_run;
use tribunal_harness::backend::simulation::record::PLAN_FILE;
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::settings::secrets::redact_argument;
use tribunal_harness::config::settings::stored::current_defect_names;
use tribunal_harness::support::program::{self, program};
use tribunal_harness::verdict::outcome::exit_code;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Manifest, Record as _, Report};
use tribunal_reports::tested_system::{FileState, NamedFile, TestedSystem};
use tribunal_reports::{plural, shell_word};
use tribunal_world_process::System;

use super::save;
use super::selection::{CRASH_STATE_FILE, RunSelectionArgs, SelectedRun};
use crate::cli::console::{output, terminal};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::run::TerminalTestRunner;

/// Returns the settings that repeat the run in `dir`.
pub(super) fn settings(choice: &RunSelectionArgs, dir: &Path) -> anyhow::Result<RunConfig> {
    let mut command = RerunCommand::load(dir, dir, None)?;
    ensure!(
        matches!(command.kind, RunKind::Processes | RunKind::Simulation),
        "`{} run` did not make it",
        program()
    );
    command.prepare_for_this_directory(choice, dir)?;
    let system = choice.system.iter().map(|system| format!("--system={system}"));
    let mut settings = RunConfig::parse_words(system.chain(command.untrusted))?;
    settings.write_into(choice.runs_dir().to_owned());
    settings.repeating(dir)
}

/// Returns the arguments after `tribunal quorum` that repeat the test in `dir`, or `None` for another kind of test.
pub(super) fn quorum_arguments(choice: &RunSelectionArgs, dir: &Path) -> anyhow::Result<Option<Vec<String>>> {
    let Some(mut command) = RerunCommand::of_quorum(dir) else {
        return Ok(None);
    };
    command.prepare_for_this_directory(choice, dir)?;
    let system = choice.system.iter().map(|system| format!("--system={system}"));
    Ok(Some(command.words.into_iter().skip(1).chain(system).collect()))
}

pub(super) fn is_quorum_test(dir: &Path) -> bool {
    RerunCommand::of_quorum(dir).is_some()
}

/// Flags of `tribunal rerun`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RerunArgs {
    #[command(flatten)]
    run: RunSelectionArgs,
    /// Repeat the run this many times; only runs on real processes vary
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "COUNT")]
    repeat: Option<u32>,
    /// Measure how often the failure recurs, and add it to this campaign file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dry_run", "flags", "open"])]
    save: Option<PathBuf>,
    /// Print the command that repeats the run, but do not run it
    #[arg(long)]
    dry_run: bool,
    /// More flags for that command, such as --fail-fast
    #[arg(last = true, value_name = "FLAGS")]
    flags: Vec<String>,
}

/// The kinds of runs, by the way in which they are repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunKind {
    /// `tribunal replay`.
    Simulation,
    /// `tribunal run --from`.
    Processes,
    /// The recorded `tribunal maelstrom test`.
    Maelstrom,
    /// The recorded `tribunal check`, `explore`, `quorum` or `simulate`.
    Recorded,
}

/// What a run directory says about repeating it.
struct RerunCommand {
    kind: RunKind,
    /// The arguments of `tribunal`.
    words: Vec<String>,
    /// The arguments that could start a program or write a file, with their flags.
    untrusted: Vec<String>,
}

/// The commands that are repeated as they were recorded.
const RECORDED: [&str; 4] = ["check", "explore", "quorum", "simulate"];

/// Their flags that neither start a program nor write a file.
const HARMLESS: &str = "spec initial consistency mapping layer nodes terms entries no-pre-vote defect steps seed seeds recall \
    system time-limit workload keys value-bytes concurrency rate nemesis nemesis-interval heartbeat-interval \
    election-timeout old-copies restores slow-links";

impl RerunCommand {
    /// Reads the recipe of the run in `dir`. The command refers to it as `path`. A killed run has no report.
    fn load(dir: &Path, path: &Path, report: Option<&Report>) -> anyhow::Result<Self> {
        let path = path.to_str().context("its path is not valid UTF-8")?;
        let recipe = |kind, words, untrusted| Ok(Self { kind, words, untrusted });
        if dir.join(PLAN_FILE).exists() {
            return recipe(
                RunKind::Simulation,
                vec!["replay".to_owned(), path.to_owned()],
                Vec::new(),
            );
        }
        if let Some(command) = report.and_then(|report| tribunal_reports::stored::Commands::of(report).rust_test()) {
            bail!("a Rust test made this run; repeat it with: {command}");
        }
        if dir.join("run.json").exists() {
            let manifest = Manifest::load_within(dir, "run.json")?;
            if !manifest.config.contains_key("seed")
                && let Some(words) = arguments_from_subcommand(&manifest.argv, &["maelstrom"])
            {
                let words = without_flags(words, &["--runs-dir", "--test-count"]);
                return recipe(RunKind::Maelstrom, words, vec![format!("--bin={}", manifest.system)]);
            }
            let programs = [("system", ""), ("upgrade-to", "etcd:")]
                .into_iter()
                .filter_map(|(flag, prefix)| {
                    let value = manifest.config.get(flag)?;
                    let system = format!("{prefix}{}", value.trim_start_matches(prefix));
                    System::names_program(&system).then(|| format!("--{flag}={value}"))
                });
            let repeated = ["url", "etcd-flag"].into_iter().flat_map(|flag| {
                let values = manifest.config.get(flag).into_iter().flat_map(|values| values.lines());
                values.map(move |value| format!("--{flag}={value}"))
            });
            let untrusted: Vec<String> = programs.chain(repeated).collect();
            let words = ["run", "--from", path].map(str::to_owned).into_iter();
            return recipe(RunKind::Processes, words.chain(untrusted.clone()).collect(), untrusted);
        }
        let Some(command) = report.and_then(|report| report.commands.first()) else {
            bail!("it is not a run directory; `{} list runs` shows yours", program());
        };
        let words = shlex::split(command).unwrap_or_default();
        let words =
            arguments_from_subcommand(&words, &RECORDED).with_context(|| format!("unknown command: {command}"))?;
        let mut current = words.to_vec();
        if let Some(names) = current.iter_mut().skip_while(|word| *word != "--defect").nth(1) {
            *names = current_defect_names(names);
        }
        recipe(RunKind::Recorded, current, untrusted_flags(words))
    }

    fn of_quorum(dir: &Path) -> Option<Self> {
        let report = Report::load_within(dir, "report.json").ok()?;
        let command = Self::load(dir, dir, Some(&report)).ok()?;
        (command.words[0] == "quorum").then_some(command)
    }

    /// Applies `--system` and `--trust`, and makes the paths of system files work in the current directory.
    fn prepare_for_this_directory(&mut self, choice: &RunSelectionArgs, dir: &Path) -> anyhow::Result<()> {
        self.replace_system(choice)?;
        let absolute = dir.canonicalize()?;
        match self.working_directory(&absolute) {
            Some(base) => self.move_system_files(|_, path| Some(base.join(path))),
            None => self.use_copies_of_system(dir, Path::new(".")),
        }
        self.require_trust(choice.trust)
    }

    /// Uses the run's copy of each system file that does not exist below `start`, as on another machine.
    fn use_copies_of_system(&mut self, dir: &Path, start: &Path) {
        let Some(tested) = TestedSystem::of_run(&start.join(dir)) else {
            return;
        };
        self.move_system_files(|flag, path| {
            let copy = tested.copies.get(flag).filter(|_| !start.join(path).exists())?;
            tribunal_history::file::within(&start.join(dir), copy).ok()??;

            let copy = dir.join(copy);
            status!(
                "{} is not here, so this uses the run's copy, {}",
                path.display(),
                copy.display()
            );
            let is_there = |file: &NamedFile| start.join(copy.with_file_name(&file.path)).exists();
            let differing = tested
                .files
                .iter()
                .filter(|file| file.state == FileState::Redacted || !is_there(file));
            for difference in differing.filter_map(NamedFile::describe_difference) {
                say!("warning: {difference}");
            }
            let run = start.join(dir);
            let run = shell_word(&run.canonicalize().unwrap_or(run).display().to_string()).to_string();
            let recorded = Manifest::load_within(&start.join(dir), "run.json").map(|manifest| manifest.config);
            let system = recorded
                .ok()
                .and_then(|mut flags| flags.remove("system"))
                .unwrap_or_default();
            if let Some(command) = tested.command_in_checkout(&run, &system).filter(|_| flag == "system") {
                say!(
                    "warning: the bundle lacks the store's sources; if the store does not start, check out its commit"
                );
                say!("then, where the system file belongs, run: {command}");
            }
            Some(copy)
        });
    }

    /// Replaces the paths of system files for which `moved` returns another one. It gets the name of the flag too.
    fn move_system_files(&mut self, moved: impl Fn(&str, &Path) -> Option<PathBuf>) {
        const EXTENSION: &str = ".toml";

        for argument in &mut self.untrusted {
            let Some((flag @ ("--system" | "--upgrade-to"), value)) = argument.split_once('=') else {
                continue;
            };
            let end = value.to_ascii_lowercase().find(&format!("{EXTENSION}:"));
            let (path, options) = value.split_at(end.map_or(value.len(), |start| start + EXTENSION.len()));
            let is_file = path.to_ascii_lowercase().ends_with(EXTENSION);
            let Some(path) = is_file
                .then(|| moved(flag.trim_prefix("--"), Path::new(path)))
                .flatten()
            else {
                continue;
            };

            let replacement = format!("{flag}={}{options}", path.display());
            self.words = without_flags(&self.words, &[flag]);
            self.words.push(replacement.clone());
            *argument = replacement;
        }
    }

    /// Removes the recorded system if `--system` names another one.
    fn replace_system(&mut self, choice: &RunSelectionArgs) -> anyhow::Result<()> {
        if choice.system.is_none() {
            return Ok(());
        }
        if self.kind != RunKind::Processes && self.words[0] != "quorum" {
            bail!("--system does not apply to `{} {}`", program(), self.words[0]);
        }
        self.words = without_flags(&self.words, &["--system", "--url"]);
        self.untrusted
            .retain(|flag| !flag.starts_with("--system=") && !flag.starts_with("--url="));
        Ok(())
    }

    fn require_trust(&self, is_trusted: bool) -> anyhow::Result<()> {
        if is_trusted || self.untrusted.is_empty() {
            return Ok(());
        }
        let flags = self.untrusted.iter().map(|flag| shell_word(flag)).join(" ");
        let risk = match flags.contains("--url=") {
            true => "gets your credentials",
            false => "can start a program",
        };
        bail!("it would use {flags}, which {risk}; if you trust this directory, add --trust")
    }

    /// Applies the flags of `tribunal rerun`. The new run goes into `runs_dir`, under `name` if that is known.
    fn apply_rerun_flags(&mut self, args: &RerunArgs, runs_dir: &Path, name: Option<&str>) -> anyhow::Result<()> {
        self.require_trust(args.run.trust || args.dry_run)?;
        let mut flags = Vec::from_iter(args.run.system.iter().map(|system| format!("--system={system}")));
        let is_renamed = args.flags.iter().any(|flag| flag.starts_with("--name"));
        let name = name.filter(|name| self.kind == RunKind::Processes && *name != "run" && !is_renamed);
        let name = name.map(|name| format!("--name={name}"));
        flags.extend(name.filter(|flag| RunConfig::parse_words([flag.clone()]).is_ok()));
        match (self.kind, args.repeat) {
            (_, None) => {}
            (RunKind::Processes, Some(count)) => flags.push(format!("--repeat={count}")),
            (RunKind::Maelstrom, Some(count)) => flags.push(format!("--test-count={count}")),
            (_, Some(_)) => say!("warning: --repeat has no effect: only workloads on real processes vary"),
        }
        if self.kind != RunKind::Simulation && runs_dir != Path::new("runs") {
            flags.push(format!("--runs-dir={}", runs_dir.display()));
        }
        match self.kind {
            RunKind::Simulation if args.run.open => say!("warning: --open has no effect: a replay writes no report"),
            _ => flags.extend(args.run.open.then(|| "--open".to_owned())),
        }
        flags.extend(
            output::flags_for_child_process()
                .into_iter()
                .chain(args.flags.iter().cloned()),
        );
        let end = self
            .words
            .iter()
            .position(|word| word == "--")
            .unwrap_or(self.words.len());
        self.words.splice(end..end, flags);
        Ok(())
    }

    /// Returns the directory in which the run was started, if its relative paths do not exist in the current one. Runs
    /// are written below that directory by default, so it is searched among the ancestors of `dir`.
    fn working_directory<'a>(&self, dir: &'a Path) -> Option<&'a Path> {
        let history = self.words.last().filter(|_| self.words[0] == "check");
        let values = self.untrusted.iter().filter_map(|flag| Some(flag.split_once('=')?.1));
        let values = values
            .flat_map(|value| value.split(':'))
            .chain(history.map(String::as_str));
        let paths: Vec<&Path> = values.map(Path::new).filter(|path| path.is_relative()).collect();
        let has_paths = |base: &Path| paths.iter().any(|path| base.join(path).is_file());
        let ancestor = dir.ancestors().skip(1).find(|base| has_paths(base));
        ancestor.filter(|_| !has_paths(Path::new(".")))
    }
}

/// Runs `tribunal rerun`.
pub(crate) fn run(args: &RerunArgs) -> CommandResult {
    if let Some(campaign) = &args.save {
        return save::save_regressions(&args.run, args.repeat, campaign).map_err(usage_error);
    }

    let SelectedRun { mut dir, failure } = args.run.first_selected_run().map_err(usage_error)?;
    let context = format!("cannot repeat {}", dir.display());
    if args.run.failure.is_some() {
        let report = Report::load_within(&dir, "report.json").context(context.clone());
        let report = report.map_err(usage_error)?;
        let chosen = ChosenFailure::of_run(&report, &dir, failure.as_deref()).context(context.clone());
        let (chosen, violation) = chosen.map_err(usage_error)?;

        // A crash state shows only its own failure, and the other kinds of test go on after any failure.
        let finding = violation
            .finding
            .map(|index| dir.join(format!("findings/{}", index + 1)));
        match finding.filter(|finding| finding.join(CRASH_STATE_FILE).exists() && args.run.system.is_none()) {
            Some(finding) => dir = finding,
            None if is_process_run(&dir) && !args.dry_run => {
                return look_for_failure(args, &dir, chosen)
                    .context(context)
                    .map_err(usage_error);
            }
            None => {}
        }
    }

    let prepared = build_rerun_arguments(args, &dir).context(context);
    let (words, working_directory) = prepared.map_err(usage_error)?;
    let shown = words.iter().map(|word| shell_word(&redact_argument(word))).join(" ");
    let mut line = format!("{} {shown}", program());
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    if let Some(directory) = working_directory {
        line = format!("cd {} && {line}", shell_word(&directory.to_string_lossy()));
        command.current_dir(directory);
    }
    if args.dry_run {
        answer!("{line}");
        return Ok(0);
    }
    status!("running: {line}");
    let error = command.args(words).env(program::VARIABLE, program()).exec();
    Err(anyhow!(error).context("cannot start the run").into())
}

/// Repeats a run on real processes past its other failures, and says how often the chosen one recurs.
fn look_for_failure(args: &RerunArgs, dir: &Path, chosen: ChosenFailure) -> anyhow::Result<u8> {
    ensure!(
        args.flags.is_empty() && !args.run.open,
        "--failure cannot be combined with --open or further flags; leave them out"
    );
    let settings = settings(&args.run, dir)?;
    let id = chosen.id.to_string();
    let mut recurrence = Recurrence::new(chosen);
    let rate = recurrence.measure(&settings, args.repeat.unwrap_or(1), &mut TerminalTestRunner)?;

    let runs = plural(rate.map_or(0, |rate| rate.runs).into(), "run");
    let (outcome, headline) = match rate {
        None => (RunOutcome::Interrupted, format!("the search for {id} has not ended")),
        Some(rate) if rate.failed > 0 => (
            RunOutcome::Violation,
            format!("{id} recurred in {} of {runs}", rate.failed),
        ),
        Some(rate) if rate.runs == 0 => (
            recurrence.worst_outcome(),
            format!("no run had the chance to show {id}"),
        ),
        Some(_) if recurrence.has_met_other_failures() => (
            RunOutcome::Violation,
            format!("{id} did not recur in {runs}, but other failures occurred"),
        ),
        Some(_) => (recurrence.worst_outcome(), format!("{id} did not recur in {runs}")),
    };

    // Runs that could not show the failure prove no fix.
    let is_unproved = outcome == RunOutcome::Pass && rate.is_some_and(|rate| rate.runs == 0);
    let outcome = if is_unproved { RunOutcome::Inconclusive } else { outcome };

    let mut lines = recurrence.describe_others();
    lines.extend(
        recurrence
            .example()
            .map(|dir| format!("report: {}/report.html", dir.display())),
    );
    lines.push(format!("{}  {headline}", terminal::verdict(outcome)));
    terminal::print_closing_lines(&lines.join("\n"));
    Ok(exit_code(outcome))
}

/// Returns the arguments that repeat the run, and the directory to start in if it is not the current one.
fn build_rerun_arguments(args: &RerunArgs, dir: &Path) -> anyhow::Result<(Vec<String>, Option<PathBuf>)> {
    let mut absolute = dir.canonicalize()?;
    let finding = absolute.join(CRASH_STATE_FILE).exists().then(|| absolute.clone());
    if finding.is_some() {
        absolute = absolute.join("../..").canonicalize()?;
    }
    let report = Report::load_within(&absolute, "report.json").ok();
    let elsewhere = RerunCommand::load(&absolute, dir, report.as_ref())?;
    let elsewhere = elsewhere
        .working_directory(&absolute)
        .filter(|_| args.run.system.is_none());
    let start = elsewhere.map_or_else(std::env::current_dir, |directory| Ok(directory.to_owned()))?;
    let relative = |path: &Path| match path.strip_prefix(&start) {
        Ok(rest) => Path::new(".")
            .join(rest)
            .components()
            .skip(usize::from(path != start))
            .collect(),
        Err(_) => path.to_owned(),
    };
    let own_runs_dir = absolute
        .ancestors()
        .nth(2)
        .filter(|runs| tribunal_reports::index::exists(runs));
    let runs_dir = match (&args.run.runs_dir, own_runs_dir) {
        (Some(given), _) => relative(&std::path::absolute(given)?),
        (None, Some(own)) => relative(own),
        (None, None) => PathBuf::from("runs"),
    };
    let mut recipe = RerunCommand::load(&absolute, &relative(&absolute), report.as_ref())?;
    recipe.replace_system(&args.run)?;
    recipe.use_copies_of_system(&relative(&absolute), &start);

    // Another version of the system would write other files, so it gets the whole test.
    let first_finding = || first_cluster_crash_state(&absolute).filter(|_| args.run.system.is_none());
    if let Some(finding) = finding.or_else(first_finding) {
        let flag = format!("--crash-state={}", relative(&finding).display());
        recipe.words.push(flag.clone());
        recipe.untrusted.push(flag);
    }
    let name = own_runs_dir.and_then(|_| absolute.parent()?.file_name()?.to_str());
    recipe.apply_rerun_flags(args, &runs_dir, name)?;
    Ok((recipe.words, elsewhere.map(Path::to_owned)))
}

/// Returns the first finding of a cluster's crash test. Another tour might take minutes to reach such a state again.
fn first_cluster_crash_state(dir: &Path) -> Option<PathBuf> {
    let finding = dir.join("findings/1");
    (finding.join(CRASH_STATE_FILE).exists() && finding.join("n1").exists()).then_some(finding)
}

/// Returns the command that repeats the run in `dir`, for the closing lines.
pub(crate) fn repeat_command(dir: &Path, report: &Report) -> String {
    match (RerunCommand::load(dir, dir, Some(report)), report.commands.first()) {
        (Err(_), Some(recorded)) => recorded.clone(),
        (recipe, _) => command_on_run("rerun", dir, recipe.ok().as_ref()),
    }
}

/// Returns the command that makes the violation of a test smaller, and then says how to save it.
pub(crate) fn shrink_command(dir: &Path, report: &Report) -> Option<String> {
    let recipe = RerunCommand::load(dir, dir, Some(report)).ok()?;
    let is_test = dir.join("run.json").exists() && !matches!(recipe.kind, RunKind::Maelstrom) || is_quorum_test(dir);
    (is_test && report.verdict.outcome == RunOutcome::Violation).then(|| command_on_run("shrink", dir, Some(&recipe)))
}

fn command_on_run(subcommand: &str, dir: &Path, recipe: Option<&RerunCommand>) -> String {
    let needs_trust = recipe.is_some_and(|one| !one.untrusted.is_empty() || first_cluster_crash_state(dir).is_some());
    let trust = if needs_trust { " --trust" } else { "" };
    format!(
        "{} {subcommand} {}{trust}",
        program(),
        shell_word(&dir.display().to_string())
    )
}

/// Returns the words from the first of these commands on. What comes before is the program and its global flags.
fn arguments_from_subcommand<'a>(words: &'a [String], commands: &[&str]) -> Option<&'a [String]> {
    let start = words.iter().position(|word| commands.contains(&word.as_str()))?;
    Some(&words[start..])
}

/// Removes flags together with their values. Words after `--` belong to another program, and are kept.
fn without_flags(words: &[String], flags: &[&str]) -> Vec<String> {
    let mut kept = Vec::new();
    let mut words = words.iter().cloned();
    while let Some(word) = words.next() {
        match word.split_once('=') {
            None if word == "--" => kept.extend([word].into_iter().chain(words.by_ref())),
            None if flags.contains(&word.as_str()) => drop(words.next()),
            Some((flag, _)) if flags.contains(&flag) => {}
            _ => kept.push(word),
        }
    }
    kept
}

/// Returns the flags of a recorded command that are not known to be harmless, each as `--flag=value`.
fn untrusted_flags(words: &[String]) -> Vec<String> {
    let flags = words.iter().enumerate().filter_map(|(index, word)| {
        let next = words.get(index + 1).map_or("", String::as_str);
        let (flag, value) = word.split_once('=').unwrap_or((word.as_str(), next));
        let is_harmless = match flag.strip_prefix("--") {
            Some("system") => !System::names_program(value),
            Some(name) => HARMLESS.split(' ').any(|harmless| harmless == name),
            None => !flag.starts_with('-') || flag == "-" || flag.parse::<i64>().is_ok(),
        };
        (!is_harmless).then(|| format!("{flag}={value}"))
    });
    flags.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        shlex::split(line).expect("valid quoting")
    }

    #[test]
    fn unsafe_recorded_flags_require_trust() {
        for (line, expected) in [
            ("check --spec register --initial -1 h.jsonl", ""),
            ("explore validate --seeds 1..3 --time-limit=5s", ""),
            ("quorum --nodes 1..3 --system etcd:3.6.17", ""),
            ("quorum --system etcd:./etcd", "--system=etcd:./etcd"),
            ("quorum --system=a.toml", "--system=a.toml"),
            ("check --model ./m.py h.jsonl", "--model=./m.py"),
            ("check h.jsonl --export edn --out=x", "--export=edn --out=x"),
        ] {
            assert_eq!(untrusted_flags(&words(line)).join(" "), expected, "{line}");
        }
    }

    #[test]
    fn flag_removal_keeps_arguments_after_double_dash() {
        let kept = without_flags(
            &words("test --runs-dir a --rate 5 --runs-dir=b -- --runs-dir c"),
            &["--runs-dir"],
        );
        assert_eq!(kept.join(" "), "test --rate 5 -- --runs-dir c");
    }
}
