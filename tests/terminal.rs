//! The conventions of the command line: help, verbosity, color, and finding and repeating runs.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A write, and a later read that does not return it.
const STALE: &str = include_str!("data/histories/excerpt-with-a-stale-read.txt");
const VALID: &str = include_str!("data/histories/excerpt-that-holds.txt");

/// A working directory with two histories and a browser that records its URL.
struct Project(tempfile::TempDir);

struct CommandOutput {
    code: i32,
    out: String,
    err: String,
}

impl CommandOutput {
    fn last_line(&self) -> &str {
        self.out.lines().last().unwrap_or_default()
    }
}

impl Project {
    fn new() -> Self {
        let project = Self(tempfile::tempdir().expect("a directory"));
        for (name, text) in [("stale", STALE), ("valid", VALID)] {
            fs::write(project.path(name), text).expect("writes");
        }
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().expect("it exists").join(name)
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.run_in(self.0.path(), line)
    }

    fn run_in(&self, directory: &Path, line: &str) -> CommandOutput {
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(line.split_whitespace())
            .current_dir(directory)
            .env("TRIBUNAL_COMMAND", "tribunal")
            .env("BROWSER", "no-such-browser:sh -c 'echo \"$0\" >opened' %s")
            .env_remove("CLICOLOR_FORCE")
            .output()
            .expect("the binary runs");
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        let code = output.status.code().expect("it exited");
        CommandOutput { code, out, err }
    }

