//! Declared clients, on the toy store of `tribunal init --api` with and without bugs.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;

use tempfile::TempDir;
use tribunal_history::{Record as _, Report};

use crate::reference_store::{python, tribunal};

/// A short run on one key, whose timeout is safe on a busy machine.
const RUN: &str = "run --system toy/store.toml --nodes 1 --nemesis none --disk real --time-limit 2s --keys 1 \
                   --concurrency 2 --op-timeout 20s --min-ok 1 --seed 1 --no-sensitivity --json";

const DOCTOR: &str = "doctor toy/store.toml --op-timeout 3s";

/// The last statement of a write in the toy store.
const ACKNOWLEDGE: &str = "return \"OK\"";

struct Toy(TempDir);

impl Toy {
    fn new(api: &str) -> Option<Self> {
        let toy = Self(tempfile::tempdir().expect("a directory"));
        toy.tribunal(0, &format!("init toy --api {api}"));
        toy.edit(
            "store.toml",
            "python3 server.py",
            &format!("{} {{folder}}/server.py", python()?),
        );
        toy.edit("store.toml", "disk = \"volatile\"", "");
        Some(toy)
    }

    #[track_caller]
    fn edit(&self, file: &str, from: &str, to: &str) {
        let path = self.0.path().join("toy").join(file);
        let text = fs::read_to_string(&path).expect("a file of the toy");
        assert!(text.contains(from), "{text}");
        fs::write(path, text.replacen(from, to, 1)).expect("written");
    }

    #[track_caller]
    fn tribunal(&self, code: i32, arguments: &str) -> String {
        tribunal(self.0.path(), code, arguments)
    }

    #[track_caller]
    fn run(&self, code: i32, flags: &str) -> Report {
        Report::from_json(&self.tribunal(code, &format!("{RUN}{flags}"))).expect("a report")
    }
}

fn passes_correct_store_and_fails_broken_one(api: &str) {
    let Some(toy) = Toy::new(api) else { return };
    toy.edit("store.toml", "[client]", "[client]\nvalue_bytes = 200");

    // Every third write takes effect, and then its thread ends without a response. A definite failure would be a false
    // violation.
    toy.edit(
        "server.py",
        ACKNOWLEDGE,
        "return \"OK\" if database.total_changes % 3 else sys.exit()",
    );
    let report = toy.run(0, "");
    let writes = report
        .operations
        .iter()
        .find(|counts| counts.function == "write")
        .expect("writes");
    assert!(writes.ok > 0 && writes.info > 0 && writes.fail == 0, "{writes:?}");

    toy.edit("server.py", "REPLACE INTO", "INSERT OR IGNORE INTO");

    // The durability check reports the same bug, and timing decides which finding comes first.
    let findings = toy.run(1, "").findings;
    let first = findings.iter().find(|finding| finding.property != "durability");
    assert_eq!(first.expect("a finding").property, "linearizable");
}

#[test]
fn http_client_passes_correct_store_and_fails_broken_one() {
    passes_correct_store_and_fails_broken_one("http");
}

#[test]
fn resp_client_passes_correct_store_and_fails_broken_one() {
    passes_correct_store_and_fails_broken_one("resp");
}

#[test]
fn line_client_passes_correct_store_and_fails_broken_one() {
    passes_correct_store_and_fails_broken_one("line");
}

#[test]
fn damaged_values_that_match_no_rule_do_not_pass() {
    let Some(toy) = Toy::new("line") else { return };
    toy.edit("server.py", "import sys", "import sys, random; random.seed(1)");
    toy.edit(
        "server.py",
        "f\"VALUE {row[0]}\"",
        "(f'VALUE {row[0]}' if random.random() < 0.5 else 'VALUE')",
    );

    let properties = toy.run(3, " --liveness-bound 5s").properties;
    let rules = properties
        .iter()
        .find(|property| property.id == "response-rules")
        .expect("the property");
    assert_eq!(rules.verdict, tribunal_history::Outcome::Fail, "{rules:?}");
}

