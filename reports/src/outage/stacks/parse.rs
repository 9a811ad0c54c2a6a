//! Reads dumps of stacks in the formats of Go, the JVM, Python's `faulthandler`, py-spy, gdb and eu-stack, and in the node
//! agent's. It ignores every line that it does not know.

/// The top-level packages of Go's standard library that servers use, and libraries that are no more likely to be at fault.
const GO_RUNTIME: &str = "runtime internal sync net syscall os io bufio time context reflect encoding crypto log fmt sort \
                          slices maps strings bytes strconv math database compress container hash iter errors regexp \
                          cmp unique unicode path text mime vendor";
const GO_LIBRARIES: [&str; 2] = ["google.golang.org/", "golang.org/x/"];

/// The same for the JVM.
const JAVA_RUNTIME: [&str; 7] = ["java.", "javax.", "jdk.", "sun.", "com.sun.", "io.netty.", "io.grpc."];

/// The same for native code.
const NATIVE_RUNTIME: &str =
    "_ ?? std:: core:: alloc:: tokio:: mio:: parking_lot pthread_ futex syscall clone start_thread";

/// A thread, a goroutine or a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Thread {
    /// The noun for it.
    pub kind: &'static str,
    /// It stays the same between two dumps of a node.
    pub id: String,
    pub name: String,
    pub is_running: bool,
    /// Innermost first.
    pub frames: Vec<Frame>,
    /// The identity of the lock that it waits for, if the runtime says so.
    pub awaited_lock: Option<String>,
    pub held_locks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frame {
    pub function: String,
    /// The file and the line, if they are known.
    pub place: String,
    pub origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Store,
    Runtime,
    /// The kernel's function in which a thread waits, if nothing else is known of it.
    Kernel,
}

impl Frame {
    fn new(function: &str, place: &str, is_runtime: bool) -> Self {
        Self {
            function: function.to_owned(),
            place: place.to_owned(),
            origin: if is_runtime { Origin::Runtime } else { Origin::Store },
        }
    }
}

/// Returns the threads that have at least one frame.
pub(super) fn parse(dump: &str) -> Vec<Thread> {
    let mut threads = Vec::<Thread>::new();
    let mut process = "";
    let mut is_in_thread = false;
    let mut previous = "";
    for line in dump.lines() {
        if let Some(mut thread) = parse_header(line) {
            thread.id = format!("{process} {} {}", thread.kind, thread.id);
            threads.push(thread);
            is_in_thread = true;
        } else if line.starts_with("Process ") {
            process = line;
            is_in_thread = false;
        } else if line.starts_with('"') {
            // The JVM repeats the threads of a deadlock in this form.
            is_in_thread = false;
        } else if let Some(thread) = threads.last_mut().filter(|_| is_in_thread) {
            thread.add_line(line, previous);
        }
        previous = line;
    }
    threads.retain(|thread| !thread.frames.is_empty());
    threads
}

fn parse_header(line: &str) -> Option<Thread> {
    let name = between(line, "\"", "\"").unwrap_or_default();
    let state = between(line, "[", "]").unwrap_or_default();
    let mut words = line.split(' ');
    let (kind, id, is_running) = match (words.next()?, words.next()?) {
        ("goroutine", id) => ("goroutine", id, state.starts_with("runn")),
        ("Thread" | "TID", id) => ("thread", id, state == "running" || line.contains(" (active")),
        ("Current", "thread") => ("thread", words.next()?, false),
        ("Task", id) => ("task", id, false),
        (id, next) if id.starts_with('#') && next.starts_with('"') => ("thread", &id[1..], line.contains(" RUNNABLE")),
        _ if line.starts_with('"') => ("thread", between(line, "\" #", " ")?, false),
        _ => return None,
    };
    id.starts_with(|first: char| first.is_ascii_digit()).then(|| Thread {
        kind,
        id: id.to_owned(),
        name: if kind == "goroutine" { "" } else { name }.to_owned(),
        is_running,
        ..Thread::default()
    })
}

impl Thread {
    fn add_line(&mut self, line: &str, previous: &str) {
        let text = line.trim();
        if self.kind == "goroutine" {
            self.frames.extend(go_frame(previous, line));
        } else if let Some(state) = text.strip_prefix("java.lang.Thread.State: ") {
            self.is_running = state == "RUNNABLE";
        } else if let Some(remark) = text.strip_prefix("- ") {
            self.add_lock(remark);
        } else if let Some(frame) = parse_frame(text) {
            // The JVM calls a thread runnable while it waits in a system call.
            self.is_running &= !self.frames.is_empty() || frame.place != "Native Method";
            self.frames.push(frame);
        }
    }

