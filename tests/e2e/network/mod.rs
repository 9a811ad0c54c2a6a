//! The networks between nodes, seen from the nodes and from the command line, as root and as an ordinary user.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real packets and real time"
)]

mod faults;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tribunal_history::{Manifest, Record as _};
use tribunal_world_process::network::try_private_network;

use crate::support::{has_root_for, program, skip};

/// Returns true if this machine allows the private network; otherwise skips the test.
pub(crate) fn has_private_network() -> bool {
    try_private_network(program().as_ref())
        .inspect_err(|error| skip(error))
        .is_ok()
}

/// Returns a command that runs the shell script in a private mount namespace, in which `/dev/net` is empty.
pub(crate) fn without_tun(script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.arg(if nix::unistd::geteuid().is_root() { "-m" } else { "-Urm" });
    command.args([
        "sh",
        "-ec",
        &format!("mount -t tmpfs -o mode=755 none /dev/net\n{script}"),
        "sh",
    ]);
    command
}

/// Runs a test of this binary again as an ordinary user, with a TUN device of its own that has the usual permissions.
pub(crate) fn as_ordinary_user(test: &str) {
    if !has_private_network() || !has_root_for("changing the user") {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).expect("it is ours");
    // The user may have no access to the directory of the binaries.
    let script = r#"mknod -m 666 /dev/net/tun c 10 200
        touch test tribunal; mount --bind "$1" test; mount --bind "$2" tribunal
        exec setpriv --reuid=65534 --regid=65534 --clear-groups env -i PATH=/usr/local/bin:/usr/bin:/bin \
            TRIBUNAL_BIN=tribunal TRIBUNAL_REQUIRE_PEERS=1 ./test --exact "$3""#;
    let mut command = without_tun(script);
    command
        .arg(std::env::current_exe().expect("this test"))
        .args([program(), test]);
    let (code, text) = output(command.current_dir(&directory));
    assert!(code == 0 && text.contains(" 1 passed"), "{text}");
}

fn output(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().expect("it exits"), text)
}

fn tribunal(directory: &Path, arguments: &str) -> (i32, String) {
    output(
        Command::new(program())
            .args(arguments.split(' '))
            .current_dir(directory),
    )
}

fn recorded_network(directory: &Path) -> String {
    let manifest = Manifest::load_within(&directory.join("runs/run/latest"), "run.json").expect("a run");
    manifest.config["network"].clone()
}

fn run_datagram_toy(bug: &str, flags: &str) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = include_str!("datagrams.toml").replace("BUG", bug);
    fs::write(directory.path().join("store.toml"), file).expect("written");
    fs::write(directory.path().join("datagrams.py"), include_str!("datagrams.py")).expect("written");
    let common = "run --system store.toml --nemesis isolate --nemesis-interval 2s --seed 1 --keys 2 --min-ok 10";
    tribunal(directory.path(), &format!("{common} {flags}"))
}

#[test]
fn partition_finds_bug_in_store_using_udp_and_hostnames() {
    if !has_private_network() {
        return;
    }
    let (code, text) = run_datagram_toy("cache", "--time-limit 60s --fail-fast");
    assert!(code == 1 && text.contains("linearizable"), "{text}");
    let (code, text) = run_datagram_toy("none", "--time-limit 5s");
    assert_eq!(code, 0, "{text}");
}

/// Each node listens on a socket that the others can reach, and starts only if `/sys` shows its own interfaces.
const SOCKET_NODE: &str = r#"
import os, runpy, socket
assert sorted(os.listdir("/sys/class/net")) == sorted(name for _, name in socket.if_nameindex())
listener = socket.socket(socket.AF_UNIX)
listener.bind(os.path.abspath(socket.gethostname() + ".sock"))
listener.listen()
runpy.run_path("datagrams.py", run_name="__main__")
"#;

#[test]
fn partition_reports_unix_sockets_that_bypass_it() {
    if !has_private_network() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let file = include_str!("datagrams.toml").replace("datagrams.py server BUG", "node.py server none");
    for (name, text) in [
        ("store.toml", file.as_str()),
        ("datagrams.py", include_str!("datagrams.py")),
        ("node.py", SOCKET_NODE),
        ("fault.toml", "steps = [{fault = 'isolate', target = 'n2', for = '2s'}]"),
    ] {
        fs::write(directory.path().join(name), text).expect("written");
    }
    let run = "run --system store.toml --nemesis fault.toml --time-limit 4s --min-ok 1 --no-sensitivity";
    let (code, text) = tribunal(directory.path(), run);
    assert_eq!(code, 0, "{text}");
    let summary = fs::read_to_string(directory.path().join("runs/run/latest/summary.md")).expect("a summary");
    assert!(
        summary.contains("could still pass through the Unix socket") && summary.contains("n2.sock"),
        "{summary}"
    );

    // A socket that is in use makes the partition unverified.
    let connect = "peer = socket.socket(socket.AF_UNIX)\nwhile peer.connect_ex('n2.used'): os.sched_yield()\nrunpy.";
    let node = SOCKET_NODE.replace(".sock\"", ".used\"").replace("runpy.", connect);
    fs::write(directory.path().join("node.py"), node).expect("written");
    let (code, text) = tribunal(directory.path(), run);
    assert!(
        code == 3 && text.contains("connected to n2 through the Unix socket"),
        "{text}"
    );
}

#[test]
fn rerun_keeps_recorded_network_mode() {
    if !has_private_network() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let first = "run --network auto --nemesis none --time-limit 1s --min-ok 1 --no-sensitivity";
    for arguments in [first, "run --from runs/run/latest"] {
        let (code, text) = tribunal(directory.path(), arguments);
        assert_eq!(code, 0, "{text}");
        assert_eq!(recorded_network(directory.path()), "private");
    }
}

#[test]
fn without_tun_auto_mode_falls_back_and_private_mode_suggests_fix() {
    if !has_private_network() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let run = |network| {
        let script = r#"exec "$1" run -n 1 --nemesis none --time-limit 1s --min-ok 1 --repeat 2 --network "$2""#;
        let mut command = without_tun(script);
        output(command.args([program(), network]).current_dir(&directory))
    };
    let (code, text) = run("auto");
    assert!(code == 0 && text.matches("\nusing proxies").count() == 1, "{text}");
    assert_eq!(recorded_network(directory.path()), "proxy");
    let (code, text) = run("private");
    let has_remedy = text.contains("modprobe tun") || text.contains("--device /dev/net/tun");
    assert!(code == 64 && has_remedy, "{text}");
}

#[test]
fn link_faults_work_with_proxies_as_an_ordinary_user() {
    as_ordinary_user("network::faults::each_fault_begins_and_ends_with_proxies");
}

#[test]
fn link_faults_work_on_the_private_network_as_an_ordinary_user() {
    as_ordinary_user("network::faults::each_fault_begins_and_ends_on_the_private_network");
}