    /// Returns the URL that the browser was given. The command does not wait for a slow browser, so this does.
    #[expect(clippy::disallowed_methods, reason = "it waits for a real process")]
    fn opened(&self) -> String {
        for _ in 0..3_000 {
            if let Some(url) = fs::read_to_string(self.path("opened"))
                .unwrap_or_default()
                .strip_suffix('\n')
            {
                fs::remove_file(self.path("opened")).expect("removes");
                return url.to_owned();
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        panic!("no browser was started");
    }

    fn url(&self, name: &str) -> String {
        format!("file://{}", self.path(name).canonicalize().expect("a page").display())
    }
}

#[test]
fn help_is_grouped_and_has_examples() {
    let project = Project::new();
    for (line, expected) in [
        ("", "Test your own store:\n  init"),
        ("help", "Exit codes:"),
        ("help run", "Examples:"),
        ("help explore check", "--layer"),
        ("run -h", "--nemesis"),
        ("completions bash", "--time-limit"),
        ("completions zsh", "#compdef tribunal"),
        ("completions fish", "rerun"),
        ("man", ".SS \"tribunal explore check\""),
    ] {
        let ended = project.run(line);
        assert!(
            ended.code == 0 && ended.out.contains(expected),
            "{line}: {}{}",
            ended.out,
            ended.err
        );
        assert!(!ended.out.contains("__child"), "{line}");
    }
}

#[test]
fn the_verdict_is_the_last_line() {
    let project = Project::new();
    for (line, verdict) in [
        ("check valid", "PASS  "),
        ("check valid -v", "PASS  "),
        ("check stale", "FAIL  "),
        ("check stale valid", "FAIL  "),
        ("check --follow stale", "FAIL  "),
        ("simulate --seed 1 --time-limit 1 --nemesis none", "PASS  "),
        ("explore check --layer basic --nodes 1", ""),
    ] {
        let ended = project.run(line);
        let word = ended.last_line().split("  ").next().unwrap_or_default();
        assert!(
            !word.is_empty() && word == word.to_uppercase(),
            "{line}: {}{}",
            ended.out,
            ended.err
        );
        assert!(ended.last_line().starts_with(verdict), "{line}: {}", ended.out);
    }
}

#[test]
fn verbosity_and_color_flags_work_in_any_position() {
    let project = Project::new();
    let quiet = project.run("-q check stale");
    assert_eq!((quiet.code, quiet.out.lines().count(), quiet.err.as_str()), (1, 2, ""));
    assert!(!project.run("check valid").out.contains("  holds "));
    assert!(project.run("check valid -v").out.contains("  holds "));
    assert!(!project.run("check stale").out.contains('\u{1b}'));
    assert!(
        project
            .run("check stale --color always")
            .last_line()
            .starts_with("\u{1b}[31m")
    );
    for line in ["--color=always check missing", "--color always --unknown"] {
        assert!(project.run(line).err.starts_with("\u{1b}[31m"), "{line}");
    }
}

#[test]
fn runs_are_listed_and_opened() {
    let project = Project::new();
    assert_eq!(project.run("report --open").code, 64);
    project.run("check stale");
    project.run("run --world simulation --seed 1 --time-limit 1 --nemesis none --open");
    assert_eq!(project.opened(), project.url("runs/run/latest/report.html"));
    let index = fs::read_to_string(project.path("runs/index.html")).expect("the list of runs");
    assert!(
        index.contains("<b>FAIL</b>") && index.contains("<b>PASS</b>"),
        "{index}"
    );
    assert_eq!(project.run("list runs").out.lines().count(), 2);
    for (line, page) in [
        ("report --open", "runs/run/latest/report.html"),
        ("report runs/check/latest --open", "runs/check/latest/report.html"),
        ("report --all --open", "runs/index.html"),
    ] {
        assert_eq!(project.run(line).code, 0, "{line}");
        assert_eq!(project.opened(), project.url(page), "{line}");
    }
}

#[test]
fn rerun_gives_the_same_verdict_from_any_directory() {
    let project = Project::new();
    for (line, name) in [
        ("check stale", "check"),
        ("run --world simulation --seed 1 --time-limit 1 --nemesis none", "run"),
        ("explore check --layer basic --nodes 1", "explore"),
    ] {
        let first = project.run(line);
        let dir = project
            .path(&format!("runs/{name}/latest"))
            .canonicalize()
            .expect("a run");
        for again in [
            project.run(&format!("rerun runs/{name}/latest")),
            project.run_in(&dir, "rerun ."),
        ] {
            let verdict = |ended: &CommandOutput| (ended.code, ended.last_line().split("  ").next().map(str::to_owned));
            assert_eq!(verdict(&again), verdict(&first), "{line}: {}", again.err);
        }
        assert!(!dir.join("runs").exists(), "{line}: new runs go beside the old one");
    }
    assert_eq!(project.run("rerun runs").code, 64);
}

#[test]
fn rerun_starts_a_recorded_program_only_with_trust() {
    let project = Project::new();
    project.run("check stale");
    let file = project.path("runs/check/latest/report.json");
    let report = fs::read_to_string(&file).expect("a report");
    let (before, after) = report.split_once("tribunal check --spec ").expect("its command");
    let after = after.split_once(' ').expect("a specification").1;
    fs::write(&file, format!("{before}tribunal check --model 'touch started' {after}")).expect("writes");
    let rejected = project.run("rerun runs/check/latest");
    assert!(
        rejected.code == 64 && rejected.err.contains("--trust"),
        "{}",
        rejected.err
    );
    assert!(project.run("report").out.contains(" --trust\n"));
    assert!(
        project
            .run("rerun runs/check/latest --dry-run")
            .out
            .contains("touch started")
    );
    assert!(!project.path("started").exists());
    project.run("rerun runs/check/latest --trust");
    assert!(project.path("started").exists());
}

#[test]
fn check_keeps_a_violation_that_the_history_does_not_show() {
    let project = Project::new();
    let run = project.run("run --world simulation --seed 1 --defect ack-before-quorum --time-limit 5");
    assert_eq!(run.code, 1, "{}", run.out);
    let check = project.run("check runs/run/latest");
    assert!(
        check.code == 1 && check.out.contains("from the run's report"),
        "{}",
        check.out
    );

    let check = project.run("check runs/run/latest --consistency sequential");
    let verdict = check.last_line();
    assert!(
        verdict.starts_with("PASS  ") && verdict.contains("the run itself failed"),
        "{}",
        check.out
    );
}

#[test]
fn port_in_use_fails_before_printing_url() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let ended = Project::new().run(&format!("explore serve --port {port}"));
    assert_eq!((ended.code, ended.out.as_str()), (4, ""), "{}", ended.err);
}

#[test]
fn a_typo_in_any_kind_of_name_gets_a_suggestion() {
    let project = Project::new();
    let node = "[node]\ncommand = 'true'\n";
    for (name, text) in [
        ("key.toml", format!("{node}cuont = 3")),
        ("logs.toml", format!("{node}[logs]\nnevr = []")),
        ("top.toml", "seesd = 3".to_owned()),
        ("runs.toml", "[[runs]]\nworklaod = 'append'".to_owned()),
    ] {
        fs::write(project.path(name), text).expect("writes");
    }
    for (line, expected) in [
        ("run -w regsiter", "register"),
        ("run --nemesis partiton", "partition"),
        ("run --defect ack-before-qorum", "ack-before-quorum"),
        ("run --system etdc", "etcd"),
        ("run --system reddis", "redis"),
        ("run --system postgress", "postgres"),
        ("rnu", "run"),
        ("test", "run"),
        ("cluster partition", "isolate"),
        ("run --disk volatle", "volatile"),
        ("run --network privat", "private"),
        ("run --lie stale-raed", "stale-read"),
        ("run --fail-on violations", "violation"),
        ("check --spec regster valid", "register"),
        ("check --consistency serialisable valid", "serializable"),
        ("explore check --layer snapshot", "snapshots"),
        (
            "maelstrom test --bin x --consistency-models read-commited",
            "read-committed",
        ),
        ("run --system key.toml", "count"),
        ("run --system logs.toml", "never"),
        ("campaign top.toml", "seeds"),
        ("campaign runs.toml", "workload"),
    ] {
        let ended = project.run(line);
        let suggestion = format!("did you mean {expected:?}?");
        assert!(
            ended.code == 64 && ended.err.contains(&suggestion),
            "{line}: {}",
            ended.err
        );
    }
}

#[test]
fn mistaken_usage_is_rejected_with_suggestion() {
    let project = Project::new();
    for (line, expected) in [
        ("run store.toml", "use '--system store.toml'"),
        ("list", "one of: runs, workloads, faults,"),
        ("completions", "one of: bash"),
        ("run --nemesis crash", "--nemesis kill --disk volatile"),
        (
            "run --nodes 1 --nemesis partition",
            "a cluster of 1 node; raise --nodes",
        ),
        ("rerun", "has no finished runs"),
        ("shrink", "has no finished runs"),
    ] {
        let ended = project.run(line);
        assert!(
            ended.code == 64 && ended.err.contains(expected),
            "{line}: {}",
            ended.err
        );
    }
    assert!(!project.path("runs").exists());
}

#[test]
fn legacy_fault_names_produce_identical_schedule() {
    let project = Project::new();
    let histories = ["wall-jump,cut-file", "wall-clock-jump,truncate-file"].map(|faults| {
        project.run(&format!(
            "run --world simulation --nodes 3 --seed 1 --time-limit 8 --nemesis {faults}"
        ));
        let read = |name| fs::read(project.path("runs/run/latest").join(name)).expect("a file");
        assert!(String::from_utf8_lossy(&read("report.json")).contains("\"wall-jump\""));
        assert!(String::from_utf8_lossy(&read("report.html")).contains("wall-clock-jump"));
        read("schedule.json")
    });
    assert_eq!(histories[0], histories[1]);
}

#[test]
fn replay_of_interrupted_run_succeeds_with_notice() {
    let project = Project::new();
    project.run("run --world simulation --seed 1 --time-limit 1 --nemesis none");
    let edit = |name: &str, from: &str, to: &str| {
        let path = project.path("runs/run/latest").join(name);
        fs::write(&path, fs::read_to_string(&path).expect("a file").replace(from, to)).expect("writes");
    };
    edit("trace.json", "\"records\": ", "\"records\": 1");
    assert!(project.run("replay runs/run/latest").out.contains("the replay differs"));
    edit("report.json", "\"outcome\": \"pass\"", "\"outcome\": \"interrupted\"");
    let replayed = project.run("replay runs/run/latest");
    assert!(
        replayed.code == 0 && replayed.err.contains("was interrupted"),
        "{}",
        replayed.out
    );
}

#[test]
fn rerun_and_shrink_default_to_latest_run() {
    let project = Project::new();
    project.run("check valid");
    project.run("run --world simulation --seed 1 --defect lock-held-twice --time-limit 2 --nemesis none");
    assert_eq!(project.run("rerun").code, 1);
    let shrunk = project.run("shrink --trust --budget 1s");
    assert!(
        shrunk.code == 0 && shrunk.out.contains("without any injected fault"),
        "{}",
        shrunk.err
    );
}

#[test]
fn rerun_finds_the_system_file_from_inside_the_run_directory() {
    let project = Project::new();
    project.run("run --world simulation --seed 1 --time-limit 1 --nemesis none");
    // Make it look like a run of a system file.
    let dir = project.path("runs/run/latest").canonicalize().expect("a run");
    fs::remove_file(dir.join("simulation.json")).expect("removes");
    let manifest = fs::read_to_string(dir.join("run.json")).expect("a manifest");
    let manifest = manifest.replace("\"simulation\"", "\"process\"");
    fs::write(dir.join("run.json"), manifest.replace("\"builtin\"", "\"store.toml\"")).expect("writes");
    fs::write(project.path("store.toml"), "").expect("writes");
    assert!(project.run_in(&dir, "rerun .").err.contains("add --trust"));
    let command = project.run_in(&dir, "-q rerun . --repeat 3 --dry-run").out;
    let root = project.path(".");
    let name = dir.file_name().expect("a name").display();
    let root = root.canonicalize().expect("it exists");
    let run = format!("tribunal run --from runs/run/{name} --system=store.toml --repeat=3 -q");
    assert_eq!(command, format!("cd {} && {run}\n", root.display()));
    assert!(project.run("shrink").err.contains("add --trust"));
    fs::rename(project.path("runs/run"), project.path("runs/mine")).expect("renames");
    assert!(project.run("rerun --dry-run").out.contains(" --name=mine"));
    assert_eq!(project.run("check valid -q -q --color never --color auto").code, 0);
}
