use tribunal_history::{Incarnation, NodeId};

use super::*;

fn cause(status: Termination, output: &str) -> Cause {
    Cause::of_exit(&NodeExit::new(
        NodeId(1),
        Incarnation(0),
        status,
        CrashCause::from_output(output, status),
    ))
}

fn rust(thread: &str, place: &str, message: &str) -> String {
    format!("up\nthread '{thread}' panicked at {place}:\n{message}\nnote: run with `RUST_BACKTRACE=1`\n")
}

fn with_backtrace(place: &str, function: &str) -> String {
    format!(
        "thread 'main' panicked at {place}:\nno such entry\nstack backtrace:\n   0: core::option::expect_failed\n   \
         1: kv::Raft::{function}\n   2: kv::main\n"
    )
}

/// Returns the output of a server that survives an exception, and later logs an error.
fn after_exception(lines_between: usize, error: &str) -> String {
    let exception = python("\"wal.py\", line 4, in load", "KeyError: 'k1'");
    format!("{exception}{}{error}\n", "INFO applied entry 7\n".repeat(lines_between))
}

fn go(message: &str, goroutine: u32, function: &str) -> String {
    format!(
        "panic: {message}\n\ngoroutine {goroutine} [running]:\npanic({{0x7, 0xc0}})\n\t/go/src/runtime/panic.go:7\n\
         example.com/kv/{function}(0xc000{goroutine})\n\t/src/kv/a.go:{goroutine} +0x24\nmain.main()\n\tmain.go:7\n"
    )
}

fn java(thread: &str, exception: &str, method: &str) -> String {
    format!(
        "Exception in thread \"{thread}\" {exception}\n\tat java.base/java.util.Objects.check(Objects.java:1)\n\
         \tat org.kv.{method}(A.java:{})\n\tat org.kv.Main.main(Main.java:3)\n",
        thread.len()
    )
}

fn python(place: &str, exception: &str) -> String {
    format!(
        "Traceback (most recent call last):\n  File \"main.py\", line 9, in <module>\n    run()\n  File {place}\n    f()\n{exception}\n"
    )
}

#[test]
fn crashes_of_one_bug_have_one_cause() {
    let unwrap = "called `Option::unwrap()` on a `None` value";
    for (one, other) in [
        (
            rust("main", "src/wal/mod.rs:10:5", "short read at 4096"),
            rust(
                "tokio-runtime-worker",
                "/build/kv/src/wal/mod.rs:12:9",
                "short read at 77",
            ),
        ),
        (
            rust("main", "src/a.rs:1:1", unwrap),
            format!("thread 'main' panicked at '{unwrap}', src/a.rs:1:1\n"),
        ),
        (
            rust("apply", "src/a.rs:1:1", "bad index"),
            rust("apply", "src/a.rs:1:1", "bad index") + &rust("main", "src/b.rs:2:2", "PoisonError { .. }"),
        ),
        (
            go("index out of range [5] with length 3", 7, "raft.(*Log).at.func1"),
            go("index out of range [90] with length 0", 81, "raft.(*Log).at.func2"),
        ),
        (
            java("main", "java.io.IOException: bad CRC in /data/n1/log.7", "Log.read"),
            java(
                "sync-worker",
                "java.io.IOException: bad CRC in /data/n3/log.a",
                "Log.read",
            ) + "INFO shutting down\n",
        ),
        (
            python("\"/a/wal.py\", line 4, in load", "KeyError: 'k17'"),
            python("\"/b/wal.py\", line 40, in load", "KeyError: 'k3'"),
        ),
        (
            "kv: raft.c:12: raft_apply: Assertion `idx > last' failed.".to_owned(),
            "applied 7\nkv: raft.c:14: raft_apply: Assertion `idx > last' failed.".to_owned(),
        ),
        (
            "12:M 01 Jan 2027 # Unrecoverable error: short file\nkeys: 0\nexpired: 0".to_owned(),
            "980:M 02 Feb 2027 # Unrecoverable error: short file\nkeys: 5".to_owned(),
        ),
        (
            rust("main", "wal/src/lib.rs:41:18", unwrap),
            rust("main", "wal/src/lib.rs:57:18", unwrap),
        ),
        (
            with_backtrace("src/raft.rs:41:18", "vote"),
            with_backtrace("src/raft.rs:57:22", "vote::{{closure}}"),
        ),
        (after_exception(40, "FATAL bad index"), "FATAL bad index".to_owned()),
        (after_exception(0, ""), after_exception(2, "Exiting with code 1")),
        ("voted for n2 in term 1".to_owned(), String::new()),
    ] {
        let [first, second] = [&one, &other].map(|output| cause(Termination::Code(1), output));
        assert_eq!(first, second, "{one}\n{other}");
    }
}

