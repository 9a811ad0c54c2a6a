//! Stores that a system file describes: created by `init`, tested
//! by `doctor`, and run under faults, with each possible mistake.
//!
//! Tests that need a programming language which is not installed
//! print so and pass; with `TRIBUNAL_REQUIRE_PEERS=1` they fail.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::report::FaultSummary;
use tribunal_history::{FaultKind, NodeId, Outcome, Record as _, Report};

fn tribunal(folder: &Path, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(crate::support::program());
    let Output { status, stdout, stderr } = command
        .args(arguments)
        .current_dir(folder)
        // With this variable, a client that forgets to flush its output would work only here.
        .env_remove("PYTHONUNBUFFERED")
        .output()
        .expect("the binary runs");
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&stdout),
        String::from_utf8_lossy(&stderr)
    );
    (status.code().expect("it ended by itself"), said)
}

/// Returns true if a program is installed; otherwise prints that the test is skipped.
fn is_installed(program: &str) -> bool {
    let is_there = Command::new(program)
        .arg(if program == "go" { "version" } else { "--version" })
        .output()
        .is_ok();
    if !is_there {
        crate::support::skip(format!("there is no {program}"));
    }
    is_there
}

/// Creates a toy store in an empty folder.
fn toy(lang: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, said) = tribunal(folder.path(), &["init", "toy", "--lang", lang]);
    assert_eq!(code, 0, "{said}");
    folder
}

/// Replaces a text in a file of the toy store, which must contain it.
fn change(folder: &Path, file: &str, from: &str, to: &str) {
    let path = folder.join("toy").join(file);
    let text = fs::read_to_string(&path).expect("a file of the toy");
    assert!(text.contains(from), "{file} has no {from:?}");
    fs::write(path, text.replacen(from, to, 1)).expect("written");
}

/// Makes each of these changes in a toy store of its own, and expects `doctor` to explain the mistake.
fn doctor_says(planted: &[(&str, &str, &str, &str)]) {
    // Each of them mostly waits for an answer that does not come.
    for few in planted.chunks(4) {
        std::thread::scope(|scope| {
            for (file, from, to, expected) in few {
                scope.spawn(move || {
                    let folder = toy("python");
                    change(folder.path(), file, from, to);
                    // The toy's client gives up after 0.9 s, and its answer must not come too late on a busy machine.
                    let (code, said) = tribunal(folder.path(), &["doctor", "toy/store.toml", "--op-timeout=3s"]);
                    assert!([1, 4, 64].contains(&code), "{to}: {code} {said}");
                    assert!(said.contains(expected), "{to}: {said}");
                });
            }
        });
    }
}

/// Runs the commands from the manual, without editing a file.
fn passes_from_the_start(lang: &str) {
    let folder = toy(lang);
    let (code, said) = tribunal(folder.path(), &["doctor", "toy/store.toml"]);
    assert_eq!(code, 0, "{said}");
    let run = ["run", "--system", "toy/store.toml", "--time-limit", "20s"];
    let (code, said) = tribunal(folder.path(), &run);
    assert_eq!(code, 0, "{said}");
}

#[test]
fn python_template_passes_unmodified() {
    if is_installed("python3") {
        passes_from_the_start("python");
    }
}

#[test]
fn go_template_passes_unmodified() {
    if is_installed("go") {
        passes_from_the_start("go");
    }
}

#[test]
fn rust_template_passes_unmodified() {
    if is_installed("cargo") {
        passes_from_the_start("rust");
    }
}

#[test]
fn detects_each_injected_client_error() {
    if !is_installed("python3") {
        return;
    }
    let folder = toy("python");
    for lie in ["stale-read", "lost-write"] {
        let run = [
            "run",
            "--system",
            "toy/store.toml",
            "--time-limit",
            "20s",
            "--fail-fast",
            "--lie",
            lie,
        ];
        let (code, said) = tribunal(folder.path(), &run);
        assert_eq!(code, 1, "{lie}: {said}");
        assert!(
            said.contains("not linearizable") || said.contains("Linearizable") || said.contains("linearizab"),
            "{said}"
        );
    }
}

