//! A pass is earned, and a failure names its cause. The store is the toy, started by `verdicts/node.py`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::{Outcome, Property, Record as _, Report};
use tribunal_world_process::try_own_disks;

use crate::network::{has_private_network, without_tun};
use crate::reference_store::copy_store;
use crate::support::{program, skip};

/// A light workload, which passes however slow the machine is.
const RUN: &str = "run --system store.toml --seed 1 --concurrency 2 --rate 40 --min-ok 0 --no-sensitivity";

struct Store(tempfile::TempDir);

impl Store {
    /// Returns `None` if Python is not installed. `keys` are further lines of the system file, and `step` is the only
    /// fault in `fault.toml`.
    fn new(mode: &str, nodes: u16, keys: &str, step: &str) -> Option<Self> {
        if Command::new("python3").arg("--version").output().is_err() {
            skip("there is no python3");
            return None;
        }
        let file = format!(
            "node.count = {nodes}\nnode.command = 'python3 -S node.py {mode} {{name}} {{data}} {{client}} {{peer}} {{n1}}'\n\
             client.command = 'python3 -S client.py {{client}}'\nclient.functions.register = ['read', 'write']\n{keys}"
        );
        let directory = tempfile::tempdir().expect("a directory");
        for (name, text) in [
            ("store.toml", file.as_str()),
            ("fault.toml", &format!("rest = '1h'\nsteps = [{{ {step} }}]\n")),
            ("node.py", include_str!("verdicts/node.py")),
            ("server.py", include_str!("toy/server.py")),
            ("client.py", include_str!("toy/client.py")),
        ] {
            fs::write(directory.path().join(name), text).expect("written");
        }
        Some(Self(directory))
    }

    /// Makes the client run these lines for each request.
    fn add_to_client(&self, lines: &str) {
        let init = "    if body[\"type\"] == \"init\":\n";
        let client = include_str!("toy/client.py").replacen(init, &format!("{lines}{init}"), 1);
        fs::write(self.0.path().join("client.py"), format!("import os\n{client}")).expect("written");
    }

    fn tribunal(&self, arguments: &str) -> (i32, String) {
        output(Command::new(program()).args(arguments.split(' ')), self.0.path())
    }

    fn without_fuse(&self, arguments: &str) -> (i32, String) {
        let mut command = unshare("-m");
        let script = "mount --bind /dev/null /dev/fuse; exec \"$@\"";
        command.args(["sh", "-ec", script, "sh", program()]);
        output(command.args(arguments.split(' ')), self.0.path())
    }

    fn report(&self) -> Report {
        Report::load(&self.0.path().join("runs/run/latest/report.json")).expect("a report")
    }

    fn property(&self, id: &str) -> Property {
        let mut properties = self.report().properties.into_iter();
        properties.find(|property| property.id == id).expect(id)
    }
}