#[test]
fn crashes_of_different_bugs_have_different_causes() {
    let unwrap = "called `Option::unwrap()` on a `None` value";
    let nil = "runtime error: invalid memory address or nil pointer dereference";
    let long = "ERROR org.kv.server.quorum.Peer could not load the database from its disk because the";
    let in_json = |function| {
        let frames = format!(
            "\"wal.py\", line 4, in {function}\n  File \"/usr/lib/python3.11/json/decoder.py\", line 3, in decode"
        );
        python(&frames, "JSONDecodeError: Expecting value")
    };
    let sanitizer = |function| format!("SUMMARY: AddressSanitizer: heap-use-after-free log.c:7 in {function}\n");
    for (one, other) in [
        (
            rust("main", "src/wal/mod.rs:10:5", "short read"),
            rust("main", "src/wal/mod.rs:10:5", "bad checksum"),
        ),
        (
            rust("main", "src/wal/mod.rs:10:5", unwrap),
            rust("main", "src/raft/mod.rs:10:5", unwrap),
        ),
        (
            rust("main", "wal/src/lib.rs:10:5", unwrap),
            rust("main", "raft/src/lib.rs:10:5", unwrap),
        ),
        (
            rust("main", "src/raft.rs:41:18", unwrap),
            rust("main", "src/raft.rs:907:33", unwrap),
        ),
        (
            with_backtrace("src/raft.rs:41:18", "vote"),
            with_backtrace("src/raft.rs:907:18", "commit"),
        ),
        (
            after_exception(40, "FATAL bad index"),
            after_exception(40, "FATAL short read"),
        ),
        (
            after_exception(0, "FATAL bad index"),
            after_exception(0, "FATAL short read"),
        ),
        (
            rust("raft", "src/a.rs:1:1", "bad index") + "FATAL the core has stopped",
            rust("raft", "src/a.rs:1:1", "short read") + "FATAL the core has stopped",
        ),
        (go(nil, 7, "raft.(*Log).at"), go(nil, 7, "raft.(*Node).vote")),
        (go("log is empty", 7, "raft.f"), go("term went back", 7, "raft.f")),
        (
            java("main", "java.lang.NullPointerException", "Log.read"),
            java("main", "java.lang.NullPointerException", "Election.vote"),
        ),
        (
            java("main", "java.io.IOException: bad CRC", "Log.read"),
            java("main", "java.io.EOFException", "Log.read"),
        ),
        (
            python("\"wal.py\", line 4, in load", "AssertionError"),
            python("\"wal.py\", line 4, in append", "AssertionError"),
        ),
        (
            python("\"wal.py\", line 4, in load", "KeyError: 'term'"),
            python("\"wal.py\", line 4, in load", "KeyError: 'index'"),
        ),
        (
            "kv: raft.c:12: raft_apply: Assertion `idx > last' failed.".to_owned(),
            "kv: raft.c:12: raft_vote: Assertion `idx > last' failed.".to_owned(),
        ),
        (in_json("load"), in_json("apply")),
        (sanitizer("log_free"), sanitizer("log_append")),
        (format!("{long} epoch is old"), format!("{long} snapshot is missing")),
        (
            "disk error while opening the log\nexiting due to errors".to_owned(),
            "error: snapshot is short\nexiting due to errors".to_owned(),
        ),
    ] {
        let [first, second] = [&one, &other].map(|output| cause(Termination::Code(1), output));
        assert_ne!(first, second, "{one}\n{other}");
    }
}

#[test]
fn crash_without_an_error_is_known_by_its_status() {
    let name = |status| cause(status, "served").parts().join("/");
    assert_eq!(name(Termination::Signal(11)), "no-error/signal-11");
    assert_eq!(name(Termination::Code(3)), "no-error/exit-3");
}

#[test]
fn signal_is_not_explained_by_an_error_that_the_process_has_survived() {
    let caught = python("\"wal.py\", line 4, in load", "KeyError: 'k1'");
    let warning = "WARN could not open the configuration: No such file or directory\n";
    let double_free = format!("{warning}free(): double free detected in tcache 2\n");
    for (status, output, name) in [
        (Termination::Signal(11), &*caught, "no-error/signal-11"),
        (Termination::Code(139), &caught, "no-error/exit-139"),
        (Termination::Signal(11), warning, "no-error/signal-11"),
        (Termination::Signal(6), warning, "no-error/signal-6"),
        (
            Termination::Signal(6),
            &double_free,
            "free-double-free-detected-in-tcache",
        ),
        (Termination::Signal(6), "error: short file\n", "error-short-file"),
        (
            Termination::Signal(11),
            "# crashed by signal: 11\n",
            "crashed-by-signal",
        ),
    ] {
        assert_eq!(cause(status, output).parts().join("/"), name, "{output}");
    }
}

#[test]
fn bare_assertions_of_one_function_differ_by_their_text_and_not_by_their_line() {
    let cause = |line: u32, statement: &str| {
        let frame = format!("  File \"wal.py\", line {line}, in load\n    {statement}");
        let output = format!("Traceback (most recent call last):\n{frame}\nAssertionError\n");
        Cause::of_output(&CrashCause::from_output(&output, Termination::Code(1)))
    };
    assert_eq!(cause(4, "assert log"), cause(9, "assert log"));
    assert_ne!(cause(4, "assert log"), cause(4, "assert term > 0"));
}
