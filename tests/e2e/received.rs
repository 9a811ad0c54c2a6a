//! A folder from somebody else is only data: no command that reads one starts a
//! program named in it, writes outside of it, or counts up to a number in it.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "a command that waits for ever is noticed by the machine's clock"
)]

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;

/// Processor time that a command may take, in hundredths of a second; each takes a second or two.
const TICKS_MAX: u64 = 60 * 100;

/// Time limit of a command, for one that waits for ever without
/// using the processor. On a busy machine others may be slow, too.
const ENDS_WITHIN: Duration = Duration::from_secs(600);

/// Memory limit of a command, in bytes.
const MEMORY_MAX: u64 = 1 << 30;

/// The exit code and the output of a command.
struct CommandOutput {
    code: Option<i32>,
    said: String,
}

/// Runs the tool in `place`, without the environment of a CI service.
fn tribunal(place: &Path, words: &[&str]) -> CommandOutput {
    tribunal_with(place, words, |command| command)
}

fn tribunal_with(place: &Path, words: &[&str], more: impl FnOnce(&mut Command) -> &mut Command) -> CommandOutput {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let output = || Stdio::from(log.reopen().expect("the file"));
    let mut command = Command::new(crate::support::program());
    command.args(words).current_dir(place).stdin(Stdio::null());
    command.env_remove("CI").env_remove("GITHUB_ACTIONS");
    let mut child = more(&mut command)
        .stdout(output())
        .stderr(output())
        .spawn()
        .expect("the binary runs");
    let begun = Instant::now();
    let mut memory = 0;
    let status = loop {
        if let Some(status) = child.try_wait().expect("a child") {
            break status;
        }
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kilobytes = peak.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        memory = memory.max(kilobytes.unwrap_or(0) * 1024);
        let ticks = ticks(child.id());
        if begun.elapsed() > ENDS_WITHIN || ticks > TICKS_MAX || memory > MEMORY_MAX {
            child.kill().and_then(|()| child.wait()).expect("it is ended");
            panic!("{words:?} took {:?}, {ticks} ticks and {memory} bytes", begun.elapsed());
        }
        thread::sleep(Duration::from_millis(5));
    };
    let mut said = String::new();
    log.reopen()
        .and_then(|mut log| log.read_to_string(&mut said))
        .expect("text");
    CommandOutput {
        code: status.code(),
        said,
    }
}

/// Returns the processor time that a process has taken, in hundredths of a second.
fn ticks(process: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The name in brackets may contain anything; the times are the 12th and 13th word after it.
    let words = text.rsplit(')').next().unwrap_or_default().split_whitespace();
    words.skip(11).take(2).filter_map(|word| word.parse::<u64>().ok()).sum()
}

/// A failing run with every file that a run directory can have, and a campaign with such a run.
static SENT: LazyLock<TempDir> = LazyLock::new(|| {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = ["world", "defect", "nemesis", "nodes", "keys", "rate", "time-limit"];
    let values = ["simulation", "ack-before-quorum", "none", "3", "3", "20", "1s"];
    let mut file = "name = \"test\"\nseeds = 1\n[[runs]]\n".to_owned();
    let mut words = vec!["run".to_owned(), "--seed=1".to_owned()];
    for (flag, value) in settings.iter().zip(values) {
        file += &format!("{flag} = \"{value}\"\n");
        words.push(format!("--{flag}={value}"));
    }
    fs::write(folder.path().join("test.toml"), file).expect("writes");
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let ran = tribunal(folder.path(), &words);
    assert_eq!(ran.code, Some(1), "{}", ran.said);
    let ran = tribunal(folder.path(), &["campaign", "test.toml", "--out", "campaign"]);
    assert_eq!(ran.code, Some(1), "{}", ran.said);
    let run = folder.path().join("runs/run/latest").canonicalize().expect("a run");
    fs::rename(run, folder.path().join("run")).expect("moves");
    folder
});

/// A folder that was received, next to a program and a file of the user.
struct UntrustedDirectory {
    folder: TempDir,
}

