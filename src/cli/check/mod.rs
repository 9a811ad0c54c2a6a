//! `tribunal check`: checks recorded histories.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use tribunal_checker::transactions::LongHistory;
use tribunal_checker::{CheckError, ConsistencyModel, HistoryVerdict, convergence, online, watches};
use tribunal_history::import::guess::guess_own;
use tribunal_history::import::{self, Format, Interpretation, ReadOptions, Stream};
use tribunal_history::names::UnknownName;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Event, Manifest, Outcome, Value};
use tribunal_reports::{FaultSuccesses, shell_word};
use tribunal_runner::again::{self, ReportExtras, Source};
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::program::program;
use tribunal_runner::run_dir::STAMP;
use tribunal_runner::streamed::{self, Counted, EVENTS_HELD_MAX, Followed, Streamed};
use tribunal_runner::verdict::{counted, grouped};
use tribunal_runner::{ExternalModel, run_dir};

use self::export::ExportArgs;
use self::follow::FollowOptions;
use self::progress::FileProgress;
use super::console::{results, terminal};
use super::exit::{CommandResult, FatalError, usage_error};
use super::process::limits::{ExceededLimit, LimitWatchdog, Limits};
use super::values::{positive_duration, size, value};
use super::warn_if_debug_build;

mod export;
pub(super) mod follow;
mod foreign;
mod guarantees;
mod infer;
mod initial;
mod locate;
pub(super) mod mapping;
mod model;
mod progress;
mod transactions;

use foreign::HistorySource;
use infer::infer_specification;
use initial::{prepend_initial_value, write_function_name};
pub(super) use locate::first_existing_file;
use locate::{locate_history, recorded_specification, specification_for_finding, value_before_finding};
use mapping::InterpretedHistory;
use tribunal_history::import::Mapping;
use tribunal_runner::settings::CoverageFlags;

/// Flags of `tribunal check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// History files or run directories, or - for standard input. Formats such as those of Jepsen, Porcupine and CSV
    /// are detected automatically, also under gzip
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check the files as one history, such as one file for each client. Their times must come from one clock
    #[arg(long, conflicts_with = "follow")]
    merge: bool,
    /// With `merge`: the files after the first, once they are taken out of `files`.
    #[arg(skip)]
    merged_files: Vec<PathBuf>,
    /// Built-in specification to check against; see `tribunal list specifications` [default: that of the run, or
    /// inferred from the operations]
    #[arg(long, value_name = "NAME")]
    spec: Option<String>,
    /// Check against your own model, a program that exchanges JSON lines; `tribunal init --with model` writes an
    /// example
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["spec", "initial", "consistency", "follow", "export"])]
    model: Option<String>,
    /// Meanings of the fields, function numbers and error words in another tool's history: a TOML file, or entries such
    /// as 'functions.2="delete"'
    #[arg(long, value_name = "FILE", conflicts_with = "follow")]
    mapping: Option<String>,
    /// The entries that `mapping` has or names, once they are loaded.
    #[arg(skip)]
    mapping_entries: Mapping,
    /// Initial value of each register, key or counter; for etcd-kv, the store's initial revision
    #[arg(long, value_parser = value, value_name = "VALUE", conflicts_with_all = ["follow", "export"])]
    initial: Option<Value>,
    /// Consistency model to check; see `tribunal list consistency` [default: that of the run, or the strongest]
    #[arg(long, value_parser = parse_consistency_model, value_name = "MODEL")]
    consistency: Option<ConsistencyModel>,
    /// Time limit, including reading; exceeding it makes the check inconclusive
    #[arg(long, alias = "budget", default_value = "60s", value_parser = positive_duration, value_name = "TIME")]
    check_time: Duration,
    /// Memory limit; exceeding it makes the check inconclusive
    #[arg(hide_short_help = true, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    check_memory: u64,
    /// Limit on search steps; exceeding it makes the check inconclusive
    #[arg(hide_short_help = true, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    check_steps: u64,
    /// Skip the sensitivity test, which adds errors to a valid history and counts how many the checker finds
    #[arg(hide_short_help = true, long)]
    no_sensitivity: bool,
    #[command(flatten)]
    coverage: CoverageFlags,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    #[command(flatten)]
    verdict: results::VerdictArgs,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(hide_short_help = true, long)]
    expect_fail: bool,
    /// Print each report as one JSON object
    #[arg(long)]
    json: bool,
    /// Check one history until its input ends, and print each violation as soon as it is certain; writes no report
    #[arg(long, conflicts_with = "export")]
    follow: bool,
    #[command(flatten)]
    export: ExportArgs,
    /// Continue with the results of another process
    #[arg(long, hide = true, value_parser = FileProgress::parse)]
    after: Option<FileProgress>,
}

