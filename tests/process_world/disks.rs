//! Disks for single programs: the data that a kill loses and keeps, their faults, and their traps.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tempfile::TempDir;
use tribunal_disk::{Control, Faults, Held, Matcher, Trap};
use tribunal_world_process::{Child, Launch, SpawnOptions, Spawner, try_own_disks};

use crate::process_world::{eventually, tribunal};

/// A shell script with a disk of its own, which is its current folder.
struct Program {
    folder: TempDir,
    child: Child,
    // Dropping it kills the child process.
    _spawner: Spawner,
}

impl Drop for Program {
    /// The end of the spawner would kill only the shell, and leave its pipeline running.
    fn drop(&mut self) {
        self.child.kill_and_reap();
    }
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
        fs::write(folder.path().join("commands"), "").expect("written");
        let spawner = Spawner::new(tribunal()).expect("a thread");
        let launch = Launch {
            program: "sh".into(),
            arguments: ["-c", &format!("cd '{}' && {script}", data.display())]
                .map(Into::into)
                .into(),
            log: folder.path().join("log"),
        };
        let surroundings = SpawnOptions {
            disk: Some((data, control)),
            ..SpawnOptions::default()
        };
        let child = spawner.start_in(launch, surroundings).expect("a child");
        Some(Self {
            folder,
            child,
            _spawner: spawner,
        })
    }

    /// Starts a shell that executes what [`Program::send`] sends.
    fn shell() -> Option<Self> {
        Self::start("tail -n +1 -f -s 0.01 ../commands | sh", &Faults::default())
    }

    /// Sends a command to the shell. Returns the file that will hold its output and exit code.
    fn send(&self, command: &str) -> PathBuf {
        let mut commands = fs::File::options()
            .append(true)
            .open(self.folder.path().join("commands"))
            .expect("open");
        let result = self
            .folder
            .path()
            .join(commands.metadata().expect("a file").len().to_string());
        let path = result.display();
        writeln!(
            commands,
            "( ( {command}\n); echo \"exit $?\" ) > {path}.new 2>&1 < /dev/null; mv {path}.new {path}"
        )
        .expect("written");
        result
    }

    /// Executes a command in the shell, and returns its output and exit code.
    fn run(&self, command: &str) -> String {
        let result = self.send(command);
        eventually(command, || result.exists());
        fs::read_to_string(result).expect("text")
    }

    #[track_caller]
    fn succeeds(&self, command: &str) {
        let output = self.run(command);
        assert!(output.ends_with("exit 0\n"), "{command}: {output}");
    }

    #[track_caller]
    fn fails(&self, command: &str, error: &str) {
        let output = self.run(command);
        assert!(
            output.contains(error) && !output.ends_with("exit 0\n"),
            "{command}: {output}"
        );
    }

    fn control(&self) -> Control {
        Control::new(self.folder.path().join("control"))
    }

    fn set(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = Faults::default();
        change(&mut faults);
        self.control().set(&faults).expect("written");
    }

    /// Sets a trap, sends a command, and waits until the trap holds an operation.
    fn trap(&self, (moment, glob, nth): (&str, &str, u32), command: &str) -> (Trap, PathBuf) {
        let moment = moment.to_owned();
        let glob = glob.to_owned();
        let trap = Trap::new(1, Matcher::Nth { moment, glob, nth });
        self.control().set_traps(std::slice::from_ref(&trap)).expect("written");
        let result = self.send(command);
        eventually("an operation is held", || self.control().held().is_some());
        (trap, result)
    }

    /// Cuts the power at the operation that `trap` holds, and kills the program.
    fn crash(&mut self, mut trap: Trap) -> Held {
        trap.cuts_power = true;
        self.control().set_traps(&[trap]).expect("written");
        eventually("the power is cut", || {
            self.control().held().is_some_and(|held| held.damage.is_some())
        });
        self.kill();
        self.control().held().expect("it stays")
    }

    fn kill(&mut self) {
        self.child.signal(Signal::SIGKILL).expect("sent");
        self.ends();
    }

    fn backing_path(&self, name: &str) -> PathBuf {
        self.folder.path().join("data").join(name)
    }

    /// Returns the durable contents of a file.
    fn durable(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.backing_path(name)).ok()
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
fn clean_exit_loses_no_writes() {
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
fn sync_and_write_errors_can_be_injected_and_cleared() {
    let Some(shell) = Program::shell() else { return };
    shell.set(|faults| faults.sync_errors_percent = 100);
    shell.fails("echo x > a && sync a", "Input/output error");
    assert_eq!(shell.durable("a").as_deref(), Some(""));
    shell.set(|faults| faults.write_errors_percent = 100);
    shell.fails("dd if=a of=a seek=1 bs=2 conv=notrunc", "Input/output error");
    shell.fails("rm a", "Input/output error");
    shell.set(|_| ());
    // As on Linux, a second sync succeeds without the pages of the first, until they are written again.
    shell.succeeds("sync a && grep -q x a");
    assert_eq!(shell.durable("a").as_deref(), Some("\0\0"));
    shell.succeeds("echo y >> a && sync a");
    assert_eq!(shell.durable("a").as_deref(), Some("x\ny\n"));
    let counts = shell.control().counts().expect("counted");
    assert_eq!((counts.failed_syncs, counts.failed_writes), (1, 2));
}

#[test]
fn slow_syncs_can_be_injected_and_cleared() {
    let Some(shell) = Program::shell() else { return };
    shell.set(|faults| faults.sync_ms = Some((300, 300)));
    let began = Instant::now();
    shell.succeeds("echo x > a && sync a");
    assert!(began.elapsed() >= Duration::from_millis(300));
    // A sync that takes an hour blocks nothing else, and later ones are fast again.
    shell.set(|faults| faults.sync_ms = Some((3_600_000, 3_600_000)));
    shell.succeeds("echo y >> a; sync a &");
    eventually("the sync has begun", || {
        shell.control().counts().is_ok_and(|counts| counts.slow_syncs == 2)
    });
    shell.set(|_| ());
    shell.succeeds("echo z > b && sync b");
    assert_eq!(
        [shell.durable("a"), shell.durable("b")],
        ["x\n", "z\n"].map(|text| Some(text.to_owned()))
    );
}

#[test]
fn unreadable_sectors_can_be_injected_and_cleared() {
    let Some(shell) = Program::shell() else { return };
    fs::write(shell.backing_path("a"), "x\n").expect("written");
    shell.set(|faults| faults.unreadable_sectors = 4);
    shell.fails("cat a", "Input/output error");
    shell.set(|_| ());
    assert_eq!(shell.run("cat a"), "x\nexit 0\n");
}

#[test]
fn a_full_disk_rejects_only_what_needs_space() {
    let Some(shell) = Program::shell() else { return };
    shell.succeeds("for f in synced unsynced; do head -c 9000 /dev/zero > $f; done; sync synced; mkdir d; echo x > b");
    shell.set(|faults| faults.is_full = true);
    for growing in [
        "touch new",
        "mkdir new",
        "ln -s a new",
        "dd if=b of=b seek=1 bs=2",
        "fallocate -l 1M b",
    ] {
        shell.fails(growing, "No space left");
    }
    for file in ["synced", "unsynced"] {
        shell.succeeds(&format!(
            "dd if=b of={file} bs=1 seek=4095 conv=notrunc,fsync && truncate -s 5000 {file}"
        ));
    }
    shell.succeeds("truncate -s 1M b && mv synced renamed && rm unsynced && rmdir d");
    shell.fails("dd if=b of=b bs=4096 seek=9 count=1 conv=notrunc", "No space left");
    assert_eq!(shell.run("stat -f -c %a ."), "0\nexit 0\n");
    shell.set(|_| ());
    shell.succeeds("echo x > new");
}

#[test]
fn only_synced_writes_survive_kill_with_every_sync_method() {
    let Some(mut shell) = Program::shell() else { return };
    shell.succeeds(
        r#"python3 -c "
import ctypes, mmap, os
def file(name, flags=0): return os.open(name, os.O_RDWR | os.O_CREAT | flags)
block = mmap.mmap(-1, 4096); block.write(b'x' * 4096)
os.write(file('dsync', os.O_DSYNC), block)
os.write(file('direct-dsync', os.O_DSYNC | os.O_DIRECT), block)
os.write(file('direct', os.O_DIRECT), block)
for name in 'msync', 'mmap':
    f = file(name); os.posix_fallocate(f, 0, 4096); m = mmap.mmap(f, 4096); m.write(block[:])
    if name == 'msync': m.flush()
f = file('range'); os.write(f, block)
assert ctypes.CDLL(None).sync_file_range(f, ctypes.c_int64(0), ctypes.c_int64(0), 7) == 0
os.write(file('first'), block); os.link('first', 'link'); os.unlink('first'); os.fdatasync(file('link'))
""#,
    );
    shell.kill();
    let names = ["dsync", "direct-dsync", "msync", "link", "direct", "mmap", "range"];
    let kept = names.map(|name| shell.durable(name).expect(name).matches('x').count());
    assert_eq!(kept, [4096, 4096, 4096, 4096, 0, 0, 0]);
}

#[test]
fn a_requested_sync_makes_everything_durable() {
    let Some(mut shell) = Program::shell() else { return };
    shell.succeeds("for i in $(seq 1500); do echo $i > f$i; done");
    shell.control().request_sync().expect("written");
    eventually("it is done", || !shell.control().is_sync_pending());
    shell.kill();
    assert_eq!(shell.durable("f1500").as_deref(), Some("1500\n"));
}

#[test]
fn enforces_file_ownership_for_another_user() {
    let Some(shell) = Program::shell() else { return };
    if !crate::support::has_root_for("changing the user") {
        return;
    }
    let other = |script: &str| format!("setpriv --reuid 4242 --regid 4243 --clear-groups sh -c '{script}'");
    shell.succeeds("mkdir -m 700 own && chown 4242 own && echo x > secret && chmod 600 secret");
    shell.succeeds(&other(
        "cd -P own; umask 0; echo x > f && mkdir d && ln -s f l && mkfifo p",
    ));
    shell.fails(&other("cat secret"), "Permission denied");
    shell.fails(&other("touch new"), "Permission denied");
    for (name, mode) in [("f", 0o666), ("d", 0o777), ("l", 0o777), ("p", 0o666)] {
        let made = fs::symlink_metadata(shell.backing_path("own").join(name)).expect(name);
        assert_eq!(
            (made.uid(), made.gid(), made.mode() & 0o777),
            (4242, 4243, mode),
            "{name}"
        );
    }
}

#[test]
fn trap_blocks_nth_matching_operation_until_removed() {
    let Some(shell) = Program::shell() else { return };
    let command = "for f in 1.log other 2.log 3.log; do echo x > $f; sync $f; done";
    let (_, result) = shell.trap(("before sync", "*.log", 2), command);
    let held = shell.control().held().expect("held");
    assert_eq!([held.point, held.operation], ["before sync *.log", "before sync 2.log"]);
    let durable = ["other", "2.log", "3.log"].map(|name| shell.durable(name));
    assert_eq!(durable, [Some("x\n".to_owned()), Some(String::new()), None]);
    assert_eq!(shell.control().points().get("after sync other"), Some(&1));
    shell.control().set_traps(&[]).expect("written");
    eventually("the program continues", || result.exists());
    assert_eq!(shell.durable("3.log").as_deref(), Some("x\n"));
}

#[test]
fn a_power_failure_after_a_write_tears_it() {
    let Some(mut shell) = Program::shell() else { return };
    let (trap, _) = shell.trap(
        ("after write", "a", 2),
        "echo x > a; dd if=/dev/zero bs=3000 count=1 >> a",
    );
    let damage = shell.crash(trap).damage;
    assert_eq!(
        damage.as_deref(),
        Some("the write to a (offset 2, 3000 bytes) was torn after 1022 of 3000 bytes")
    );
    assert_eq!(shell.durable("a"), Some(format!("x\n{}", "\0".repeat(1022))));
}

#[test]
fn power_failure_keeps_truncation_and_reports_lost_writes() {
    let Some(mut shell) = Program::shell() else { return };
    shell.succeeds("echo old > a && sync a && echo new > a");
    shell.control().request_power_failure().expect("written");
    eventually("the power is cut", || shell.control().power_failure().is_some());
    shell.kill();
    let loss = shell.control().power_failure();
    assert_eq!(loss.as_deref(), Some("the write to a (offset 0, 4 bytes) was lost"));
    assert_eq!(shell.durable("a").as_deref(), Some(""));
}

#[test]
fn power_failure_reverts_unsynced_directory_changes() {
    for (sync, expected) in [
        ("", [Some("old\n"), Some("new\n"), Some("gone\n"), None]),
        ("sync .;", [Some("new\n"), None, None, Some("")]),
    ] {
        let Some(mut shell) = Program::shell() else { return };
        let command = format!(
            "for f in old new gone; do echo $f > $f; sync $f; done; \
             python3 -c \"import os; os.rename('new', 'old'); os.unlink('gone'); open('made', 'w')\"; {sync} touch last"
        );
        let (trap, _) = shell.trap(("before create", "last", 1), &command);
        shell.crash(trap);
        let durable = ["old", "new", "gone", "made"].map(|name| shell.durable(name));
        assert_eq!(durable.each_ref().map(Option::as_deref), expected);
    }
}

/// Root repeats the tests of this file as an ordinary user. A private mount namespace gives that user a FUSE device of
/// its own, and a way to the binaries.
#[test]
fn volatile_disk_works_for_an_ordinary_user() {
    if !crate::support::has_root_for("changing the user") {
        return;
    }
    if let Err(reason) = try_own_disks(&tribunal()) {
        return crate::support::skip(reason);
    }
    let directory = tempfile::tempdir().expect("a directory");
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).expect("changed");
    let script = r#"
        set -e
        mount -t tmpfs -o mode=755 tmpfs "$0"; cd "$0"
        mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse
        touch tests tribunal; mount --bind "$1" tests; mount --bind "$2" tribunal
        mkdir -m 1777 tmp
        export TRIBUNAL_BIN="$0/tribunal" TMPDIR="$0/tmp" PATH=/usr/local/bin:/usr/bin:/bin
        exec setpriv --reuid 65534 --regid 65534 --clear-groups ./tests process_world::disks:: \
            --skip another_user --skip ordinary_user
    "#;
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .args([directory.path(), &std::env::current_exe().expect("a path"), &tribunal()])
        .output()
        .expect("unshare");
    assert!(
        output.status.success() && output_text(&output).contains("a_full_disk"),
        "{}",
        output_text(&output)
    );
}