impl UntrustedDirectory {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let own = folder.path().join("own");
        fs::create_dir(&own).expect("makes a folder");
        fs::write(own.join("file"), "mine").expect("writes");
        let program = own.join("etcd");
        let marker = own.join("started").display().to_string();
        fs::write(
            &program,
            format!("#!/bin/sh\n: >'{marker}'\necho 'etcd Version: 3.5.1'\n"),
        )
        .expect("writes");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).expect("changes");
        for name in ["run", "campaign"] {
            copy(&SENT.path().join(name), &folder.path().join(name));
        }
        Self { folder }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn own(&self, name: &str) -> String {
        self.path().join("own").join(name).display().to_string()
    }

    /// Returns the user's files and folders, with the contents of the files.
    fn own_files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let entries = fs::read_dir(self.path().join("own")).expect("a folder");
        let entries = entries.map(|entry| entry.expect("an entry").path());
        entries
            .map(|path| (path.clone(), fs::read(&path).unwrap_or_default()))
            .collect()
    }

    /// Replaces text in a received file.
    fn change(&self, name: &str, from: &str, to: &str) {
        let path = self.path().join(name);
        let text = fs::read_to_string(&path).expect("a file");
        assert!(text.contains(from), "{name} has no {from}: {text}");
        fs::write(path, text.replacen(from, to, 1)).expect("writes");
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("makes a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copies");
        }
    }
}

#[test]
fn recorded_program_runs_only_if_given_on_command_line() {
    let place = UntrustedDirectory::new();
    let program = format!("etcd:{}", place.own("etcd"));
    place.change(
        "run/run.json",
        "\"system\": \"builtin\"",
        &format!("\"system\": \"{program}\""),
    );
    place.change("run/run.json", "\"defect\": \"ack-before-quorum\"", "\"min-ok\": \"1\"");
    let refused = tribunal(place.path(), &["run", "--from", "run"]);
    assert_eq!(refused.code, Some(64), "{}", refused.said);
    assert!(
        refused.said.contains(&format!("--system {program}")),
        "{}",
        refused.said
    );
    assert!(!Path::new(&place.own("started")).exists());
    // This time the program is asked for its version. The settings are those of a simulation, in which no etcd runs.
    let named = tribunal(place.path(), &["run", "--from", "run", "--system", &program]);
    assert_eq!(named.code, Some(64), "{}", named.said);
    assert!(Path::new(&place.own("started")).exists(), "{}", named.said);
}

#[test]
fn untrusted_directory_supplies_only_run_settings() {
    let place = UntrustedDirectory::new();
    for (flag, value) in [
        ("trace", place.own("file")),
        ("runs-dir", place.own("runs")),
        ("name", "x".to_owned()),
    ] {
        let config = format!("\"config\": {{\n    \"{flag}\": \"{value}\",");
        place.change("run/run.json", "\"config\": {", &config);
        let refused = tribunal(place.path(), &["run", "--from", "run"]);
        assert_eq!(refused.code, Some(64), "{}", refused.said);
        assert!(refused.said.contains(&format!("--{flag}")), "{}", refused.said);
        place.change("run/run.json", &config, "\"config\": {");
    }
    assert_eq!(place.own_files().len(), 2);
    assert_eq!(fs::read_to_string(place.own("file")).expect("a file"), "mine");
}

#[test]
fn symlinks_cannot_escape_run_directory() {
    let place = UntrustedDirectory::new();
    let own = place.own_files();
    for name in ["summary.md.partial", "report.html", "junit.xml"] {
        let link = place.path().join("run").join(name);
        let _ = fs::remove_file(&link);
        symlink(place.own("file"), link).expect("links");
    }
    let written = tribunal(place.path(), &["report", "run"]);
    assert_eq!(written.code, Some(0), "{}", written.said);
    assert!(
        fs::symlink_metadata(place.path().join("run/report.html"))
            .expect("a file")
            .is_file()
    );

    let history = place.path().join("run/history.jsonl.gz");
    fs::remove_file(&history).expect("removes");
    symlink(place.own("file"), &history).expect("links");
    for verb in ["report", "check", "replay"] {
        let refused = tribunal(place.path(), &[verb, "run"]);
        assert_ne!(refused.code, Some(0));
        assert!(
            refused.said.contains("outside the directory"),
            "{verb}: {}",
            refused.said
        );
    }

    // A shard's run directories are not copied if they are behind a link.
    fs::rename(place.path().join("campaign/runs"), place.path().join("elsewhere")).expect("moves");
    symlink("../elsewhere", place.path().join("campaign/runs")).expect("links");
    let merged = tribunal(place.path(), &["merge", "campaign", "--out", "merged"]);
    assert!(merged.said.contains("contains a symbolic link"), "{}", merged.said);
    assert!(!place.path().join("merged/runs").exists());
    assert_eq!(place.own_files(), own);
}