impl CheckArgs {
    fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.mapping = self.mapping_entries.clone();
        options.is_for_model = self.model.is_some();
        options.set_context(&self.merged_files, self.spec.is_some() || self.model.is_some());
        // An export keeps the times as numbers.
        options.has_labels = self.export.format().is_none();
        options
    }

    fn report_extras(&self) -> ReportExtras<'_> {
        let mut extras = ReportExtras::new(&self.coverage, &self.merged_files);
        extras.mapping = self.mapping.as_deref();
        extras
    }

    fn checker_options(&self, limits: &Limits, model: Option<ConsistencyModel>) -> tribunal_checker::Options {
        tribunal_checker::Options {
            time: Some(limits.time_left()),
            memory_bytes: limits.memory_left(),
            steps: self.check_steps,
            consistency: model.and_then(ConsistencyModel::basic),
            ..Default::default()
        }
    }
}

/// A name that selects no supported consistency model.
#[derive(Debug, thiserror::Error)]
enum ModelNameError {
    #[error("use --spec eventual-set, eventual-counter or eventual-register instead")]
    Eventual,
    #[error(
        "Tribunal does not check this model of Elle. The closest ones are {weaker}, which is weaker, and {stronger}, \
             which is stronger"
    )]
    Unsupported {
        weaker: ConsistencyModel,
        stronger: ConsistencyModel,
    },
    #[error(transparent)]
    Unknown(UnknownName),
}

/// Parses the name of a consistency model.
fn parse_consistency_model(text: &str) -> Result<ConsistencyModel, ModelNameError> {
    if text == convergence::EVENTUAL {
        return Err(ModelNameError::Eventual);
    }
    if let Some([weaker, stronger]) = ConsistencyModel::closest_to(text) {
        return Err(ModelNameError::Unsupported { weaker, stronger });
    }
    let known = ConsistencyModel::all().map(ConsistencyModel::name);
    let unknown = || UnknownName::new("consistency model", text, known).listed_as("consistency");
    ConsistencyModel::named(text).ok_or_else(|| ModelNameError::Unknown(unknown()))
}

/// Runs `tribunal check`, and returns the worst exit code of all files.
pub fn run(mut args: CheckArgs) -> CommandResult {
    if let Some(argument) = &args.mapping {
        let loaded = mapping::load(argument).with_context(|| format!("--mapping {}", shell_word(argument)));
        args.mapping_entries = loaded.map_err(usage_error)?;
    }
    args.spec
        .as_deref()
        .map_or(Ok(()), require_specification)
        .map_err(usage_error)?;
    if args.merge {
        foreign::require_distinct_files(&args.files).map_err(usage_error)?;
        args.merged_files = args.files.split_off(1);
    }
    if let Some(format) = args.export.format() {
        let (history, _) = locate_single_history(&args, "--export").map_err(usage_error)?;
        args.export
            .write(format, &history, &args.read_options())
            .map_err(usage_error)?;
        return Ok(0);
    }
    let policy = args.verdict.exit_policy(args.expect_fail);
    if args.follow {
        let (history, manifest) = locate_single_history(&args, "--follow").map_err(usage_error)?;
        let specification = args.spec.clone().or_else(|| recorded_specification(manifest.as_ref()?));
        let follow = FollowOptions {
            specification: specification.as_deref(),
            json: args.json,
            policy: &policy,
            coverage: &args.coverage,
        };
        return follow.run(&history).map_err(usage_error);
    }
    let own_model = args.model.as_deref().map(ExternalModel::parse).transpose();
    let own_model = own_model.map_err(|error| usage_error(anyhow!("--model: {error}")))?;

    let mut progress = args.after.clone().unwrap_or_default();
    progress.total = args.files.len();
    for file in args.files.iter().skip(progress.checked) {
        let checked = match &own_model {
            Some(own_model) => model::check_with_external_model(&args, own_model, file, &policy, &progress),
            None => check_history_file(&args, file, &policy, &progress),
        };
        progress.add(checked.map_err(FatalError::report));
    }
    results::update_index(&args.runs_dir);
    if args.files.len() > 1 && !args.json {
        let count = args.files.len();
        let verdict = progress.verdict();
        terminal::print_closing_lines(&format!("{verdict}  worst result of {count} histories"));
    }
    Ok(progress.exit_code(&policy))
}

