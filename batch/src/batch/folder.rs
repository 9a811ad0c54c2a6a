//! The directory of a campaign: the plan (`campaign.json`), a line for each
//! completed run (`runs.jsonl`), and the run directories that are kept (`runs/`).
//!
//! A line is written when its run has ended, so an interruption loses only the runs that were under way. A torn last
//! line is removed before the next one is written.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Component, Path, PathBuf};

use tribunal_history::campaign::{CampaignPlan, CampaignRun, Shard};
use tribunal_history::{Record as _, RecordError, file};

use super::plan::{CASES_MAX, RUNS_MAX, contains, sanitize_name};
use super::record::RunRecord;
use super::stored;

/// Name of the file with the plan.
pub(super) const PLAN_FILE: &str = "campaign.json";

/// Name of the file with the completed runs.
pub(super) const LOG_FILE: &str = "runs.jsonl";

/// Name of the directory with the run directories that are kept.
pub(crate) const RUNS_DIR: &str = "runs";

/// Largest number of shards of a campaign.
pub const SHARDS_MAX: u64 = 10_000;

/// Largest number of a block of seeds, so that every seed fits into its type.
pub const BLOCKS_MAX: u64 = 1_000_000_000_000;

/// Largest size of a line in the log; that of a run is far shorter.
pub(crate) const LINE_BYTES_MAX: u64 = 16 << 20;

/// Largest number of operations, and of milliseconds, in one run, so that the sums over a campaign cannot overflow.
const COUNT_MAX: u64 = 1 << 40;

/// Largest number of problems that are listed one by one; more would bury the rest.
const PROBLEMS_MAX: usize = 20;