    fn add_lock(&mut self, remark: &str) {
        let Some(lock) = between(remark, "<", ">").map(str::to_owned) else {
            return;
        };
        // `Object.wait` gives up its monitor, although a frame further out has "locked" it.
        if remark.starts_with("waiting") || remark.starts_with("parking") {
            self.awaited_lock = Some(lock);
        } else if self.awaited_lock.as_ref() != Some(&lock) {
            self.held_locks.push(lock);
        }
    }
}

/// A frame has a line with the call, and one with its place.
fn go_frame(call: &str, place: &str) -> Option<Frame> {
    let place = place.strip_prefix('\t')?;
    let (function, _) = call.strip_suffix(')')?.rsplit_once('(')?;
    let package = function.split(['/', '.']).next()?;

    // A domain such as `go.etcd.io` or `io.example.com` has a dot before its first slash.
    let is_standard = GO_RUNTIME.split_whitespace().any(|name| name == package)
        && function
            .split_once('/')
            .is_none_or(|(first, _)| first == package || first.contains('['));
    let is_runtime = is_standard
        || GO_LIBRARIES.iter().any(|library| function.starts_with(library))
        || function.contains(".gowrap")
        || place.starts_with("<autogenerated>");
    Some(Frame::new(function, place.split(" +0x").next()?, is_runtime))
}

fn parse_frame(text: &str) -> Option<Frame> {
    if let Some(function) = text.strip_prefix("kernel: ") {
        return Some(Frame {
            origin: Origin::Kernel,
            ..Frame::new(function, "", false)
        });
    }
    if let Some(rest) = text.strip_prefix("File \"") {
        let (file, rest) = rest.split_once("\", line ")?;
        let (line, function) = rest.split_once(" in ")?;
        return Some(python_frame(
            function,
            &format!("{file}:{}", line.trim_end_matches(',')),
        ));
    }
    if text.starts_with('#') {
        return native_frame(text);
    }

    let (function, place) = text.strip_suffix(')')?.rsplit_once('(')?;
    match function.strip_suffix(' ') {
        Some(function) => place.contains(".py:").then(|| python_frame(function, place)),
        None => java_frame(function.strip_prefix("at ").unwrap_or(function), place),
    }
}

fn python_frame(function: &str, place: &str) -> Frame {
    // py-spy shortens the paths of the standard library.
    let modules = [
        "<frozen ",
        "threading.py",
        "socketserver.py",
        "selectors.py",
        "asyncio/",
    ];
    let is_standard = place.contains("/lib/python3") && !place.contains("-packages/");
    // The interpreter's own frames have no line.
    let is_runtime = is_standard || place.ends_with(":-1") || modules.iter().any(|module| place.starts_with(module));
    Frame::new(function, place, is_runtime)
}

/// The module can precede the function or the file.
fn java_frame(function: &str, place: &str) -> Option<Frame> {
    let is_generated = function.contains("$$Lambda");
    let function = function.rsplit('/').next()?;
    let is_runtime = is_generated || JAVA_RUNTIME.iter().any(|package| function.starts_with(package));
    let frame = Frame::new(function, place.rsplit('/').next()?, is_runtime);
    (function.contains('.') && !function.contains(' ')).then_some(frame)
}