/// A program cannot distinguish the disk from others: the same script runs there and in a plain folder.
#[test]
fn volatile_disk_behaves_like_regular_file_system() {
    let script = "
        set -e
        mkdir -m 750 -p d/e; printf 'hello world' > d/f; printf HE | dd of=d/f conv=notrunc status=none
        cat d/f; truncate -s 4 d/f; cat d/f; truncate -s 9000 d/f; wc -c < d/f; od -An -c d/f | head -2
        dd if=/dev/zero of=big bs=1000 count=300 status=none; printf end >> big; tail -c 5 big | od -An -c
        exec 3<>open; printf there >&3; rm open; printf ' still' >&3; cat /proc/self/fd/3; exec 3>&-
        mv d g; mv big g/big; ls -R; cat g/f | wc -c; rmdir g/e; [ ! -e d ]; [ ! -e big ]
        ln g/f link; printf more >> link; stat -c '%h %s' g/f; [ link -ef g/f ]; rm link; stat -c %h g/f
        ln -s g/f soft; ln -s nowhere broken; readlink soft; wc -c < soft; touch -h -d @9 broken; stat -c '%Y %F' broken
        mkfifo pipe; echo through > pipe & cat pipe; wait
        echo x > t; touch -d @1000 t; sync t; stat -c %Y t; echo y >> t; [ $(stat -c %Y t) -gt 1000 ]
        yes | head -c 20000 > h; fallocate -p -o 100 -l 9000 h; fallocate -n -l 50000 h; cksum h; cp h i; cksum i
        python3 -c \"
import fcntl, os, socket
server = socket.socket(socket.AF_UNIX); server.bind('socket'); server.listen()
client = socket.socket(socket.AF_UNIX); client.connect('socket'); client.send(b'hi'); print(server.accept()[0].recv(2), flush=True)
locked = open('t', 'w'); fcntl.lockf(locked, fcntl.LOCK_EX)
if os.fork() == 0:
    try: fcntl.lockf(open('t', 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError: print('locked')
else: os.wait(); os.unlink('t'); os.fchmod(locked.fileno(), 0o400); print(os.fstat(locked.fileno()).st_mode)
\"
        chmod 600 g/f; stat -c '%a %s %F' g g/f
        flock g/f true; fallocate -l 5000 a; wc -c < a; rm -r g a; ls; cat nothing 2>/dev/null || echo none
    ";
    let Some(mut program) = Program::start(script, &Faults::default()) else {
        return;
    };
    let plain = tempfile::tempdir().expect("a folder");
    let expected = Command::new("sh")
        .args(["-c", script])
        .current_dir(plain.path())
        .output()
        .expect("a shell");
    let code = program.ends();
    assert_eq!(program.log(), output_text(&expected), "exit status {code:?}");
    assert_eq!(code, expected.status.code());
}

fn output_text(output: &std::process::Output) -> String {
    [&output.stdout, &output.stderr]
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        .concat()
}

#[test]
fn disk_setup_failure_is_logged() {
    let folder = tempfile::tempdir().expect("a folder");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let launch = Launch {
        program: "true".into(),
        arguments: Vec::new(),
        log: folder.path().join("log"),
    };
    let missing = folder.path().join("missing");
    let surroundings = SpawnOptions {
        disk: Some((missing.clone(), folder.path().to_owned())),
        ..SpawnOptions::default()
    };
    let mut child = spawner.start_in(launch, surroundings).expect("a child");
    eventually("it ends", || child.poll().is_some());
    let log = fs::read_to_string(folder.path().join("log")).expect("a log");
    assert_eq!(child.poll().and_then(|ending| ending.code()), Some(125), "{log}");
    let is_named = |path: &Path| log.contains(path.to_str().expect("text"));
    assert!(is_named(&missing) || log.contains("namespace"), "{log}");
}
