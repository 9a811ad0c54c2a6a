//! No request reaches a server that takes a node's port. The test itself plays that server.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::program;

const NODE: &str = "node = { count = 1, command = 'python3 -S server.py node {host} {client_port}' }";

const DECLARED_CLIENT: &str = "[client]
api = 'line'
register.read = { send = '{key}', ok = '^ok ([0-9]+)', absent = '^ok none' }
register.write = { send = '{key} {value}', ok = '^ok' }";

const COMMAND_CLIENT: &str = "[client]
command = 'python3 -S server.py client {host} {client_port}'
functions.register = ['read', 'write']";

const PROBE: &str = "'python3 -S server.py probe {host} {client_port}'";

const RUN: &str = "run --time-limit 90s --rate 20 --op-timeout 30s --nemesis";

/// A command of Tribunal whose node has started, but has not bound its port yet.
struct SlowStart {
    directory: TempDir,
    tribunal: Child,
    address: SocketAddr,
}

impl SlowStart {
    fn new(command: &str, settings: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let write = |name, text: &str| fs::write(directory.path().join(name), text).unwrap();
        write("server.py", include_str!("ports/server.py"));
        write("store.toml", &format!("network = 'proxy'\n{NODE}\n{settings}"));
        write("kill.toml", "[[steps]]\nfault = 'kill'\ntarget = 'n1'\nfor = '60s'");

        let tribunal = Command::new(program())
            .args(command.split(' '))
            .arg(if command == "doctor" {
                "store.toml"
            } else {
                "--system=store.toml"
            })
            .current_dir(&directory)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let address = wait_for(|| fs::read_to_string(directory.path().join("address")).ok()?.parse().ok());
        Self {
            directory,
            tribunal,
            address,
        }
    }

    fn serve_first_request(&self) {
        fs::write(self.directory.path().join("go"), "").unwrap();
        wait_for(|| self.directory.path().join("served").metadata().ok());
    }

    /// Checks that the command ends with an error about the port of `server`, and has sent nothing there.
    fn assert_spares(self, server: &TcpListener) {
        let output = self.tribunal.wait_with_output().unwrap();
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        let error = format!("{}: another program on this machine", server.local_addr().unwrap());
        assert!(text.contains(&error), "{text}");
        assert_eq!(output.status.code(), Some(4), "{text}");

        server.set_nonblocking(true).unwrap();
        for mut connection in server.incoming().map_while(Result::ok) {
            assert_eq!(connection.read(&mut [0]).unwrap(), 0, "{text}");
        }
    }
}

fn wait_for<T>(attempt: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn take_port_during_start(command: &str, settings: &str, port_offset: u16) {
    let start = SlowStart::new(command, settings);
    let server = TcpListener::bind((start.address.ip(), start.address.port() + port_offset)).unwrap();
    start.assert_spares(&server);
}

#[test]
fn any_port_taken_during_start_is_an_error() {
    for port_offset in 0..3 {
        take_port_during_start(&format!("{RUN} none"), DECLARED_CLIENT, port_offset);
    }
}

#[test]
fn user_programs_do_not_reach_foreign_server() {
    for settings in [
        format!("ready = {PROBE}\nleader = {PROBE}\n{DECLARED_CLIENT}"),
        format!("setup = {PROBE}\n{DECLARED_CLIENT}"),
        format!("ready = '@client'\n{COMMAND_CLIENT}"),
        "client.api = 'etcd'".to_owned(),
    ] {
        take_port_during_start(&format!("{RUN} none"), &settings, 0);
    }
}

#[test]
fn doctor_spares_foreign_server() {
    take_port_during_start("doctor", DECLARED_CLIENT, 0);
}

#[test]
fn crash_test_spares_foreign_server() {
    if tribunal_world_process::try_own_disks(program().as_ref()).is_err() {
        return crate::support::skip("crash tests need FUSE");
    }
    take_port_during_start("crash-test --jobs 1", DECLARED_CLIENT, 0);
}

#[test]
fn port_taken_while_node_is_down_is_an_error() {
    let start = SlowStart::new(
        &format!("{RUN} kill.toml"),
        &format!("ready = {PROBE}\n{DECLARED_CLIENT}"),
    );
    start.serve_first_request();
    let server = wait_for(|| TcpListener::bind(start.address).ok());
    start.assert_spares(&server);
}

#[tokio::test]
async fn port_shared_with_running_node_is_an_error() {
    let start = SlowStart::new(&format!("{RUN} none"), DECLARED_CLIENT);
    start.serve_first_request();

    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(start.address).unwrap();
    start.assert_spares(&socket.listen(128).unwrap().into_std().unwrap());
}