/// `doctor` explains typical mistakes, each made in a toy store that is otherwise correct.
#[test]
fn doctor_names_each_planted_mistake() {
    if !is_installed("python3") {
        return;
    }
    doctor_says(&[
        ("store.toml", "{data}", "{dat}", "did you mean \"{data}\""),
        (
            "store.toml",
            "\"cas\"]",
            "\"cas\", \"incr\"]",
            "unknown function \"incr\"",
        ),
        (
            "store.toml",
            "python3 server.py",
            "pyhton3 server.py",
            "cannot execute \"pyhton3\"",
        ),
        (
            "server.py",
            "lock = threading",
            "sys.exit('no disk')\nlock = threading",
            "no disk",
        ),
        (
            "client.py",
            "def answer(body):\n",
            "def answer(body):\n    print('asked', body)\n",
            "not JSON: asked",
        ),
        (
            "client.py",
            "{\"type\": \"init_ok\"}",
            "{\"type\": \"ok\"}",
            "responded to `init` with",
        ),
        (
            "client.py",
            "body[\"in_reply_to\"] =",
            "body[\"reply_to\"] =",
            "without in_reply_to",
        ),
        ("client.py", ", flush=True", "", "`init`"),
        (
            "client.py",
            "kind == \"cas\"",
            "kind == \"swap\"",
            "cas failed: error 10",
        ),
        (
            "client.py",
            "int(said.split()[1])",
            "said.split()[1]",
            "that is a string, not the number",
        ),
        ("client.py", "\"differs\": 22", "\"differs\": 0", "must return error 22"),
        (
            "client.py",
            ".get(said, 0)",
            ".get(said, 11)",
            "a definite error, but took effect",
        ),
        ("server.py", "file.read()", "b''", "is missing on n1"),
        ("server.py", "values[key] == rest[0]", "True", "must return error 22"),
    ]);
}

/// Invalid output of a client does no harm, and is reported with its beginning.
#[test]
fn reports_client_protocol_violations() {
    if !is_installed("python3") {
        return;
    }
    let print = "    print(json.dumps({\"src\"";
    let raw = |bytes: &str| format!("    sys.stdout.buffer.write({bytes})\n    sys.stdout.flush()\n{print}");
    let binary = raw("b'\\xff\\xfe\\n'");
    let long = raw("b'x' * (20 << 20) + b'\\n'");
    let half = raw("b'{\"src\"'").replace(print, &format!("    sys.exit()\n{print}"));
    let twice = format!("    print(json.dumps({{\"src\": \"n\", \"dest\": \"c\", \"body\": body}}))\n{print}");
    doctor_says(&[
        ("client.py", print, &binary, "not UTF-8"),
        ("client.py", print, &long, "a line longer than 16777216 bytes"),
        ("client.py", print, &half, "ended in the middle of a line: {\"src\""),
        ("client.py", print, &twice, "responded to a request twice"),
        (
            "client.py",
            "request[\"body\"][\"msg_id\"]\n",
            "request[\"body\"][\"msg_id\"] * 7\n",
            "responded to a request that it was never sent",
        ),
    ]);
}

#[test]
fn doctor_repeats_a_step_whose_request_failed() {
    if !is_installed("python3") {
        return;
    }
    for (keys, expected) in [("== 'doctor-n2'", 0), (".startswith('doctor-n2')", 1)] {
        let folder = toy("python");
        let lost = format!("    if kind == 'write' and body['key']{keys}:\n        said = 'unknown'\n    if said.");
        change(folder.path(), "client.py", "    if said.", &lost);
        let (code, said) = tribunal(folder.path(), &["doctor", "toy/store.toml"]);
        assert_eq!(code, expected, "{said}");
        assert_eq!(said.contains("write failed"), expected == 1, "{said}");
    }
}

/// Returns the report of the latest run in a folder.
fn report(folder: &Path) -> Report {
    Report::load(&folder.join("runs/run/latest/report.json")).expect("a report")
}

