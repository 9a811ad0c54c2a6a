//! The findings of outages, and the stacks in them.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs::{self, File};
use std::mem::DropGuard;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tribunal_agent::{Activity, Process};
use tribunal_history::{Record as _, Report};

use crate::reference_store::{python, tribunal};
use crate::support::skip;

/// Number of readings in which a program must start and get stuck. Each takes at least 100 ms.
const READINGS_MAX: usize = 1_200;

/// Runs the store whose only leader is n1, with `more` at the top of its file, and with `server` applied to its source.
fn failing_run(more: &str, server: impl Fn(&str) -> String, flags: &str) -> Option<(tempfile::TempDir, Report)> {
    let file = include_str!("followers/store.toml").replace("python3", &python()?);
    let dir = tempfile::tempdir().expect("a directory");
    let file = file.replace("options = {", "options = { password = 'correct-horse-battery',");
    let file = format!("{more}\n{file}failover = true\n");
    fs::write(dir.path().join("store.toml"), file).expect("written");
    fs::write(
        dir.path().join("server.py"),
        server(include_str!("followers/server.py")),
    )
    .expect("written");

    let run = format!("run --system store.toml --liveness-bound 4s --op-timeout 500ms --rate 20 --json {flags}");
    let report = Report::from_json(&tribunal(dir.path(), 1, &run)).expect("a report");
    Some((dir, report))
}

#[test]
fn deadlock_shows_its_function_and_no_idle_thread() {
    // The write that deadlocks comes after the first requests.
    let deadlocking = |source: &str| {
        let function = "def rotate_log():\n    with lock:\n        pass\n\n\nclass Handler";
        let call =
            "        if sum(one for one, _ in entries.values()) > 4:\n            rotate_log()\n        entries[key] =";
        (source.replace("class Handler", function)).replace("        entries[key] =", call)
    };
    let Some((dir, report)) = failing_run("", deadlocking, "--nemesis none --time-limit 4s --nodes 1") else {
        return;
    };

    let finding = &report.findings[0];
    let context = finding.full_context();
    assert_eq!(finding.property, "progress-after-heal");
    let (_, stacks) = context.split_once("differ from the idle ones").expect(&context);
    assert!(
        stacks.lines().nth(2).is_some_and(|line| line.contains("rotate_log")),
        "{context}"
    );
    assert!(
        !stacks.contains("<module>") && !stacks.contains("threading.py"),
        "{context}"
    );

    for file in ["report.html", "summary.md"] {
        let text = fs::read_to_string(dir.path().join("runs/run/latest").join(file)).expect("a report");
        assert!(text.contains("rotate_log"), "{file}");
    }
}

#[test]
fn missed_failover_is_placed_in_its_fault_and_quotes_the_stacks_command() {
    let more = "stacks = \"echo '{name} awaits its leader with the password' {option.password}\"\n\
                sequence.nap.steps = [{ fault = 'pause', target = 'n1', at = '1s', for = '8s' }]";
    let Some((_dir, report)) = failing_run(more, str::to_owned, "--nemesis nap --time-limit 11s") else {
        return;
    };

    let finding = &report.findings[0];
    let pause = &report.faults[0];
    assert_eq!(finding.property, "followers");
    assert!(
        finding.sentence.as_str().contains("with n1 cut off or down"),
        "{finding:?}"
    );
    assert!(
        (pause.start_ns..pause.start_ns + 2_000_000_000).contains(&finding.time_ns),
        "{report:?}"
    );

    let context = finding.full_context();
    assert!(
        context.contains("n1: paused") && context.contains("n2 awaits its leader"),
        "{context}"
    );
    assert!(!context.contains("correct-horse"), "{context}");
}

/// Starts a program in `dir`, and reads its stacks until they have all of `wanted`. It must survive that, and print nothing.
#[track_caller]
fn assert_stacks_contain(dir: &Path, command: &mut Command, wanted: &[&str]) {
    let output = dir.join("output");
    let child = command.stdout(File::create(&output).expect("a file")).spawn();
    let mut child = DropGuard::new(child.expect("it starts"), |mut child| {
        child.kill().and_then(|()| child.wait()).expect("it ends");
    });
    let process = Process::with_pid(child.id()).expect("it runs");

    let mut stacks = String::new();
    let has_all = (0..READINGS_MAX).any(|_| {
        stacks = Activity::observe(&[process], Duration::from_millis(100)).stacks;
        wanted.iter().all(|text| stacks.contains(text))
    });
    assert!(has_all, "{stacks}");
    assert_eq!(child.try_wait().expect("a child"), None);
    assert_eq!(fs::read_to_string(output).expect("a file"), "");
}

#[test]
#[cfg(target_arch = "x86_64")]
fn stripped_go_program_shows_blocked_inlined_and_running_functions() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("main.go"), include_str!("outages/main.go")).expect("written");
    let build = ["build", "-ldflags=-s -w", "-o", "stuck", "main.go"];
    let Ok(status) = Command::new("go").args(build).current_dir(&dir).status() else {
        return skip("Go is not installed");
    };
    assert!(status.success());

    let wanted = [
        "[running]:\nmain.spin(",
        "sync.(*Mutex).Lock(",
        "main.acquire(",
        "main.go:24\n",
    ];
    assert_stacks_contain(dir.path(), &mut Command::new(dir.path().join("stuck")), &wanted);
}

#[test]
#[ignore = "full tier: needs Java"]
fn jvm_shows_platform_and_virtual_threads() {
    let dir = tempfile::tempdir().expect("a directory");
    let source = dir.path().join("Stuck.java");
    fs::write(&source, include_str!("outages/Stuck.java")).expect("written");
    if Command::new("java").arg("--version").output().is_err() {
        return skip("Java is not installed");
    }

    let wanted = ["- waiting to lock <0x", "Stuck.enterVirtually(Stuck.java:6)"];
    assert_stacks_contain(dir.path(), Command::new("java").arg(source), &wanted);
}