/// Rejects an unknown `--spec` before a long history is read.
fn require_specification(name: &str) -> anyhow::Result<()> {
    if name.contains(['/', '.']) {
        let hint = format!("to check against a program, use --model {}", shell_word(name));
        bail!("--spec takes the name of a built-in specification; {hint}");
    }
    let known = || tribunal_checker::specifications().iter().map(|known| known.name);
    if !known().any(|known| known == name) {
        bail!(UnknownName::new("specification", name, known()).listed_as("specifications"));
    }
    Ok(())
}

/// Locates the history for a flag that takes only one.
fn locate_single_history(args: &CheckArgs, flag: &str) -> anyhow::Result<(PathBuf, Option<Manifest>)> {
    match args.files.as_slice() {
        [file] => locate_history(file),
        _ => bail!("{flag} takes one history"),
    }
}

/// Opens the history at `path`, and says how it was read.
pub(super) fn open_history(path: &Path, options: &ReadOptions) -> anyhow::Result<Stream> {
    let stream = open_history_quietly(path, options)?;
    print_import_summary(&stream, path);
    Ok(stream)
}

/// Opens the history at `path`: a file, standard input, or a directory with reports of etcd's robustness tests.
fn open_history_quietly(path: &Path, options: &ReadOptions) -> anyhow::Result<Stream> {
    let stream = if path == Path::new("-") {
        Stream::with_options(path, io::stdin(), options)?
    } else if path.is_dir() {
        Stream::of_reports(path)?
    } else {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        Stream::with_options(path, file, options)?
    };
    if !options.mapping.is_empty() && stream.interpretation().is_none() {
        bail!(
            "{}: its format has a fixed meaning; --mapping is for tables, and for operations in JSON or EDN",
            path.display()
        );
    }
    Ok(stream)
}

fn print_import_summary(stream: &Stream, path: &Path) {
    if let Some((first, details)) = stream.summary().split_first() {
        status!("{}: {first}", path.display());
        for line in details {
            status!("  {line}");
        }
    }
    for note in stream.notes() {
        status!("{}: {note}", path.display());
    }
}