/// Returns the verdict on whether the members agree.
fn members(report: &Report) -> (Outcome, &str) {
    let mut properties = report.properties.iter();
    let found = properties.find(|property| property.id == "members-agree");
    found
        .map(|property| (property.verdict, property.detail.as_str()))
        .expect("they were compared")
}

/// Returns the details of each fault in a report.
fn faults(report: &Report) -> String {
    let each = report
        .faults
        .iter()
        .map(|fault| format!("{}: {}\n", fault.kind, fault.detail));
    each.collect()
}

/// Runs the toy store with these faults, and returns the exit code and the output.
fn run_with(folder: &Path, nemesis: &str, seconds: u32) -> (i32, String) {
    let limit = format!("{seconds}s");
    let words = ["run", "--system", "toy/store.toml", "--seed", "1", "--nemesis", nemesis];
    tribunal(folder, &[&words[..], &["--time-limit", &limit]].concat())
}

#[test]
fn report_shows_leaders_and_replica_agreement() {
    if !is_installed("python3") {
        return;
    }
    let folder = toy("python");
    let hooks = "[node]\n";
    let of = |holds: &str| format!("leader = \"echo n1\"\nholds = \"{holds}\"\n{hooks}");
    // The first dump is from before the writes, and has to differ.
    let holds = "sh -c 'test -e {data}.seen && echo same; touch {data}.seen'";
    change(folder.path(), "store.toml", hooks, &of(holds));
    let (code, said) = run_with(folder.path(), "pause", 4);
    assert_eq!(code, 0, "{said}");
    let seen = report(folder.path());
    assert_eq!(seen.leaders.first().map(|leader| leader.node), Some(NodeId(1)));
    assert_eq!(members(&seen), (Outcome::Pass, "1 entry on each node"));

    change(folder.path(), "store.toml", "echo same", "echo {name}");
    let (code, said) = run_with(folder.path(), "pause", 4);
    assert_eq!(code, 1, "{said}");
    let seen = report(folder.path());
    let (verdict, detail) = members(&seen);
    assert!(
        verdict == Outcome::Fail && detail.contains("3 are missing from some nodes"),
        "{detail}"
    );
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it waits for a real process")]
fn interrupt_ends_the_wait_for_replicas_to_agree() {
    if !is_installed("python3") {
        return;
    }
    let folder = toy("python");
    // The replicas never agree. The first dump is from before the writes.
    let marker = folder.path().join("compared");
    let holds = format!(
        "holds = \"sh -c 'test -e {{data}}.seen && touch {}; touch {{data}}.seen; echo {{name}}'\"\n[node]\n",
        marker.display()
    );
    change(folder.path(), "store.toml", "[node]\n", &holds);

    let mut run = Command::new(crate::support::program())
        .args("run --system toy/store.toml --nemesis none --time-limit 2s --liveness-bound 1m".split(' '))
        .current_dir(folder.path())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    while !marker.exists() {
        assert_eq!(run.try_wait().expect("a status"), None, "no replicas were compared");
        std::thread::sleep(Duration::from_millis(20));
    }
    kill(Pid::from_raw(run.id().cast_signed()), Signal::SIGINT).expect("it runs");

    // A run that waits out the bound reports the difference, and exits 1.
    let output = run.wait_with_output().expect("it ends");
    assert_eq!(
        output.status.code(),
        Some(130),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

/// Files that a system file lists are damaged. A store that trusts damaged files fails, and one that refuses them
/// passes. The toy store keeps its data in one file, on the node that this seed damages.
#[test]
#[ignore = "full tier: a run for each kind of damage"]
fn store_passes_only_if_it_detects_corrupt_files() {
    if !is_installed("python3") {
        return;
    }
    let folder = toy("python");
    change(folder.path(), "store.toml", "[node]\n", "[node]\ndamage = [\"log\"]\n");
    change(folder.path(), "store.toml", "{n1}", "{n2}");
    for _ in 0..2 {
        change(folder.path(), "server.py", "if name == \"n1\"", "if name == \"n2\"");
    }
    // A loss is hidden if the key is written before it is read, so one cut may not be enough.
    let run = "run --system toy/store.toml --seed 1 --nemesis cut-file --time-limit 60s --fail-fast";
    let (code, said) = tribunal(folder.path(), &run.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 1, "{said}");
    let done = faults(&report(folder.path()));
    assert!(done.contains("log was cut to"), "{done}");

    for (from, to) in [
        ("import os\n", "import os\nimport zlib\n"),
        (
            "f\"{key} {value}\\n\"",
            "f\"{key} {value} {zlib.crc32(f'{key} {value}'.encode())}\\n\"",
        ),
        ("intact = re.findall(", "intact = file.read()  # "),
        (
            "    values = dict(line.split() for line in intact.decode().splitlines())\n",
            "    for line in intact.decode().splitlines():\n        key, value, sum = line.split()\n        \
             assert int(sum) == zlib.crc32(f'{key} {value}'.encode()), \"damaged\"\n        values[key] = value\n",
        ),
    ] {
        change(folder.path(), "server.py", from, to);
    }
    let (code, said) = run_with(folder.path(), "bit-rot", 8);
    assert_eq!(code, 0, "{said}");
    let done = faults(&report(folder.path()));
    assert!(done.contains("bits flipped in log"), "{done}");
}

/// Running nodes, which are killed when this is dropped.
struct Started<'a>(&'a Path);

impl Drop for Started<'_> {
    fn drop(&mut self) {
        for node in 1..=3 {
            let _ = Command::new("sh")
                .args(["node.sh", "kill", &format!("n{node}")])
                .current_dir(self.0)
                .status();
        }
    }
}

/// A store that is already running is tested as it is, with faults by
/// the commands in its file. The test starts the toy store by hand.
#[test]
fn already_running_nodes_use_custom_fault_commands() {
    if !is_installed("python3") {
        return;
    }
    let folder = toy("python");
    let toy = folder.path().join("toy");
    let listeners = [(); 4].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [n1, n2, n3, peer] = listeners
        .each_ref()
        .map(|listener| listener.local_addr().expect("bound").to_string());
    drop(listeners);
    let script = format!(
        "case $2 in n1) client={n1} ;; n2) client={n2} ;; n3) client={n3} ;; esac\n\
         case $1 in\n\
         start) mkdir -p $2; python3 server.py $2 $client {peer} {peer} $2 >>$2/out 2>&1 & echo $! >$2/pid ;;\n\
         kill) kill -9 $(cat $2/pid) ;;\n\
         gone) ! grep -q server.py /proc/$(cat $2/pid)/cmdline 2>/dev/null ;;\n\
         esac\n"
    );
    fs::write(toy.join("node.sh"), script).expect("written");
    let file = format!(
        "endpoints = [\"{n1}\", \"{n2}\", \"{n3}\"]\n\
         [client]\ncommand = \"python3 client.py {{client}}\"\nfunctions.register = [\"read\", \"write\", \"cas\"]\n\
         [fault.kill]\nstart = \"sh node.sh kill {{name}}\"\nstop = \"sh node.sh start {{name}}\"\n\
         check = \"sh node.sh gone {{name}}\"\n"
    );
    fs::write(toy.join("store.toml"), file).expect("written");
    let started = Started(&toy);
    for node in ["n1", "n2", "n3"] {
        let status = Command::new("sh")
            .args(["node.sh", "start", node])
            .current_dir(&toy)
            .status();
        assert!(status.expect("a shell").success());
    }
    let (code, said) = run_with(folder.path(), "all", 10);
    let seen = report(folder.path());
    drop(started);
    assert_eq!(code, 0, "{said}");
    let is_right = |fault: &FaultSummary| fault.kind == FaultKind::Kill && fault.effective;
    let done = faults(&seen);
    assert!(!seen.faults.is_empty() && seen.faults.iter().all(is_right), "{done}");
}