#[test]
fn rejects_huge_numbers_with_message() {
    let place = UntrustedDirectory::new();
    place.change("run/report.json", "\"nodes\": 3", "\"nodes\": 1000000000000000000");
    place.change(
        "run/simulation.json",
        "\"time_limit_ms\": 1000",
        "\"time_limit_ms\": 1000000000000000000",
    );
    for (verb, expected) in [
        ("report", "1000000000000000000 is not a valid number of nodes"),
        ("replay", "its time_limit_ms is"),
    ] {
        let refused = tribunal(place.path(), &[verb, "run"]);
        assert_eq!(refused.code, Some(64), "{verb}: {}", refused.said);
        assert!(refused.said.contains(expected), "{verb}: {}", refused.said);
    }
    for (from, to, expected) in [
        (
            "\"of\": 1",
            "\"of\": 1000000000000000000",
            "it is shard 1 of 1000000000000000000",
        ),
        ("\"seeds\": 1", "\"seeds\": 1000000000000000000", "or 1000000 runs"),
        ("\"block\": 1", "\"block\": 18446744073709551615", "its seed block is"),
        ("\"name\": \"test\"", "\"name\": \"../../own\"", "its name"),
    ] {
        place.change("campaign/campaign.json", from, to);
        let refused = tribunal(place.path(), &["merge", "campaign"]);
        assert_eq!(refused.code, Some(64), "{to}: {}", refused.said);
        assert!(refused.said.contains(expected), "{to}: {}", refused.said);
        place.change("campaign/campaign.json", to, from);
    }
    assert_eq!(place.own_files().len(), 2);
}

#[test]
fn results_are_owner_only_except_in_ci() {
    let place = UntrustedDirectory::new();
    let readers = |name: &str, file: &str| {
        let path = place.path().join(name);
        let mode = |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o044;
        (mode(&path), mode(&path.join(file)))
    };
    let check = |runs: &str, ci: &str| {
        let words = ["check", "run", "--no-sensitivity", "--runs-dir", runs];
        let judged = tribunal_with(place.path(), &words, |command| command.env("CI", ci));
        assert_matches!(judged.code, Some(0 | 1), "{}", judged.said);
        readers(&format!("{runs}/check/latest"), "report.html")
    };
    assert_eq!(check("mine", ""), (0, 0));
    // The permissions follow the umask.
    assert_eq!(check("shared", "true"), readers("own", "file"));
}

#[test]
fn checks_remaining_files_after_one_exceeds_limit() {
    let place = UntrustedDirectory::new();
    // Nobody writes to these pipes, so the command waits until the time is over.
    let files = ["a", "b", "c", "d"];
    for name in files {
        mkfifo(&place.path().join(name), Mode::S_IRUSR).expect("makes it");
    }
    let judged = tribunal(place.path(), &[&["check", "--check-time=1ms"], &files[..]].concat());
    assert_eq!(judged.said.matches("raise --check-time").count(), 4, "{}", judged.said);
    assert_eq!(judged.code, Some(2), "{}", judged.said);
}

/// Without a home directory, versions of etcd are not looked for in folders to which anybody can write.
#[test]
fn never_runs_program_from_temp_directory() {
    let place = UntrustedDirectory::new();
    let binary = place.path().join("tribunal-peers/3.4.99/etcd");
    fs::create_dir_all(binary.parent().expect("a folder")).expect("makes folders");
    fs::copy(place.own("etcd"), &binary).expect("copies");
    let refused = tribunal_with(place.path(), &["run", "--system=etcd:3.4.99"], |command| {
        command
            .env_remove("HOME")
            .env_remove("XDG_CACHE_HOME")
            .env("TMPDIR", place.path())
    });
    assert_eq!(refused.code, Some(64), "{}", refused.said);
    assert!(!Path::new(&place.own("started")).exists());
}

/// Number of random changes that each command is tested with.
const SEEDS: u64 = 5;

/// Replacements for numbers.
const NUMBERS: [&str; 7] = [
    "0",
    "1",
    "-1",
    "0.5",
    "4294967296",
    "1000000000000000000",
    "18446744073709551615",
];

/// Makes random changes to the files of a run directory and of a campaign. Whatever a command reads from them, it
/// changes nothing else, starts no program, and ends within its memory limit, without a panic.
#[test]
#[ignore = "full tier: tries many changed directories"]
fn tampered_directories_are_handled_safely() {
    let commands = [
        &["report", "run"][..],
        &["check", "run", "--check-time=2s"],
        &["merge", "campaign", "--out=campaign"],
        &["replay", "run"],
        &["run", "--from=run"],
        &["shrink", "run", "--budget=1s"],
    ];
    thread::scope(|scope| {
        for (number, words) in (0..).zip(commands) {
            scope.spawn(move || (0..SEEDS).for_each(|seed| change_and_run(number * SEEDS + seed, words)));
        }
    });
}