#[test]
fn tls_verifies_the_name_of_the_server() {
    let Some(toy) = Toy::new("http") else { return };
    if std::process::Command::new("openssl").arg("version").output().is_err() {
        return crate::support::skip("there is no openssl");
    }

    let build = "build = 'openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out cert.pem -subj /CN=toy \
                 -addext subjectAltName=DNS:n1.toy -addext basicConstraints=CA:FALSE'\n[node]";
    toy.edit("store.toml", "[node]", build);
    toy.edit(
        "store.toml",
        "[client]",
        "[client]\ntls = { ca = 'cert.pem', cert = 'cert.pem', key = 'key.pem', server_name = '{name}.toy' }",
    );
    let wrap = "def finish_request(self, socket, peer):\n        \
                import ssl; context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile='cert.pem')\n        \
                context.load_cert_chain('cert.pem', 'key.pem'); context.verify_mode = ssl.CERT_REQUIRED\n        \
                super().finish_request(context.wrap_socket(socket, server_side=True), peer)\n    daemon_threads";
    toy.edit("server.py", "daemon_threads", wrap);
    toy.run(0, " --liveness-bound 20s");

    toy.edit("store.toml", "{name}.toy", "other");
    toy.edit("store.toml", "[node]", "timeouts.start = '15s'\n[node]");
    let text = toy.tribunal(1, DOCTOR);
    assert!(text.contains("certificate"), "{text}");
}

#[test]
fn doctor_shows_requests_and_detects_state_outside_data_directory() {
    let Some(toy) = Toy::new("http") else { return };
    toy.edit("store.toml", "count = 3", "count = 1");
    toy.edit("store.toml", " {data}", " .");

    let first = toy.tribunal(1, &format!("{DOCTOR} -v"));
    assert!(
        first.contains(r#"GET /keys/doctor-n1  ->  404 {"result": "NONE"}  [absent]"#),
        "{first}"
    );
    assert!(first.contains("keep files outside {data}: store.db"), "{first}");

    let second = toy.tribunal(1, DOCTOR);
    assert!(second.contains("did not start empty"), "{second}");

    toy.edit("store.toml", "[node]", "[node]\ncwd = '{data}'");
    let third = toy.tribunal(0, DOCTOR);
    assert!(!third.contains("GET /keys"), "{third}");
}

#[test]
fn joining_nodes_wait_for_the_first_leader() {
    let Some(toy) = Toy::new("line") else { return };

    // n1 names itself only when it is asked for the third time, and the others need that answer at once.
    let election = "asked = iter(['none'] * 2)\n\
                    def execute(command, key, *values):\n    \
                    if (name, command) == ('n1', 'WHO'): return next(asked, 'id0')";
    toy.edit(
        "server.py",
        "def execute(command: str, key: str, *values: str) -> str:",
        election,
    );
    toy.edit(
        "server.py",
        "threading.Thread(",
        "assert name == 'n1' or forward('WHO leads') == 'id0'\nthreading.Thread(",
    );
    toy.edit("server.py", "timeout=0.7", "timeout=20");
    toy.edit(
        "store.toml",
        "[client]",
        "[client]\nleader = { send = 'WHO leads', ok = '(id.)' }\nnode_id = 'id{index}'",
    );

    let run = RUN.replace("--nodes 1", "--nodes 2");
    toy.tribunal(4, &run);
    toy.edit("store.toml", "[node]", "[node]\nwait_for_leader = true");
    toy.tribunal(0, &run);
}

#[test]
fn crash_finding_has_the_stack_trace() {
    let Some(toy) = Toy::new("line") else { return };
    let crash = "import os, traceback\n\
                 def guilty_function():\n    try: 1 / 0\n    except Exception: traceback.print_exc(); os._exit(1)\n\
                 def address(";
    toy.edit("server.py", "def address(", crash);
    toy.edit(
        "server.py",
        ACKNOWLEDGE,
        "return \"OK\" if database.total_changes < 3 else guilty_function()",
    );

    let finding = &toy.run(1, " --fail-fast --liveness-bound 2s").findings[0];
    assert!(finding.sentence.as_str().contains("ZeroDivisionError"), "{finding:?}");
    assert!(finding.full_context().contains("in guilty_function"), "{finding:?}");
}

#[test]
fn recovery_failure_shows_client_error_and_repeated_log_line() {
    let Some(toy) = Toy::new("line") else { return };
    let stuck = "with lock:\n        print('got a request', flush=True)\n        \
                 if database.total_changes > 3: return print('cannot append', flush=True) or 'ERR stuck'";
    toy.edit("server.py", "with lock:", stuck);

    // Log lines are stamped when Tribunal reads them, so the healthy period must outlast a scheduling delay.
    let context = toy.run(1, " --rate 20 --liveness-bound 5s").findings[0].full_context();
    assert!(
        context.contains("ERR stuck") && context.contains("cannot append"),
        "{context}"
    );
    assert!(!context.contains("got a request"), "{context}");
}