fn check_history_file(
    args: &CheckArgs,
    given: &Path,
    policy: &ExitPolicy,
    progress: &FileProgress,
) -> Result<RunOutcome, FatalError> {
    let (history, manifest) = locate_history(given).map_err(usage_error)?;
    run_dir::writable(&args.runs_dir, "check")?;
    let args = &CheckArgs {
        spec: args
            .spec
            .clone()
            .or_else(|| guarantees::recorded_eventual_specification(args, &history, manifest.as_ref()?)),
        ..args.clone()
    };
    let models = guarantees::models_of_run(args, &history, manifest.as_ref()).map_err(usage_error)?;
    let args = &CheckArgs {
        consistency: args
            .consistency
            .or(models.first().map(|model| ConsistencyModel::from(*model))),
        ..args.clone()
    };
    let limits = Limits::new(args.check_memory, args.check_time);
    let watch = |hint| start_limit_watchdog(limits, &history, hint, policy, progress);
    // Further models and the check for lost writes need the operations again.
    let needs_events = !models.is_empty();
    let (read, target, watched) =
        load_or_stream_history(args, &history, manifest.as_ref(), needs_events, &limits, &watch)
            .map_err(usage_error)?;
    let CheckTarget {
        specification,
        model,
        origin,
        interpretation,
    } = target;
    let read_after = limits.elapsed();
    let mut initial = args.initial.clone();
    let is_loaded = matches!(read, HistoryReadResult::Loaded(..));
    let mut sample = None;
    let mut inserted = 0;
    let mut extras = args.report_extras();
    let (events, counted, mut judgement) = match read {
        HistoryReadResult::Checked(streamed, successes, first) => {
            extras.set_fault_successes(successes);
            sample = first;
            (streamed.marks, streamed.counted, streamed.judgement)
        }
        HistoryReadResult::Loaded(mut events, of) => {
            if initial.is_none() && write_function_name(&specification).is_some() {
                initial = value_before_finding(&history);
            }
            if let Some(value) = &initial {
                inserted = prepend_initial_value(&mut events, &specification, value).map_err(usage_error)?;
            }
            origin.assign_lock_owners(&specification, &mut events);
            let options = args.checker_options(&limits, model);
            let checked = check_events(&specification, model, &events, &options);
            let mut judgement = checked.map_err(|error| usage_error(origin.add_location_to_error(error, inserted)))?;
            let value_field = interpretation.as_ref().and_then(Interpretation::inferred_value_field);
            if manifest.is_none() && (args.spec.is_none() || value_field.is_some()) {
                foreign::reject_conflated_locks(&judgement, (&events, &options), &history, value_field)
                    .map_err(usage_error)?;
            }
            let counted = match of {
                None => Counted::of(&events),
                Some((key, counted, successes)) => {
                    extras.set_fault_successes(successes);
                    judgement.detail.push_str(&format!(
                        "; only the operations on {key} were checked, because the history has more than {} operations",
                        grouped(WHOLE_OPERATIONS_MAX)
                    ));
                    counted
                }
            };
            (events, counted, judgement)
        }
    };
    if let Some(interpretation) = &interpretation {
        let history = history.as_path();
        let options = &args.read_options();
        let check_other = |stream| check_other_interpretation(args, stream, (&specification, model), &limits);
        let reading = InterpretedHistory {
            history,
            options,
            interpretation,
        };
        reading
            .require_unambiguous_verdict(judgement.outcome, check_other)
            .map_err(usage_error)?;
        reading
            .require_known_outcomes(&judgement, |finding| origin.completion_positions(finding, inserted))
            .map_err(usage_error)?;
    }
    let lacks_sessions = origin.limit_verdict_to_known_sessions(&mut judgement, &events, is_loaded);
    let is_one_of_several = manifest.is_none() && args.files.len() > 1;
    let is_single_client = is_one_of_several && foreign::has_single_client(&events);
    if is_single_client && judgement.outcome == Outcome::Pass {
        judgement.add_gap("conflicts with the clients in the other files");
    }
    origin.annotate_findings(&mut judgement, inserted);
    let mut others = Vec::from_iter(check_watches(args, &history, &limits)?);
    for model in models.iter().skip(1) {
        let options = args.checker_options(&limits, Some(ConsistencyModel::from(*model)));
        others.push(
            tribunal_checker::check(&specification, &events, &options).map_err(|error| usage_error(anyhow!(error)))?,
        );
    }
    watched.lift_time_limit();
    // Each injected error takes as long to check as the history, or longer.
    let check_time = limits.elapsed() - read_after;
    let time_left = limits.time_left();
    let has_time = time_left > 8 * check_time;
    let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
    let source = Source {
        history: &history,
        specification: &specification,
        initial: initial.as_ref(),
        manifest: manifest.as_ref(),
        sensitivity: ((is_loaded || sample.is_some()) && has_time && !args.no_sensitivity).then_some(time_left),
        stamp: &stamp,
    };
    let checked: Vec<_> = std::iter::once(judgement).chain(others).collect();
    extras.sample = sample.as_deref();
    extras.require_exercise(lacks_sessions);
    let (report, dir) = again::write_with(&args.runs_dir, &source, (&events, counted), checked, extras, policy)?;
    drop(watched);
    let is_unwritten = report
        .findings
        .first()
        .is_some_and(|finding| finding.class == AnomalyClass::PhantomValue);
    if manifest.is_none() && is_unwritten && initial.is_none() && write_function_name(&specification).is_some() {
        status!(
            "hint: {} reads a value that it never writes; if that is the initial value, pass it to --initial",
            history.display()
        );
    }
    if is_one_of_several && (is_unwritten || is_single_client) {
        status!("hint: if the files are parts of one history, such as one for each client, add --merge");
    }
    args.verdict.open_if_requested(&dir.join("report.html"));
    results::print_report(&report, &dir, args.json);
    Ok(report.verdict.outcome)
}

