//! Disks for single programs: the data that a kill loses and keeps, and their faults.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use tempfile::TempDir;
use tribunal::world::process::{Child, Launch, Spawner, Surroundings, try_own_disks};
use tribunal_disk::{Control, Faults};

use crate::process_world::{eventually, tribunal};

/// A shell script with a disk of its own, which is its current folder.
struct Program {
    folder: TempDir,
    child: Child,
    // Dropping it kills the child process.
    _spawner: Spawner,
}

impl Program {
    /// Starts the script; none if the system does not support such disks.
    fn start(script: &str, faults: &Faults) -> Option<Self> {
        if let Err(reason) = try_own_disks(&tribunal()) {
            crate::support::skip(reason);
            return None;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let [data, control] = ["data", "control"].map(|name| folder.path().join(name));
        for made in [&data, &control] {
            fs::create_dir(made).expect("made");
        }
        Control::new(&control).set(faults).expect("told");
        let spawner = Spawner::new(tribunal()).expect("a thread");
        let launch = Launch {
            program: "sh".into(),
            arguments: ["-c", &format!("cd '{}' && {script}", data.display())]
                .map(Into::into)
                .into(),
            log: folder.path().join("log"),
        };
        let surroundings = Surroundings {
            disk: Some((data, control)),
            ..Surroundings::default()
        };
        let child = spawner.start_in(launch, surroundings).expect("a child");
        Some(Self {
            folder,
            child,
            _spawner: spawner,
        })
    }

    fn below(&self, name: &str) -> PathBuf {
        self.folder.path().join("data").join(name)
    }

    /// Returns the durable contents of a file.
    fn durable(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.below(name)).ok()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    fn ends(&mut self) -> Option<i32> {
        eventually("the program ends", || self.child.poll().is_some());
        self.child.poll().and_then(|ending| ending.code())
    }
}

#[test]
fn a_killed_program_loses_what_it_never_synced() {
    let script =
        "echo kept > a && sync a && echo more >> a && echo lost > b && echo x > ready && sync ready && sleep 1000";
    let Some(mut program) = Program::start(script, &Faults::default()) else {
        return;
    };
    eventually("it has written", || program.durable("ready").as_deref() == Some("x\n"));
    let mounts = fs::read_to_string("/proc/self/mounts").expect("mounts");
    assert!(
        !mounts.contains(program.folder.path().to_str().expect("text")),
        "nobody else sees it"
    );
    program.child.signal(Signal::SIGKILL).expect("sent");
    program.ends();
    let durable = ["a", "b"].map(|name| program.durable(name));
    assert_eq!(durable, [Some("kept\n".to_owned()), Some(String::new())]);
}

#[test]
fn a_program_that_ends_by_itself_or_is_asked_to_loses_nothing() {
    let Some(mut program) = Program::start("echo kept > a; exit 3", &Faults::default()) else {
        return;
    };
    assert_eq!(program.ends(), Some(3), "{}", program.log());
    assert_eq!(program.durable("a").as_deref(), Some("kept\n"));

    let script = "trap 'echo last > a; exit 4' TERM; echo x > ready; sync ready; while :; do sleep 0.01; done";
    let mut program = Program::start(script, &Faults::default()).expect("as before");
    eventually("it has written", || program.durable("ready").as_deref() == Some("x\n"));
    program.child.signal(Signal::SIGTERM).expect("sent");
    assert_eq!(program.ends(), Some(4), "{}", program.log());
    assert_eq!(program.durable("a").as_deref(), Some("last\n"));
}

#[test]
fn a_disk_fails_as_it_is_told() {
    let faults = Faults {
        sync_errors_percent: 100,
        ..Faults::default()
    };
    let Some(mut program) = Program::start("echo x > a; sync a", &faults) else {
        return;
    };
    assert_eq!(program.ends(), Some(1));
    assert!(program.log().contains("Input/output error"), "{}", program.log());
    let counts = Control::new(program.folder.path().join("control"))
        .counts()
        .expect("counted");
    assert_eq!((counts.failed_syncs, counts.failed_writes), (1, 0));

    let faults = Faults {
        is_full: true,
        ..Faults::default()
    };
    let mut program = Program::start("echo x > a", &faults).expect("as before");
    assert_ne!(program.ends(), Some(0));
    assert!(program.log().contains("No space left"), "{}", program.log());
}

/// A program cannot distinguish the disk from others: the same script runs there and in a plain folder.
#[test]
fn a_program_sees_a_usual_file_system() {
    let script = "
        set -e
        mkdir -m 750 -p d/e; printf 'hello world' > d/f; printf HE | dd of=d/f conv=notrunc status=none
        cat d/f; truncate -s 4 d/f; cat d/f; truncate -s 9000 d/f; wc -c < d/f; od -An -c d/f | head -2
        dd if=/dev/zero of=big bs=1000 count=300 status=none; printf end >> big; tail -c 5 big | od -An -c
        exec 3<>open; printf there >&3; rm open; printf ' still' >&3; cat /proc/self/fd/3; exec 3>&-
        mv d g; mv big g/big; ls -R; cat g/f | wc -c; rmdir g/e; [ ! -e d ]; [ ! -e big ]
        ln g/f link 2>/dev/null && rm link; chmod 600 g/f; stat -c '%a %s %F' g g/f
        flock g/f true; fallocate -l 5000 a; wc -c < a; rm -r g a; ls; cat nothing 2>/dev/null || echo none
    ";
    let Some(mut program) = Program::start(script, &Faults::default()) else {
        return;
    };
    let plain = tempfile::tempdir().expect("a folder");
    let expected = std::process::Command::new("sh")
        .args(["-c", script])
        .current_dir(plain.path())
        .output()
        .expect("a shell");
    let code = program.ends();
    assert_eq!(program.log(), said(&expected), "exit status {code:?}");
    assert_eq!(code, expected.status.code());
}

fn said(output: &std::process::Output) -> String {
    [&output.stdout, &output.stderr]
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        .concat()
}

#[test]
fn a_program_without_a_disk_says_why_in_its_log() {
    let folder = tempfile::tempdir().expect("a folder");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let launch = Launch {
        program: "true".into(),
        arguments: Vec::new(),
        log: folder.path().join("log"),
    };
    let missing = folder.path().join("missing");
    let surroundings = Surroundings {
        disk: Some((missing.clone(), folder.path().to_owned())),
        ..Surroundings::default()
    };
    let mut child = spawner.start_in(launch, surroundings).expect("a child");
    eventually("it ends", || child.poll().is_some());
    let log = fs::read_to_string(folder.path().join("log")).expect("a log");
    assert_eq!(child.poll().and_then(|ending| ending.code()), Some(125), "{log}");
    let is_named = |path: &Path| log.contains(path.to_str().expect("text"));
    assert!(is_named(&missing) || log.contains("namespace"), "{log}");
}