/// The reason why a campaign's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// The plan has values that no campaign can have.
    #[error("{path} is damaged: {what}", path = path.display())]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// What is wrong with the plan.
        what: String,
    },
    /// The directory does not belong to a campaign.
    #[error("{path} is not a campaign directory: {source}", path = path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The error of reading the plan.
        source: RecordError,
    },
    /// The directory contains something else.
    #[error("{path} is not empty; pass a new directory, or that of a campaign to resume", path = path.display())]
    Taken {
        /// The directory.
        path: PathBuf,
    },
    /// The directory contains another campaign.
    #[error("{path} holds a different campaign ({what}); to resume it, repeat its file and flags, or pass a new directory to --out", path = path.display())]
    Other {
        /// The directory.
        path: PathBuf,
        /// The difference between the campaigns.
        what: String,
    },
    /// Another process writes to the directory.
    #[error("another process is running the campaign in {path}; wait for it, or pass a new directory to --out", path = path.display())]
    Busy {
        /// The directory.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error("{path}: {source}", path = path.display())]
    System {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> FolderError {
    let path = path.to_owned();
    move |source| FolderError::System { path, source }
}

/// The directory of a campaign, open for writing.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    log: File,
}

impl Folder {
    /// Opens the directory at `path` for a campaign. If the same campaign was started
    /// there before, it continues, with the failures that the new plan accepts.
    ///
    /// # Errors
    /// If the directory contains something else or cannot be written.
    pub fn open(path: &Path, plan: &mut CampaignPlan) -> Result<Self, FolderError> {
        fs::create_dir_all(path).map_err(io_error(path))?;
        let name = path.join(PLAN_FILE);
        if name.exists() {
            let existing = load_plan(path)?;
            if let Some(what) = difference(&existing, plan)
                .or_else(|| (existing.shard != plan.shard).then(|| describe_shard(&existing)))
            {
                return Err(FolderError::Other {
                    path: path.to_owned(),
                    what,
                });
            }
            plan.started = existing.started;
        } else if fs::read_dir(path).map_err(io_error(path))?.next().is_some() {
            return Err(FolderError::Taken { path: path.to_owned() });
        }
        for case in &plan.cases {
            let dir = Path::new(RUNS_DIR).join(&case.name);
            if file::is_linked(path, &dir) {
                return Err(symlink_error(&path.join(dir)));
            }
        }
        let name = path.join(LOG_FILE);
        let mut log = file::append(path, LOG_FILE).map_err(io_error(&name))?;
        log.try_lock().map_err(|error| lock_error(error, path, &name))?;
        truncate_torn_line(&mut log).map_err(io_error(&name))?;
        let name = path.join(PLAN_FILE);
        plan.save(&name).map_err(io_error(&name))?;
        Ok(Self {
            path: path.to_owned(),
            log,
        })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn append(&mut self, run: &RunRecord) -> Result<(), FolderError> {
        let line = format!("{}\n", run.to_line());
        let written = self.log.write_all(line.as_bytes());
        written.map_err(io_error(&self.path.join(LOG_FILE)))
    }
}

/// Converts the error of locking the log `name` in the directory
/// at `path`. Some network volumes do not support locks at all.
fn lock_error(error: TryLockError, path: &Path, name: &Path) -> FolderError {
    match error {
        TryLockError::WouldBlock => FolderError::Busy { path: path.to_owned() },
        TryLockError::Error(source) => io_error(name)(source),
    }
}

/// Removes the last line if it has no newline, which means that its write was interrupted.
pub(crate) fn truncate_torn_line(log: &mut File) -> io::Result<()> {
    let length = log.metadata()?.len();
    let mut kept = length;
    let mut block = [0; 4096];
    while kept > 0 {
        let from = kept.saturating_sub(block.len() as u64);
        let part = &mut block[..(kept - from) as usize];
        log.seek(SeekFrom::Start(from))?;
        log.read_exact(part)?;
        if let Some(newline) = part.iter().rposition(|byte| *byte == b'\n') {
            kept = from + newline as u64 + 1;
            break;
        }
        kept = from;
    }
    if kept < length { log.set_len(kept) } else { Ok(()) }
}

/// Reads the plan of the campaign in the directory at `path`.
///
/// # Errors
/// If there is no plan, or it cannot be read.
pub(crate) fn load_plan(path: &Path) -> Result<CampaignPlan, FolderError> {
    let mut plan = CampaignPlan::load_within(path, PLAN_FILE).map_err(|source| FolderError::Foreign {
        path: path.to_owned(),
        source,
    })?;
    stored::redact_plan(&mut plan);

    match describe_invalid_value(&plan) {
        None => Ok(plan),
        Some(what) => Err(FolderError::Damaged {
            path: path.to_owned(),
            what,
        }),
    }
}

/// Describes values that no campaign of ours has: names that are not those of directories, and numbers beyond the limits.
fn describe_invalid_value(plan: &CampaignPlan) -> Option<String> {
    let Shard { number, of } = plan.shard;
    let runs = plan
        .cases
        .iter()
        .try_fold(0, |runs: u64, case| runs.checked_add(case.seeds));
    if sanitize_name(&plan.name) != plan.name || plan.started.contains('/') {
        Some(format!(
            "its name {:?} or its start time {:?} is invalid",
            plan.name, plan.started
        ))
    } else if !(1..=SHARDS_MAX).contains(&of) || !(1..=of).contains(&number) {
        Some(format!(
            "it is shard {number} of {of}, but the limit is {SHARDS_MAX} shards"
        ))
    } else if !(1..=BLOCKS_MAX).contains(&plan.block) {
        Some(format!(
            "its seed block is {}, but the limit is {BLOCKS_MAX}",
            plan.block
        ))
    } else if plan.cases.len() as u64 > CASES_MAX || runs.is_none_or(|runs| runs > RUNS_MAX) {
        Some(format!("it has more than {CASES_MAX} combinations or {RUNS_MAX} runs"))
    } else {
        None
    }
}

/// Describes the difference between two plans that makes them different campaigns, if there is one. Shards with
/// different numbers belong to the same campaign.
pub fn difference(one: &CampaignPlan, other: &CampaignPlan) -> Option<String> {
    if one.name != other.name {
        Some(format!("its name is {}", one.name))
    } else if one.block != other.block {
        Some(format!("its seed block is {}", one.block))
    } else if one.cases != other.cases {
        Some("its file listed different runs".to_owned())
    } else if one.shard.of != other.shard.of {
        Some(describe_shard(one))
    } else {
        None
    }
}

fn describe_shard(plan: &CampaignPlan) -> String {
    format!("it is shard {}/{}", plan.shard.number, plan.shard.of)
}

/// Calls `each` with every run that is recorded in the directory at `path`, and returns what is wrong with the other lines.
pub(crate) fn visit(
    path: &Path,
    plan: &CampaignPlan,
    mut each: impl FnMut(RunRecord),
) -> Result<Vec<String>, FolderError> {
    let name = path.join(LOG_FILE);
    let log = file::within(path, LOG_FILE).and_then(|_| File::open(&name));
    let mut reader = BufReader::new(log.map_err(io_error(&name))?);
    let mut problems = Vec::new();
    let mut line = Vec::new();
    for number in 1_u64.. {
        line.clear();
        let length = (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        if length.map_err(io_error(&name))? == 0 {
            break;
        }
        let read = match line.strip_suffix(b"\n") {
            None if line.len() as u64 == LINE_BYTES_MAX => {
                problems.push(format!("{}:{number}: not a valid result", name.display()));
                break;
            }
            // The line was being written when the machine or the process stopped.
            None => break,
            Some(line) => read_run(plan, line),
        };
        match read {
            Ok(run) => each(run),
            Err(why) => problems.push(format!("{}:{number}: {why}", name.display())),
        }
    }
    if problems.len() > PROBLEMS_MAX {
        let more = problems.len() - PROBLEMS_MAX;
        problems.truncate(PROBLEMS_MAX);
        problems.push(format!("{}: and {more} more lines", name.display()));
    }
    Ok(problems)
}

/// The reason why a line of the log is not a valid result.
#[derive(Debug, thiserror::Error)]
enum InvalidRun {
    #[error(transparent)]
    Encoding(#[from] std::str::Utf8Error),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("this run does not belong to the campaign")]
    NotPlanned,
    #[error("its operation count or duration is impossibly large")]
    TooLarge,
    #[error("its run directory is outside the campaign directory")]
    OutsideDirectory,
    #[error("its `results` are damaged, or do not match its properties")]
    Results,
}

fn read_run(plan: &CampaignPlan, line: &[u8]) -> Result<RunRecord, InvalidRun> {
    let line = std::str::from_utf8(line)?;
    let mut run = CampaignRun::from_json(line)?;
    if !contains(plan, (run.case, run.seed)) {
        return Err(InvalidRun::NotPlanned);
    }
    if run.ok.max(run.took_ms) > COUNT_MAX {
        return Err(InvalidRun::TooLarge);
    }
    if !run.dir.iter().all(|dir| stays_inside_directory(dir)) {
        return Err(InvalidRun::OutsideDirectory);
    }

    stored::redact_run(&mut run);
    RunRecord::from_line(run, line).ok_or(InvalidRun::Results)
}

/// Returns true if a relative path does not lead out of its directory.
pub(crate) fn stays_inside_directory(dir: &str) -> bool {
    Path::new(dir)
        .components()
        .all(|part| matches!(part, Component::Normal(_)))
}

/// Copies the run directory `dir` from one campaign's directory into another's. Files are hard-linked where possible,
/// since they do not change any more; symbolic links are left out.
///
/// # Errors
/// If the directory does not exist, is behind a link, or cannot be written.
pub(crate) fn copy_run(from: &Path, to: &Path, dir: &str) -> Result<(), FolderError> {
    for folder in [from, to] {
        if file::is_linked(folder, Path::new(dir)) {
            return Err(symlink_error(&folder.join(dir)));
        }
    }
    let to = to.join(dir);
    let above = to.parent().unwrap_or(&to);
    fs::create_dir_all(above).map_err(io_error(above))?;
    copy_dir_recursively(&from.join(dir), &to)
}

fn copy_dir_recursively(from: &Path, to: &Path) -> Result<(), FolderError> {
    match file::create_dir(to) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(io_error(to)(error)),
        Err(_) if to.is_symlink() => return Err(symlink_error(to)),
        _ => {}
    }
    for entry in fs::read_dir(from).map_err(io_error(from))? {
        let entry = entry.map_err(io_error(from))?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        let kind = entry.file_type().map_err(io_error(&source))?;
        if kind.is_dir() {
            copy_dir_recursively(&source, &target)?;
        } else if kind.is_file() && fs::hard_link(&source, &target).is_err() {
            let copied = File::open(&source).and_then(|mut from| io::copy(&mut from, &mut file::create(&target)?));
            copied.map_err(io_error(&target))?;
        }
    }
    Ok(())
}

pub(super) fn symlink_error(path: &Path) -> FolderError {
    io_error(path)(io::Error::other(
        "its path contains a symbolic link, which could leave the campaign directory; replace the link with a copy",
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tribunal_history::campaign::CampaignCase;
    use tribunal_history::report::RunOutcome;

    use super::*;

    fn plan(block: u64) -> CampaignPlan {
        CampaignPlan {
            name: "nightly".to_owned(),
            block,
            shard: Shard::WHOLE,
            started: format!("day {block}"),
            tribunal_version: String::new(),
            cases: vec![CampaignCase {
                name: "builtin.register".to_owned(),
                flags: Vec::new(),
                seeds: 3,
            }],
            accepted: Vec::new(),
        }
    }

    fn run(seed: u64) -> CampaignRun {
        CampaignRun {
            case: 0,
            seed,
            system: "builtin".to_owned(),
            outcome: RunOutcome::Pass,
            headline: "x".to_owned(),
            properties: Vec::new(),
            failures: Vec::new(),
            ok: 1,
            took_ms: 1,
            command: "x".to_owned(),
            dir: None,
        }
    }

    fn seeds(path: &Path, plan: &CampaignPlan) -> (Vec<u64>, Vec<String>) {
        let mut seeds = Vec::new();
        let problems = visit(path, plan, |run| seeds.push(run.seed)).expect("a log");
        (seeds, problems)
    }

    #[test]
    fn interrupted_campaign_resumes() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("out");
        let mut first = Folder::open(&path, &mut plan(1)).expect("a new folder");
        first.append(&stored::read_run(&run(1))).expect("writes");
        assert_matches!(Folder::open(&path, &mut plan(1)), Err(FolderError::Busy { .. }));
        first.log.write_all(b"{\"format\":\"tribunal-camp").expect("writes");
        drop(first);
        assert_eq!(seeds(&path, &plan(1)), (vec![1], Vec::new()));

        let mut again = plan(1);
        again.started = "day 7".to_owned();
        let mut second = Folder::open(&path, &mut again).expect("the same campaign");
        assert_eq!(again.started, "day 1");
        second.append(&stored::read_run(&run(2))).expect("writes");
        drop(second);
        assert_eq!(seeds(&path, &plan(1)), (vec![1, 2], Vec::new()));
    }

    #[test]
    fn missing_lock_support_is_not_reported_as_lock_contention() {
        let paths = [Path::new("out"), Path::new("out/runs.jsonl")];
        let why = |error| lock_error(error, paths[0], paths[1]);
        assert_matches!(why(TryLockError::WouldBlock), FolderError::Busy { .. });
        let error = why(TryLockError::Error(io::ErrorKind::Unsupported.into())).to_string();
        assert!(error.starts_with("out/runs.jsonl: unsupported"), "{error}");
    }

    #[test]
    fn unrelated_directory_is_left_unchanged() {
        let folder = tempfile::tempdir().expect("a folder");
        drop(Folder::open(&folder.path().join("out"), &mut plan(1)).expect("a new folder"));
        let error = Folder::open(&folder.path().join("out"), &mut plan(2)).expect_err("another block");
        assert!(error.to_string().contains("its seed block is 1"), "{error}");
        let error = Folder::open(folder.path(), &mut plan(1)).expect_err("it has a folder in it");
        assert_matches!(error, FolderError::Taken { .. }, "{error}");
        assert!(load_plan(folder.path()).is_err());
    }

    #[test]
    fn corrupt_line_is_reported_and_skipped() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut outside = run(3);
        outside.dir = Some("../../etc".to_owned());
        let lines = [run(1), run(99), outside, run(2)].map(|run| run.to_json_line());
        let text = format!("{}\nhello\n{}\n", lines[..3].join("\n"), lines[3]);
        fs::write(folder.path().join(LOG_FILE), text).expect("writes");
        let (read, problems) = seeds(folder.path(), &plan(1));
        assert_eq!(read, [1, 2]);
        let positions: Vec<bool> = [":2: ", ":3: ", ":4: "]
            .iter()
            .zip(&problems)
            .map(|(position, problem)| problem.contains(position))
            .collect();
        assert_eq!(positions, [true, true, true], "{problems:?}");
    }
}
