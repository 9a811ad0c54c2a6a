//! Workloads, models, checks, log patterns and assertions that a system file defines, without any Rust.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support;

fn tribunal(directory: &TempDir, words: &str) -> (i32, String) {
    let mut command = Command::new(support::program());
    let output = command
        .args(words.split_whitespace())
        .current_dir(directory)
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().expect("it exited"), text)
}

fn is_installed(program: &str) -> bool {
    let is_installed = Command::new(program).arg("--help").output().is_ok();
    if !is_installed {
        support::skip(format!("{program} is not installed"));
    }
    is_installed
}

/// Returns a copy of the example, with these replacements in its system file.
fn example(replacements: &[(&str, &str)]) -> TempDir {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/fenced-stream");
    let copy = TempDir::new().unwrap();
    for name in ["store.toml", "server.py", "client.py", "check.py"] {
        fs::copy(source.join(name), copy.path().join(name)).unwrap();
    }
    for (from, to) in replacements {
        replace(&copy, "store.toml", from, to);
    }
    copy
}

fn replace(directory: &TempDir, file: &str, from: &str, to: &str) {
    let path = directory.path().join(file);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{file} has no {from:?}");
    fs::write(path, text.replacen(from, to, 1)).unwrap();
}

const SHORT: &str = "run --system store.toml --nemesis none --time-limit 1s --min-ok 1 --concurrency 1";

#[test]
fn fenced_stream_example_passes_and_its_bug_is_found() {
    if !is_installed("python3") {
        return;
    }
    let (code, text) = tribunal(
        &example(&[]),
        "run --system store.toml --time-limit 12s --nemesis kill,pause --allow-untested faults",
    );
    assert_eq!(code, 0, "{text}");

    let buggy = example(&[("{data}", "{data} --forget-fence")]);
    let campaign =
        "[[runs]]\nsystem = \"store.toml\"\nnemesis = \"kill\"\nconcurrency = 6\ntime-limit = \"15s\"\nseeds = 1\n";
    fs::write(buggy.path().join("c.toml"), campaign).unwrap();
    let (code, text) = tribunal(&buggy, "campaign c.toml --out out");
    assert_eq!(code, 1, "{text}");
    assert!(
        text.contains("fencing/") && text.contains("was accepted after token"),
        "{text}"
    );
    let junit = fs::read_to_string(buggy.path().join("out/junit.xml")).unwrap();
    assert!(junit.contains("was accepted after token"), "{junit}");
}