/// Reads `#1  0x5 in f (a=1) at x.c:3` and `#1  0x5 f`.
fn native_frame(text: &str) -> Option<Frame> {
    let mut call = text.split_once(' ')?.1.trim_start();
    if call.starts_with("0x") {
        call = call.split_once(' ')?.1.trim_start_matches("in ");
    }
    let function = call.split(" (").next()?;
    let place = call.rsplit_once(" at ").map_or("", |(_, place)| place);

    let name = function.trim_start_matches('<');
    let is_runtime = NATIVE_RUNTIME.split(' ').any(|start| name.starts_with(start))
        || call.contains("/libc.so")
        || place.contains("sysdeps/");
    Some(Frame::new(function, place, is_runtime))
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    pub(in crate::outage) const GO: &str = "goroutine 7 gp=0xc000 m=nil [sync.Mutex.Lock, 2 minutes]:
internal/sync.runtime_SemacquireMutex(0x0?, 0x0?, 0x0?)
\t/go/src/runtime/sema.go:95 +0x25
sync.(*Mutex).Lock(...)
\t/go/src/sync/mutex.go:46
io.example.com/kv.(*Node).apply(0xc0, {0x1, 0x2})
\t/src/node.go:12 +0x1d
created by main.main in goroutine 1
\t/src/main.go:3 +0x1

goroutine 9 [runnable]:
main.spin()
\t/src/main.go:9 +0x1
";

    pub(in crate::outage) const JAVA: &str = r##""apply" #21 [70] prio=5 os_prio=0 cpu=0.5ms tid=0x7f nid=70 waiting for monitor entry  [0x7f]
   java.lang.Thread.State: BLOCKED (on object monitor)
	at kv.Node.apply(Node.java:12)
	- waiting to lock <0x0a> (a java.lang.Object)
	at kv.Node$$Lambda/0x07.run(Unknown Source)
	at java.lang.Thread.run(java.base@25/Thread.java:1474)

   Locked ownable synchronizers:
	- <0x0b> (a java.util.concurrent.locks.ReentrantLock$NonfairSync)

"peer" #22 [71] prio=5 os_prio=0 cpu=0.5ms tid=0x7f nid=71 runnable  [0x7f]
   java.lang.Thread.State: RUNNABLE
	at sun.nio.ch.Net.poll(java.base@25/Native Method)
	at kv.Node.send(Node.java:30)
	- locked <0x0a> (a java.lang.Object)

"VM Thread" os_prio=0 cpu=2.1ms tid=0x7f nid=60 runnable

Found one Java-level deadlock:
"apply":
	at kv.Node.apply(Node.java:12)

#31 "" virtual RUNNABLE 2027-01-08T22:00:00Z
    at kv.Node.spin(Node.java:40)
    at java.base/java.lang.VirtualThread.run(VirtualThread.java:456)
"##;

    const OTHERS: &str = r#"Current thread 0x00007f [worker] (most recent call first):
  File "/usr/lib/python3.15/threading.py", line 369 in wait
  File "/src/node.py", line 7 in Node.apply
Task 140 [waiting]: "Task-2"
  File "/usr/lib/python3/dist-packages/kv.py", line 3 in get
Thread 12 (active+gil): "MainThread"
    spin (node.py:9)
    run (threading.py:1010)
Thread 2 (Thread 0x7f (LWP 13) "raft"):
#0  0x00007f in epoll_wait (epfd=3) at ../sysdeps/unix/epoll_wait.c:30
#1  kv::Node::tick (self=0x1) at src/node.rs:5
TID 14:
#0  0x00007f __futex_wait
#1  0x00007e apply
Process 5: kv
Thread 15 [sleeping]: "tokio"
  kernel: __futex_wait
"#;

    /// Returns a line for each thread, in which `~` marks the frames that are not the store's.
    fn outline(dump: &str) -> Vec<String> {
        let describe = |thread: Thread| {
            let frames = thread.frames.iter().map(|frame| match frame.origin {
                Origin::Store => format!(" {}@{}", frame.function, frame.place),
                Origin::Runtime | Origin::Kernel => format!(" ~{}", frame.function),
            });
            let state = if thread.is_running { "runs" } else { "waits" };
            format!(
                "{} '{}' {state}:{}",
                thread.kind,
                thread.name,
                String::from_iter(frames)
            )
        };
        parse(dump).into_iter().map(describe).collect()
    }

    #[test]
    fn parses_goroutines_without_arguments_and_creators() {
        assert_eq!(
            outline(GO),
            [
                "goroutine '' waits: ~internal/sync.runtime_SemacquireMutex ~sync.(*Mutex).Lock \
                 io.example.com/kv.(*Node).apply@/src/node.go:12",
                "goroutine '' runs: main.spin@/src/main.go:9",
            ]
        );
    }

    #[test]
    fn parses_java_threads_with_their_locks() {
        assert_eq!(
            outline(JAVA),
            [
                "thread 'apply' waits: kv.Node.apply@Node.java:12 ~0x07.run ~java.lang.Thread.run",
                "thread 'peer' waits: ~sun.nio.ch.Net.poll kv.Node.send@Node.java:30",
                "thread '' runs: kv.Node.spin@Node.java:40 ~java.lang.VirtualThread.run",
            ]
        );
        let threads = parse(JAVA);
        assert_eq!(threads[0].awaited_lock.as_deref(), Some("0x0a"));
        assert_eq!(threads[0].held_locks, ["0x0b"]);
        assert_eq!(threads[1].held_locks, ["0x0a"]);
    }

    #[test]
    fn parses_python_native_and_kernel_stacks() {
        assert_eq!(
            outline(OTHERS),
            [
                "thread '' waits: ~wait Node.apply@/src/node.py:7",
                "task 'Task-2' waits: get@/usr/lib/python3/dist-packages/kv.py:3",
                "thread 'MainThread' runs: spin@node.py:9 ~run",
                "thread 'raft' waits: ~epoll_wait kv::Node::tick@src/node.rs:5",
                "thread '' waits: ~__futex_wait apply@",
                "thread 'tokio' waits: ~__futex_wait",
            ]
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn damage_to_a_dump_leaves_the_next_process_intact(start: usize, length in 0..200_usize, inserted: String) {
            let mut damaged = [GO, JAVA, OTHERS].concat();
            let start = start % damaged.len();
            damaged.replace_range(start..(start + length).min(damaged.len()), &inserted);

            let intact = format!("\nProcess 9: kv\n{GO}{JAVA}");
            prop_assert!(parse(&(damaged + &intact)).ends_with(&parse(&intact)));
        }
    }
}