fn output(command: &mut Command, directory: &Path) -> (i32, String) {
    let output = command.current_dir(directory).output().expect("it runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().expect("an exit code"), text)
}

/// Returns a command that runs its arguments in a new namespace of this kind.
fn unshare(kind: &str) -> Command {
    let mut command = Command::new("unshare");
    command
        .args((!nix::unistd::geteuid().is_root()).then_some("-Ur"))
        .arg(kind);
    command
}

fn has_fuse() -> bool {
    try_own_disks(Path::new(program()))
        .inspect_err(|reason| skip(reason))
        .is_ok()
}

#[test]
fn missing_fuse_fails_campaign_and_doctor_unless_allowed() {
    let step = "fault = 'kill', target = 'all', at = '0s', for = '100ms'";
    let Some(store) = Store::new("correct", 1, "node.disk = 'volatile'\ntimeouts.recovery = '60s'", step) else {
        return;
    };
    if !has_fuse() {
        return;
    }
    let runs = "[[runs]]\nsystem = 'store.toml'\nnemesis = 'fault.toml'\ntime-limit = '4s'\nrate = 40\nmin-ok = 0\n\
                op-timeout = '10s'\nno-sensitivity = true\n";
    for (name, more, expected, sentence) in [
        ("strict", "", 3, "volatile disk, which is unavailable"),
        (
            "lenient",
            "allow-untested = 'volatile-disk'",
            0,
            "not tested: the volatile disk",
        ),
    ] {
        fs::write(store.0.path().join("campaign.toml"), format!("{runs}{more}")).expect("written");
        let (code, text) = store.without_fuse(&format!("campaign campaign.toml --out {name}"));
        let summary = fs::read_to_string(store.0.path().join(name).join("summary.md")).expect(&text);
        assert!(
            code == expected && text.contains(sentence) && summary.contains(sentence),
            "{text}"
        );
    }
    let (code, text) = store.without_fuse("doctor store.toml --op-timeout 5s");
    assert!(
        code == 3 && text.contains("volatile disk, which is unavailable"),
        "{text}"
    );
}

#[test]
fn power_failure_before_first_acknowledged_write_fails_coverage() {
    let step = "fault = 'kill', target = 'all', at = '0s', for = '100ms'";
    let Some(store) = Store::new("hangs-at-first", 1, "node.disk = 'volatile'", step).filter(|_| has_fuse()) else {
        return;
    };
    let (code, text) = store.tribunal(&format!(
        "{RUN} --nemesis fault.toml --time-limit 4s --liveness-bound 60s"
    ));
    let property = store.property("power-failure");
    assert!(code == 3 && property.verdict == Outcome::Fail, "{text}");
    assert!(property.detail.contains("no write was acknowledged before"), "{text}");
}

#[test]
fn doctor_does_not_pass_if_its_cluster_cannot_start() {
    if has_private_network() {
        // The loopback device of a new network namespace is down.
        let directory = tempfile::tempdir().expect("a directory");
        let (code, text) = output(unshare("-n").args([program(), "doctor"]), directory.path());
        assert!(
            code == 4 && text.contains("loopback interface") && !text.contains("PASS"),
            "{text}"
        );
    }
}

#[test]
fn quorum_without_fuse_reports_replication_and_does_not_pass() {
    let Some(dir) = copy_store("").filter(|_| has_fuse()) else {
        return;
    };
    let (code, text) = Store(dir).without_fuse("quorum --silence 1s --system store.toml");
    let verdict = text.lines().find(|line| line.starts_with("INSUFFICIENT")).expect(&text);
    assert!(
        code == 3 && verdict.contains("are replicated on a majority") && verdict.contains(r#"quorum = "replicated""#),
        "{text}"
    );
}

#[test]
fn private_network_is_recommended_only_where_it_works() {
    if !has_private_network() {
        return;
    }
    // A node joins only at its first start, so each command needs a new store.
    let text_of = |has_tun: bool, arguments: &str| {
        let step = "fault = 'isolate', target = 'n2', at = '0s', for = '1s'";
        let store = Store::new("stays-joined", 2, "node.env.JOIN = '{n1_client}'", step)?;
        let mut restricted = without_tun(r#"exec "$@""#);
        restricted.arg(program()).args(arguments.split(' '));
        Some(match has_tun {
            true => store.tribunal(arguments).1,
            false => output(&mut restricted, store.0.path()).1,
        })
    };

    let doctor = "doctor store.toml --op-timeout 2s";
    let run = format!("{RUN} --network auto --nemesis fault.toml --time-limit 4s --liveness-bound 60s");
    for (has_tun, arguments) in [(true, doctor), (false, doctor), (false, &run)] {
        let Some(text) = text_of(has_tun, arguments) else {
            return;
        };
        assert!(
            text.contains("its client port, without a proxy; make nodes close"),
            "{text}"
        );
        assert_eq!(text.contains(r#"set network = "private""#), has_tun, "{text}");
    }
    let text = text_of(false, "run --system store.toml --network auto --nemesis link-reorder").expect("Python");
    assert!(text.contains("the private network, which is unavailable"), "{text}");
}

#[test]
fn doctor_does_not_mark_the_fallback_to_proxies_as_ok() {
    let Some(store) = Store::new("stays-joined", 1, "network = 'auto'", "").filter(|_| has_private_network()) else {
        return;
    };
    let mut command = without_tun(r#"exec "$1" doctor store.toml --op-timeout 3s"#);
    let (_, text) = output(command.arg(program()), store.0.path());
    let fallback = text.lines().find(|line| line.contains("using proxies")).expect(&text);
    assert!(fallback.trim_start().starts_with("using proxies"), "{text}");
}

#[test]
fn doctor_calls_a_stale_read_after_a_restart_a_violation() {
    let Some(store) = Store::new("stale-restart", 1, "", "") else {
        return;
    };
    store.add_to_client(
        "    if body[\"type\"] == \"read\" and os.path.isdir(\"stale\") and (left := os.listdir(\"stale\")):\n        \
         os.rmdir(f\"stale/{left[0]}\")\n        return {\"type\": \"error\", \"code\": 20, \"text\": \"absent\"}\n",
    );
    let (code, text) = store.tribunal("doctor store.toml --op-timeout 3s");
    assert!(
        code == 1 && text.contains("which is a violation; make nodes apply"),
        "{text}"
    );
}

#[test]
fn doctor_honors_configured_recovery_timeout() {
    let Some(store) = Store::new("slow-restart", 1, "timeouts.recovery = '60s'", "") else {
        return;
    };
    let (code, text) = store.tribunal("doctor store.toml --op-timeout 3s");
    assert!(code == 0 && text.contains("after all nodes were killed"), "{text}");
}

#[test]
fn doctor_waits_for_a_node_that_is_ready_but_does_not_serve_yet() {
    let Some(store) = Store::new("correct", 1, "", "") else {
        return;
    };
    // The pauses between so many attempts add up to several seconds.
    let election = "    if body[\"type\"] == \"read\" and len(os.listdir()) < 80:\n        \
                    os.mkdir(str(len(os.listdir())))\n        return {\"type\": \"error\", \"code\": 11, \"text\": \"no leader\"}\n";
    store.add_to_client(election);
    let (code, text) = store.tribunal("doctor store.toml --op-timeout 2s");
    assert!(code == 0 && text.contains("waiting for n1 to serve"), "{text}");
}

#[test]
fn a_failing_setup_shows_its_error_while_it_is_retried() {
    let Some(store) = Store::new("correct", 1, "setup = '@client'\ntimeouts.start = '2m'", "") else {
        return;
    };
    let denial = "    if body[\"type\"] == \"setup\":\n        return {\"type\": \"error\", \"code\": 14, \"text\": \"denied\"}\n";
    store.add_to_client(denial);
    let mut doctor = Command::new(program());
    doctor.args(["doctor", "store.toml"]).current_dir(store.0.path());
    let mut doctor = doctor.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(doctor.stdout.take().expect("a pipe"))
        .lines()
        .map_while(Result::ok);
    let notice = lines.find(|line| line.contains("denied")).unwrap_or_default();
    kill(Pid::from_raw(doctor.id().cast_signed()), Signal::SIGINT).expect("signaled");
    assert_eq!(
        doctor.wait().expect("it exits").code(),
        Some(130),
        "it was still retrying"
    );
    assert!(notice.contains("waiting for `setup` on n1"), "{notice}");
}

#[test]
fn restart_failure_is_headline_and_stops_fail_fast_run() {
    let step = "fault = 'kill', target = 'all', at = '0s', for = '100ms'";
    let Some(store) = Store::new("cannot-reopen", 1, "", step) else {
        return;
    };
    let (code, text) = store.tribunal(&format!("{RUN} --nemesis fault.toml --time-limit 2m --fail-fast"));
    let headline = store.report().verdict.headline;
    assert_eq!(code, 1, "{text}");
    assert!(headline.starts_with("n1 exited unexpectedly after a restart"), "{text}");
    assert!(headline.ends_with("ValueError: torn record"), "{text}");
    assert_eq!(store.property("progress-after-heal").verdict, Outcome::Vacuous);
}

#[test]
fn cpu_starvation_makes_failed_recovery_inconclusive() {
    let Some(store) = Store::new("spins", 1, "", "") else {
        return;
    };
    // The node shares its CPU with three of these, so it waits most of the time. Each ends when its input is closed.
    let program = "import os, select\n\
                   os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])\n\
                   while not select.select([0], [], [], 0)[0]: pass";
    let start = |_| {
        Command::new("python3")
            .args(["-Sc", program])
            .stdin(Stdio::piped())
            .spawn()
    };
    let others = Vec::from_iter((0..3).map(start));

    let (code, text) = store.tribunal(&format!("{RUN} --nemesis none --time-limit 1s --liveness-bound 4s"));
    for other in others {
        other.expect("started").wait().expect("ended");
    }
    let headline = store.report().verdict.headline;
    let names_load = headline.contains("n1 waited for a CPU") || headline.contains("Tribunal itself was stalled");
    assert!(code == 2 && names_load, "{text}");
}

#[test]
fn store_without_failover_exceeds_max_outage() {
    let step = "fault = 'pause', target = 'n1', at = '0s', for = '8s'";
    let Some(store) = Store::new("correct", 3, "timeouts = { outage = '1s', recovery = '60s' }", step) else {
        return;
    };
    let (code, text) = store.tribunal(&format!("{RUN} --nemesis fault.toml --time-limit 11s"));
    let property = store.property("max-outage");
    let is_overloaded = property.detail.contains("overloaded");
    assert_eq!(code, if is_overloaded { 2 } else { 1 }, "{text}");
    assert!(property.detail.contains("during pause n1"), "{text}");
    assert!(store.property("longest-outage").detail.contains("during pause n1"));
}