#[test]
#[ignore = "full tier: many runs"]
fn broken_custom_check_is_harness_error() {
    if !is_installed("python3") {
        return;
    }
    let finding = r#"print('{"message": "wrong"}', flush=True)"#;
    for (program, expected) in [
        (
            format!("{finding}; raise SystemExit('last words')"),
            "ends with: last words",
        ),
        (format!("{finding}; time.sleep(600)"), "did not respond in time"),
        (
            r#"while True: print('{"message": "%s"}' % ("x" * 99999))"#.to_owned(),
            "too many findings",
        ),
        (
            "while True: print('x' * 99999, end='')".to_owned(),
            "a line of more than",
        ),
        ("print('hello')".to_owned(), "an invalid line"),
        ("pass".to_owned(), "without the last line"),
        (
            r#"print('{"message": "m", "operations": [999999]}')"#.to_owned(),
            "not in the history",
        ),
        (
            r#"print('{"message": "%d"}\n{"checked": 1}' % time.time_ns())"#.to_owned(),
            "two different results",
        ),
    ] {
        let directory = example(&[]);
        fs::write(directory.path().join("check.py"), format!("import time\n{program}\n")).unwrap();
        let time = if expected.contains("in time") { "2s" } else { "60s" };
        let (code, text) = tribunal(&directory, &format!("{SHORT} --check-time {time}"));
        assert!(code == 4 && text.contains(expected), "{program}: {code} {text}");
    }
    let directory = example(&[]);
    fs::write(directory.path().join("check.py"), r#"print('{"checked": 0}')"#).unwrap();
    let (code, text) = tribunal(&directory, SHORT);
    assert_eq!(code, 3, "{text}");
}

#[test]
fn custom_generator_is_read_lazily_and_failures_are_harness_errors() {
    if !is_installed("python3") {
        return;
    }
    let append = r#"print('{"type": "append", "token": 1}')"#;
    for (program, code, expected) in [
        (format!("while True: {append}"), 0, "passed the check fencing"),
        (
            format!("for _ in range(3): {append}"),
            0,
            "3 successful operations passed the check fencing",
        ),
        (format!("{append}; print('{{}}')"), 4, "line 2: it has no string `type`"),
        ("raise SystemExit('last words')".to_owned(), 4, "ends with: last words"),
        ("pass".to_owned(), 4, "printed no operations"),
    ] {
        let own = "[workload.printed]\ncommand = \"python3 generator.py\"\n[workload.stream]";
        let directory = example(&[("[workload.stream]", own), ("[\"stream\"]", "[\"printed\"]")]);
        fs::write(directory.path().join("generator.py"), &program).unwrap();
        let (found, text) = tribunal(&directory, SHORT);
        assert!(found == code && text.contains(expected), "{program}: {found} {text}");
    }
}

#[test]
fn log_lines_and_assertions_of_the_nodes_decide_the_verdict() {
    if !is_installed("python3") {
        return;
    }
    let (code, text) = tribunal(&example(&[("^Traceback", "token 0")]), SHORT);
    assert!(code == 1 && text.contains("n1 logged \"recovered token 0\""), "{text}");
    let (code, text) = tribunal(&example(&[("^recovered", "^compacted")]), SHORT);
    assert!(code == 3 && text.contains("no node logged"), "{text}");

    let directory = example(&[]);
    let event =
        r#"{"assert_type": "always", "message": "tokens grow", "hit": True, "must_hit": True, "condition": False}"#;
    let write = format!(
        "Path(os.environ['ANTITHESIS_SDK_LOCAL_OUTPUT']).write_text(json.dumps({{'antithesis_assert': {event}}}))\nlock ="
    );
    replace(&directory, "server.py", "lock =", &write);
    let (code, text) = tribunal(&directory, SHORT);
    assert!(
        code == 1 && text.contains("n1 violated the assertion \"tokens grow\""),
        "{text}"
    );
}

/// Lets `init` write every part, and `doctor` run them. Then the toy returns wrong values, which each part must notice.
fn init_writes_parts_that_work(language: &str, needs: &str) {
    if !is_installed(needs) {
        return;
    }
    let directory = TempDir::new().unwrap();
    let (code, text) = tribunal(&directory, &format!("init toy --lang {language} --with workload,model"));
    assert_eq!(code, 0, "{text}");
    let (code, text) = tribunal(&directory, "doctor toy/store.toml --op-timeout 3s");
    assert_eq!(code, 0, "{text}");
    assert!(
        text.contains("ok     custom: ") && text.contains("ok     register: "),
        "{text}"
    );

    // The client's responses pass through a filter that puts a 9 before each value.
    let filter = "\"$@\" | sed -u -E 's/(\"value\": ?)/\\19/'\n";
    fs::write(directory.path().join("toy/filter.sh"), filter).unwrap();
    replace(
        &directory,
        "toy/store.toml",
        "[client]\ncommand = \"",
        "[client]\ncommand = \"sh filter.sh ",
    );
    for (workload, expected) in [("custom", "which was never written"), ("register", "not linearizable")] {
        let run = format!("run --system toy/store.toml -w {workload} --nemesis none --time-limit 2s");
        let (code, text) = tribunal(&directory, &run);
        assert!(code == 1 && text.contains(expected), "{workload}: {code} {text}");
    }
}

#[test]
fn generated_extensions_work_in_python() {
    init_writes_parts_that_work("python", "python3");
}

#[test]
#[ignore = "full tier: compiles the template"]
fn generated_extensions_work_in_go() {
    init_writes_parts_that_work("go", "go");
}

#[test]
#[ignore = "full tier: compiles the template"]
fn generated_extensions_work_in_rust() {
    init_writes_parts_that_work("rust", "cargo");
}

#[test]
fn doctor_identifies_broken_extension() {
    if !is_installed("python3") {
        return;
    }
    for (from, to, expected) in [
        (
            "python3 check.py",
            "python3 missing.py",
            "the check `python3 missing.py` failed",
        ),
        (
            "reads =",
            "model = \"python3 missing.py\"\nreads =",
            "python3 missing.py",
        ),
        ("fence.token", "fence.tokn", "append"),
    ] {
        let (code, text) = tribunal(&example(&[(from, to)]), "doctor store.toml --op-timeout 3s");
        let is_named = text
            .lines()
            .any(|line| line.starts_with("wrong") && line.contains(expected));
        assert!(code == 1 && is_named, "{to}: {code} {text}");
    }
}