fn check_events(
    specification: &str,
    model: Option<ConsistencyModel>,
    events: &[Event],
    options: &tribunal_checker::Options,
) -> Result<HistoryVerdict, CheckError> {
    match model {
        Some(model) => tribunal_checker::check_under(specification, model, events, options),
        None => tribunal_checker::check(specification, events, options),
    }
}

/// Returns the outcome of another reading of a history; `None` if that reading cannot be checked.
fn check_other_interpretation(
    args: &CheckArgs,
    mut stream: Stream,
    (specification, model): (&str, Option<ConsistencyModel>),
    limits: &Limits,
) -> Option<Outcome> {
    let inferred = stream.specification().filter(|_| args.spec.is_none());
    let specification = inferred.unwrap_or(specification);
    let mut events = stream.read_all().ok()?;
    if let Some(value) = &args.initial {
        prepend_initial_value(&mut events, specification, value).ok()?;
    }
    let options = tribunal_checker::Options {
        findings_max: 0,
        ..args.checker_options(limits, model)
    };
    Some(check_events(specification, model, &events, &options).ok()?.outcome)
}

/// Checks the watches in reports of etcd's robustness tests, in addition to the requests. None if there are no such
/// reports, or if a specification or a model is requested.
fn check_watches(args: &CheckArgs, history: &Path, limits: &Limits) -> Result<Option<HistoryVerdict>, FatalError> {
    let has_watches = import::etcd::is_reports(history) || history.ends_with("watch.json");
    if !has_watches || args.spec.is_some() || args.consistency.is_some() {
        return Ok(None);
    }
    let events = import::etcd::read_watches(history).map_err(usage_error)?;
    let options = args.checker_options(limits, None);
    let checked = tribunal_checker::check(watches::SPECIFICATION, &events, &options);
    checked
        .map(Some)
        .map_err(|error| usage_error(anyhow!(error).context(format!("{}: cannot be checked", history.display()))))
}

/// A history that was read.
enum HistoryReadResult {
    /// A long history that was checked while it was read, and its first events if errors can be injected into them.
    Checked(Box<Streamed>, FaultSuccesses, Option<Vec<Event>>),
    /// A history that is still to be checked: the whole, or, if it is very long
    /// and invalid, the operations on one key, with the counts of the whole.
    Loaded(Vec<Event>, Option<(String, Counted, FaultSuccesses)>),
}

/// What a history is checked against.
struct CheckTarget<'a> {
    specification: String,
    model: Option<ConsistencyModel>,
    origin: HistorySource<'a>,
    interpretation: Option<Interpretation>,
}

/// Number of events at the beginning of a long history that errors are injected into.
const SAMPLE_EVENTS: u64 = 10_000;

/// Largest number of operations of an invalid history that is checked as a whole. Of a longer one, a single key is
/// checked, since all keys would take gigabytes.
const WHOLE_OPERATIONS_MAX: u64 = 2_000_000;