fn change_and_run(seed: u64, words: &[&str]) {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let place = UntrustedDirectory::new();
    let own = place.own_files();
    let folder = place.path().join(if words[0] == "merge" { "campaign" } else { "run" });
    let changes: Vec<String> = (0..rng.random_range(1..=3))
        .map(|_| change(&place, &folder, rng))
        .collect();
    let ended = tribunal(place.path(), words);
    let printed = format!("seed {seed}: {words:?} after {changes:#?}: {}", ended.said);
    assert!(
        ended.code.is_some_and(|code| code != 101) && !ended.said.contains("panicked"),
        "{printed}"
    );
    assert_eq!(place.own_files(), own, "{printed}");
}

/// Changes one file of the folder, and describes the change.
fn change(place: &UntrustedDirectory, folder: &Path, rng: &mut ChaCha8Rng) -> String {
    let mut files = Vec::new();
    collect(folder, &mut files);
    files.sort();
    let path = files.choose(rng).expect("a file");
    let bytes = fs::read(path).expect("a file");
    let (what, changed) = match rng.random_range(0..10) {
        0 => {
            fs::remove_file(path).expect("removes");
            symlink(place.own("file"), path).expect("links");
            return format!("{} is a link", path.display());
        }
        1 => {
            symlink(place.own("file"), path.with_added_extension("partial")).expect("links");
            return format!("{}.partial is a link", path.display());
        }
        2 if path.parent() != Some(folder) => {
            let inner = path.parent().expect("a folder");
            fs::remove_dir_all(inner).expect("removes");
            symlink(place.own(""), inner).expect("links");
            return format!("{} is a link", inner.display());
        }
        3 => {
            let length = rng.random_range(0..=bytes.len());
            (format!("cut to {length} bytes"), bytes[..length].to_vec())
        }
        4 => {
            let at = rng.random_range(0..=bytes.len());
            let byte = rng.random();
            let changed = [&bytes[..at], &[byte], &bytes[(at + 1).min(bytes.len())..]].concat();
            (format!("byte {at} is {byte}"), changed)
        }
        _ => match String::from_utf8(bytes) {
            Ok(text) => another_value(place, &text, rng),
            Err(error) => ("the same".to_owned(), error.into_bytes()),
        },
    };
    fs::write(path, changed).expect("writes");
    format!("{}: {what}", path.display())
}

/// Replaces a number or string in JSON by another one.
fn another_value(place: &UntrustedDirectory, text: &str, rng: &mut ChaCha8Rng) -> (String, Vec<u8>) {
    let is_number = |c: char| c.is_ascii_digit();
    let strings = [
        place.own("file"),
        format!("etcd:{}", place.own("etcd")),
        "../own/file".to_owned(),
        "::error::x".to_owned(),
        String::new(),
    ];
    let values: Vec<(usize, usize)> = text
        .match_indices(": ")
        .map(|(at, _)| at + 2)
        .filter_map(|begin| {
            let rest = &text[begin..];
            let length = match rest.strip_prefix('"') {
                Some(rest) => rest.find('"')? + 2,
                None => rest.len() - rest.trim_start_matches(is_number).len(),
            };
            (length > 0).then_some((begin, begin + length))
        })
        .collect();
    let Some((begin, end)) = values.choose(rng).copied() else {
        return ("the same".to_owned(), text.as_bytes().to_vec());
    };
    let value = if text[begin..].starts_with('"') {
        format!("\"{}\"", strings.choose(rng).expect("a string"))
    } else {
        (*NUMBERS.choose(rng).expect("a number")).to_owned()
    };
    let changed = [&text[..begin], &value, &text[end..]].concat();
    let line = text[..begin].lines().next_back().unwrap_or_default().trim();
    (
        format!("{line} {value} and not {}", &text[begin..end]),
        changed.into_bytes(),
    )
}

fn collect(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let entry = entry.expect("an entry");
        match entry.file_type().expect("a type") {
            kind if kind.is_dir() => collect(&entry.path(), found),
            kind if kind.is_file() => found.push(entry.path()),
            _ => {}
        }
    }
}