/// Watches the limits while a history is checked, and ends the
/// command if one is exceeded. `hint` says what takes less memory.
fn start_limit_watchdog(
    limits: Limits,
    history: &Path,
    hint: String,
    policy: &ExitPolicy,
    progress: &FileProgress,
) -> LimitWatchdog {
    let history = history.display().to_string();
    let mut progress = progress.clone();
    progress.add(Ok(RunOutcome::Inconclusive));
    let code = progress.exit_code(policy);

    limits.start_watchdog(move |limit| {
        let (what, hint) = match limit {
            ExceededLimit::Memory => ("memory", hint.as_str()),
            ExceededLimit::Time => ("time", ""),
        };
        let verdict = terminal::verdict(RunOutcome::Inconclusive);
        say!("{verdict}  {history}: the checker ran out of {what}; raise --check-{what}{hint}");
        if let left @ 1.. = progress.total - progress.checked {
            let error = continue_in_new_process(&progress);
            say!("error: cannot check the remaining {}: {error}", counted(left, "file"));
        }
        code
    })
}

/// Checks the remaining files in a process that replaces this one, since nothing else frees the memory of a search.
fn continue_in_new_process(progress: &FileProgress) -> io::Error {
    let mut arguments = env::args_os().skip(1).peekable();
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    // Global flags may come before the command.
    let mut verb: Vec<OsString> = std::iter::from_fn(|| arguments.next_if(|word| word != "check")).collect();
    verb.extend(arguments.next());
    // This process may itself have replaced another one.
    let is_ours = |argument: &OsString| argument.as_encoded_bytes().starts_with(b"--after=");
    let _ = arguments.next_if(is_ours);
    Command::new(program)
        .args(verb)
        .arg(format!("--after={}", serde_json::json!(progress)))
        .args(arguments)
        .exec()
}

/// Reads a history, and checks it while it is read if it is long and valid. Also returns its specification, and the
/// watch on its limits.
fn load_or_stream_history<'a>(
    args: &CheckArgs,
    history: &'a Path,
    manifest: Option<&Manifest>,
    needs_events: bool,
    limits: &Limits,
    watch: &dyn Fn(String) -> LimitWatchdog,
) -> anyhow::Result<(HistoryReadResult, CheckTarget<'a>, LimitWatchdog)> {
    let mut watched = watch(String::new());
    let options = args.read_options();
    let mut stream = open_history(history, &options)?;
    let model = foreign::select_consistency_model(args.consistency, &stream, history)?;
    let origin = HistorySource::from_stream(&stream, history, &options);
    let interpretation = stream.interpretation().cloned();
    let target = |specification| CheckTarget {
        specification,
        model,
        origin: origin.clone(),
        interpretation,
    };
    let named = args
        .spec
        .clone()
        .or_else(|| recorded_specification(manifest?))
        .or_else(|| specification_for_finding(history));
    if stream.format().is_own() && named.as_deref().is_none_or(|name| online::follow(name).is_some()) {
        watched = watch(format!(
            ", or check it as a stream, which needs little memory: {} check --follow {}",
            program(),
            shell_word(&history.display().to_string())
        ));
    }
    if named.as_deref() == Some(watches::SPECIFICATION) && stream.format() == Format::Etcd {
        if history == Path::new("-") {
            bail!("--spec watch needs etcd's robustness reports as a file or directory, not on standard input");
        }
        let events = import::etcd::read_watches(history)?;
        return Ok((
            HistoryReadResult::Loaded(events, None),
            target(watches::SPECIFICATION.to_owned()),
            watched,
        ));
    }
    let is_etcd = |specification: &str| specification == "etcd-kv" && args.consistency.is_none();
    let mut can_stream = !needs_events && args.initial.is_none() && (!stream.format().is_own() || history.is_file());
    // A history from another tool was read to its end, and is not read again.
    let again = |stream: &Stream| {
        stream
            .again()
            .map_or_else(|| open_history_quietly(history, &options), Ok)
    };
    // A history that is known to be too long to hold is not loaded beyond the sample that errors are injected into.
    let is_long = stream.length().is_some_and(|length| length > EVENTS_HELD_MAX);
    let held_max = if is_long { SAMPLE_EVENTS } else { EVENTS_HELD_MAX };
    let mut events = Vec::new();
    while let Some(event) = stream.next_event()? {
        events.push(event);
        if events.len() as u64 == held_max + 1 {
            warn_if_debug_build("checking");
        }
        if can_stream && events.len() as u64 == held_max + 1 {
            let certain = || match stream.format().is_own() {
                true => guess_own(&events).certain(),
                false => stream.specification(),
            };
            let specification = named.clone().or_else(|| certain().map(str::to_owned));
            let Some(specification) = specification else { continue };

            // Only the whole history can confirm what its beginning suggests about the clients.
            let may_be_one_part = args.files.len() > 1 && foreign::has_single_client(&events);
            if may_be_one_part || origin.needs_all_clients(&specification, model, &events) {
                continue;
            }

            if let Some(mut long) = LongHistory::new(&specification, model) {
                long.reserve(stream.length().unwrap_or(0) as usize);
                let options = args.checker_options(limits, model);
                if let Some((streamed, successes)) =
                    transactions::check_streaming(long, &events, &mut stream, &options)?
                    && !transactions::needs_lost_write_check(&specification, &streamed)
                {
                    warn_if_truncated(&stream, history);
                    return Ok((
                        HistoryReadResult::Checked(Box::new(streamed), successes, Some(events)),
                        target(specification),
                        watched,
                    ));
                }
                // It needs a search or another check, or its events are out of order or malformed, so it is loaded.
                stream = again(&stream)?;
                events = Vec::new();
                can_stream = false;
                continue;
            }
            // The engines for streams know only the order of events, which lacks that of a client's tied operations.
            let fits_in_memory = stream.length().is_some_and(|length| length <= WHOLE_OPERATIONS_MAX);
            if stream.has_ties() && fits_in_memory {
                continue;
            }
            let mut whole = again(&stream)?;
            let mut successes = FaultSuccesses::default();
            let observed = successes.observe(&mut whole);
            let followed = match is_etcd(&specification) {
                true => streamed::judge_etcd(observed, &args.checker_options(limits, None))?,
                false => streamed::judge(&specification, model.map(ConsistencyModel::nearest), observed)?,
            };
            match followed {
                Followed::Holds(streamed) => {
                    warn_if_truncated(&whole, history);
                    return Ok((
                        HistoryReadResult::Checked(streamed, successes, None),
                        target(specification),
                        watched,
                    ));
                }
                Followed::Violated(Some(key)) if !fits_in_memory => {
                    let mut successes = FaultSuccesses::default();
                    let (on_key, counted) = streamed::on_key(successes.observe(again(&stream)?), &key)?;
                    if counted.operations() > WHOLE_OPERATIONS_MAX {
                        return Ok((
                            HistoryReadResult::Loaded(on_key, Some((key, counted, successes))),
                            target(specification),
                            watched,
                        ));
                    }
                }
                Followed::Violated(_) | Followed::Open => {}
            }
        }
    }
    if !events.is_sorted_by_key(Event::seq) {
        events.sort_by_key(Event::seq);
    }
    warn_if_truncated(&stream, history);
    let specification = match named {
        Some(named) => named,
        None if stream.format().is_own() => infer_specification(guess_own(&events), &events, &origin)?,
        None => infer_specification(stream.guess().clone(), &events, &origin)?,
    };
    Ok((HistoryReadResult::Loaded(events, None), target(specification), watched))
}

/// Warns if a history ends in the middle of an event.
pub(super) fn warn_if_truncated(stream: &Stream, history: &Path) {
    if stream.truncated() {
        say!(
            "warning: {} ends in the middle of an event; ignoring that event",
            history.display()
        );
    }
}
