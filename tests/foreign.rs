//! `tribunal check` on histories from other tools: it writes the
//! same report as for a run, and reports errors by line and column.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tribunal_history::{AnomalyClass, Record as _, Report};

fn check(folder: &Path, arguments: &[&str], content: &str) -> (i32, Output) {
    let file = folder.join("history");
    std::fs::write(&file, content).expect("writes");
    let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .arg("check")
        .args(arguments)
        .arg("--runs-dir")
        .arg(folder.join("runs"))
        .arg(&file)
        .output()
        .expect("the binary runs");
    (output.status.code().expect("it ended by itself"), output)
}

fn reports(folder: &Path) -> Vec<PathBuf> {
    let Ok(runs) = std::fs::read_dir(folder.join("runs/check")) else {
        return Vec::new();
    };
    let mut found: Vec<PathBuf> = runs.map(|run| run.expect("a run").path()).collect();
    found.retain(|run| !run.is_symlink());
    found
}

const STALE: &str = "[{:process 0, :type :invoke, :f :write, :value 1}
 {:process 0, :type :ok, :f :write, :value 1}
 ; one value replaces the other
 {:process 0, :type :invoke, :f :write, :value 2}
 {:process 0, :type :ok, :f :write, :value 2}
 {:process 1, :type :invoke, :f :read, :value nil}
 {:process 1, :type :ok, :f :read, :value 1}]";

#[test]
fn imported_history_gets_full_report() {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, output) = check(folder.path(), &[], STALE);
    assert_eq!(code, 1, "{}", String::from_utf8_lossy(&output.stderr));
    let [run] = reports(folder.path()).try_into().expect("one report");
    let report = Report::load(&run.join("report.json")).expect("a report");
    assert_eq!(report.run.workload, "cas-register");
    assert_eq!(report.findings[0].class, AnomalyClass::StaleRead);
    for file in ["report.html", "findings/1/minimal.jsonl"] {
        assert!(run.join(file).is_file(), "no {file}");
    }
    // The counterexample is itself a violation.
    let minimal = std::fs::read_to_string(run.join("findings/1/minimal.jsonl")).expect("a history");
    assert_eq!(check(folder.path(), &["--spec", "cas-register"], &minimal).0, 1);
}

/// Lists in the format of Elle's tests: the second transaction reads a state from before the end of the first.
const STALE_LIST: &str = "{:index 0, :type :invoke, :f :txn, :process 0, :time 1, :value [[:append 5 1]]}
{:index 1, :type :ok, :f :txn, :process 0, :time 2, :value [[:append 5 1]]}
{:index 2, :type :invoke, :f :txn, :process 1, :time 3, :value [[:r 5 nil] [:append 6 1]]}
{:index 3, :type :ok, :f :txn, :process 1, :time 4, :value [[:r 5 nil] [:append 6 1]]}
{:index 4, :type :invoke, :f :txn, :process 2, :time 5, :value [[:r 5 nil] [:r 6 nil]]}
{:index 5, :type :ok, :f :txn, :process 2, :time 6, :value [[:r 5 [1]] [:r 6 [1]]]}";

#[test]
fn detects_transactions_and_checks_requested_model() {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, output) = check(folder.path(), &["--json"], STALE_LIST);
    assert_eq!(code, 1, "{}", String::from_utf8_lossy(&output.stderr));
    let report = Report::from_json(&String::from_utf8_lossy(&output.stdout)).expect("a report");
    assert_eq!(report.run.workload, "list-append");
    assert_eq!(report.properties[0].id, "strict-serializable");
    assert_eq!(report.findings[0].class, AnomalyClass::GSingleRealtime);
    assert!(
        report.verdict.headline.starts_with("not strict serializable"),
        "{}",
        report.verdict.headline
    );
    assert_eq!(
        check(folder.path(), &["--consistency", "serializable"], STALE_LIST).0,
        0
    );
    let registers = STALE_LIST.replace(":append", ":w").replace("[1]", "1");
    let (code, output) = check(folder.path(), &["--consistency", "serializable", "--json"], &registers);
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&output.stderr));
    let report = Report::from_json(&String::from_utf8_lossy(&output.stdout)).expect("a report");
    assert_eq!(report.run.workload, "rw-register");
    let (code, output) = check(folder.path(), &["--consistency", "linearizable"], STALE_LIST);
    assert_eq!(code, 64);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("snapshot-isolation"), "{said}");
}

#[test]
fn ambiguous_history_requires_spec_flag() {
    let folder = tempfile::tempdir().expect("a folder");
    let queue = "{:process 0, :type :invoke, :f :enqueue, :value 1}\n{:process 0, :type :ok, :f :enqueue, :value 1}
{:process 0, :type :invoke, :f :dequeue, :value nil}\n{:process 0, :type :ok, :f :dequeue, :value 1}";
    let (code, output) = check(folder.path(), &[], queue);
    assert_eq!(code, 64);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        said.contains("may be fifo-queue, total-queue or unordered-queue; choose one with --spec"),
        "{said}"
    );
    assert_eq!(check(folder.path(), &["--spec", "fifo-queue"], queue).0, 0);
}

#[test]
fn malformed_history_error_has_line_and_column() {
    let folder = tempfile::tempdir().expect("a folder");
    let broken = STALE.replace("2}\n {:process 1", "2)\n {:process 1");
    let (code, output) = check(folder.path(), &[], &broken);
    assert_eq!(code, 64);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("history:5:45: expected '}'"), "{said}");
    assert!(reports(folder.path()).is_empty());
}

#[test]
fn rejected_operation_has_line_and_column() {
    let folder = tempfile::tempdir().expect("a folder");
    let wrong = STALE.replace(":f :read", ":f :peek");
    let (code, output) = check(folder.path(), &["--spec", "cas-register"], &wrong);
    assert_eq!(code, 64);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("history:6:2: cannot be checked"), "{said}");
    assert!(said.contains("expected read, write or cas, found peek"), "{said}");
}

/// Knossos' tests start the registers at 0, but their histories do not say so.
#[test]
fn infers_multi_register_specification() {
    let folder = tempfile::tempdir().expect("a folder");
    let history = |seen: i64| {
        format!(
            "[{{:process 0, :type :invoke, :f :txn, :value [[:write :y 2] [:read :x nil]]}}
              {{:process 0, :type :ok, :f :txn, :value [[:write :y 2] [:read :x 0]]}}
              {{:process 1, :type :invoke, :f :txn, :value [[:read :x nil] [:read :y nil]]}}
              {{:process 1, :type :ok, :f :txn, :value [[:read :x 0] [:read :y {seen}]]}}]"
        )
    };
    assert_eq!(check(folder.path(), &[], &history(2)).0, 64);
    assert_eq!(check(folder.path(), &["--initial", "0"], &history(2)).0, 0);
    assert_eq!(check(folder.path(), &[], &history(0)).0, 1);
}

#[test]
fn accepts_initial_state_for_history() {
    let folder = tempfile::tempdir().expect("a folder");
    let reads = "[0 :invoke :read nil] [0 :ok :read 0] [0 :invoke :write 2] [0 :ok :write 2] [0 :invoke :read nil] [0 :ok :read 2]";
    let (code, output) = check(folder.path(), &["--spec", "cas-register"], reads);
    assert_eq!(code, 64);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("--initial=0  # the history passes"), "{said}");
    for (specification, initial, expected) in [("cas-register", "0", 0), ("cas-register", "1", 1), ("mutex", "0", 64)] {
        let arguments = ["--spec", specification, "--initial", initial];
        assert_eq!(check(folder.path(), &arguments, reads).0, expected, "{arguments:?}");
    }
}

#[test]
fn reads_history_from_stdin_or_jepsen_test_directory() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("history.edn");
    std::fs::write(&path, STALE).expect("writes");
    let judged = |given: &Path| {
        Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .arg("check")
            .arg(given)
            .arg("--runs-dir")
            .arg(folder.path().join("runs"))
            .stdin(std::fs::File::open(&path).expect("opens"))
            .output()
            .expect("the binary runs")
    };
    assert_eq!(judged(folder.path()).status.code(), Some(1));
    let output = judged(Path::new("-"));
    assert_eq!(
        output.status.code(),
        Some(1),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Returns a history of fifty thousand writes and a read, which takes longer than a millisecond to read.
fn long_history() -> String {
    let rows = (0..50_000).map(|value| {
        let row = |kind: &str| format!("{{:process 0, :type :{kind}, :f :write, :value {value}}}\n");
        row("invoke") + &row("ok")
    });
    let reads = "{:process 1, :type :invoke, :f :read}\n{:process 1, :type :ok, :f :read, :value 49999}";
    rows.collect::<String>() + reads
}

#[test]
fn streamed_history_counts_successes_during_faults() {
    let folder = tempfile::tempdir().expect("a folder");
    let history = "{:process :nemesis, :type :info, :f :start}\n".repeat(2) + &long_history();
    let (code, output) = check(folder.path(), &["--json"], &history);
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&output.stderr));

    let json = String::from_utf8_lossy(&output.stdout);
    let report = Report::from_json(&json).expect("a report");
    let page = std::fs::read_to_string(folder.path().join("runs/check/latest/report.html"));
    assert!(page.expect("a page").contains("the first 1,999 of"));
    assert_eq!(report.faults[0].ok_meanwhile, 50_001);
}

#[test]
fn long_history_of_one_client_among_several_files_suggests_a_merge() {
    let folder = tempfile::tempdir().expect("a folder");
    let other = folder.path().join("other");
    std::fs::write(&other, STALE).expect("writes");
    let history = long_history().replace(":process 1", ":process 0");

    let (_, output) = check(
        folder.path(),
        &["--no-sensitivity", &other.display().to_string()],
        &history,
    );
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("add --merge"), "{errors}");
}

/// Returns a run that is too long to hold. Each append has its own process and key, and a final read gets `list`.
fn long_append_history(list: &str) -> String {
    let transaction = |process: u32, input: String, output: String| {
        [
            format!(r#""type":"invoke","process":{process},"node":"n1","function":"txn","input":[{input}]"#),
            format!(r#""type":"ok","process":{process},"output":[{output}]"#),
        ]
    };
    let append = |key| format!(r#"["append",{key},1]"#);

    let mut events = Vec::from_iter((0..50_001).flat_map(|key| transaction(key, append(key), append(key))));
    events.push(r#""type":"phase","phase":"final-reads""#.to_owned());
    events.extend(transaction(
        50_001,
        r#"["r",0,null]"#.to_owned(),
        format!(r#"["r",0,{list}]"#),
    ));

    let mut text = r#"{"format":"tribunal-history","version":4}"#.to_owned();
    text.extend(
        (0..)
            .zip(events)
            .map(|(seq, event)| format!("\n{{{event},\"seq\":{seq},\"time_ns\":{seq}}}")),
    );
    text
}

#[test]
fn long_history_is_checked_for_lost_appends() {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, output) = check(
        folder.path(),
        &["--consistency=serializable", "--no-sensitivity"],
        &long_append_history("[]"),
    );

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(code == 1 && text.contains("lost write"), "{output:?}");
}

#[test]
fn long_history_with_one_client_per_operation_tests_no_session() {
    let folder = tempfile::tempdir().expect("a folder");
    let history = long_append_history("[1]").replace("final-reads", "safety");
    let (code, output) = check(
        folder.path(),
        &["--consistency=strong-session-serializable", "--no-sensitivity"],
        &history,
    );

    assert_eq!(code, 3, "{output:?}");
}

/// A time limit that is exceeded after the first row ends the command, however far it is then.
#[test]
fn check_time_limit_includes_reading() {
    let folder = tempfile::tempdir().expect("a folder");
    let (code, output) = check(folder.path(), &["--check-time", "1ms"], &long_history());
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert_eq!(code, 2, "{said}");
    assert!(
        said.contains("INCONCLUSIVE") && said.contains("raise --check-time"),
        "{said}"
    );
}

#[test]
fn timeout_on_one_history_does_not_block_the_next() {
    let folder = tempfile::tempdir().expect("a folder");
    let broken = folder.path().join("broken.edn");
    std::fs::write(&broken, "{:process 0, :type").expect("written");
    let [long, broken] = [folder.path().join("history"), broken].map(|path| path.display().to_string());
    // The long history is also the last one.
    let given = ["--check-time", "1ms", &long, &broken, &broken];
    let (code, output) = check(folder.path(), &given, &long_history());
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(said.matches("raise --check-time").count() >= 2, "{said}");
    assert_eq!(said.matches("broken.edn").count(), 2, "{said}");
    assert_eq!(code, 64, "{said}");
}

/// Returns the exit code, and everything that was printed.
fn printed(arguments: &[&str], content: &str) -> (i32, String) {
    let folder = tempfile::tempdir().expect("a directory");
    let (code, output) = check(folder.path(), arguments, content);
    (
        code,
        String::from_utf8_lossy_owned([output.stdout, output.stderr].concat()),
    )
}

#[test]
fn unsupported_elle_model_error_suggests_closest_models() {
    let (code, text) = printed(&["--consistency", "monotonic-atomic-view"], "[0 :invoke :read nil]");
    assert!(
        code == 64 && text.contains("read-committed, which is weaker, and read-atomic"),
        "{text}"
    );
}

#[test]
fn ambiguous_lock_values_require_specification() {
    let locks = |second: &str| {
        format!("[0 :invoke :acquire :a] [0 :ok :acquire :a] [1 :invoke :acquire {second}] [1 :ok :acquire {second}]")
    };
    let (code, text) = printed(&[], &locks(":b"));
    assert!(
        code == 64 && text.contains("--spec named-mutex") && text.contains("--spec mutex"),
        "{text}"
    );
    assert_eq!(printed(&["--spec", "named-mutex"], &locks(":b")).0, 0);
    assert_eq!(printed(&["--spec", "mutex"], &locks(":b")).0, 64);
    let one_lock = ["--spec", "mutex", "--mapping", "fields.value='ignore'"];
    assert_eq!(printed(&one_lock, &locks(":b")).0, 1);
    assert_eq!(printed(&[], &locks(":a")).0, 1);
    let ids = "[0 :invoke :acquire :a] [0 :ok :acquire {:id :a}] [1 :invoke :acquire :b] [1 :ok :acquire {:id :b}]";
    assert_eq!(printed(&[], ids).0, 1);
}

#[test]
fn finding_uses_client_ids_from_input_file() {
    let table = "client,op,value,start,end,status\n4,write,1,1,2,timeout\n4,write,2,3,4,ok\n4,read,,5,6,ok\n";
    let (code, text) = printed(&[], table);
    assert!(
        code == 1 && text.contains("lient 4") && !text.contains("lient 5"),
        "{text}"
    );
}

#[test]
fn sessions_without_times_are_not_checked_against_real_time() {
    let skew = "r(1,0,0,0)\nw(2,1,0,0)\nr(2,0,1,1)\nw(1,1,1,1)\n";
    assert_eq!(printed(&[], "w(1,1,0,0)\nr(1,0,1,1)\n").0, 0);
    assert_eq!(printed(&["--consistency", "strict-serializable"], skew).0, 64);
    let (code, text) = printed(&["--consistency", "causal"], skew);
    assert!(code == 0 && text.contains("2 operations causally consistent"), "{text}");
    let (code, text) = printed(&["--consistency", "repeatable-read"], skew);
    assert!(code == 1 && text.contains("repeatable read violated"), "{text}");
}

#[test]
fn mapping_suggested_in_error_is_accepted_by_mapping_flag() {
    let table = "client,op,key,value,start,end,status\n1,put,k,a,1,2,ok\n1,put,k,b,3,4,shed\n2,get,k,a,5,6,ok\n";
    let (code, text) = printed(&[], table);
    assert!(code == 64 && text.contains("history:3:1: it is unclear"), "{text}");
    for (meaning, result, expected) in [("ok", "has a violation", 1), ("info", "passes", 0)] {
        let mapping = format!(r#"outcomes."put: shed"="{meaning}""#);
        assert!(
            text.contains(&format!("--mapping '{mapping}'  # the history {result}")),
            "{text}"
        );
        assert_eq!(printed(&["--mapping", &mapping], table).0, expected, "{meaning}");
    }
    assert_eq!(printed(&["--mapping", "outcomes.shed='?'"], table).0, 64);
    let (code, text) = printed(&["--mapping", "fields.stauts='ignore'"], table);
    assert!(code == 64 && text.contains("did you mean \"status\""), "{text}");
}

#[test]
fn finding_uses_times_and_line_numbers_from_input_file() {
    let table = "client,op,value,start,end\n1,write,7,10,20\n1,write,8,30,40\n2,read,7,55,60\n";
    let (_, text) = printed(&["--json"], table);
    for expected in ["at time 55", "15 time units", "lines 2, 3 and 4"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let (_, text) = printed(&[], "r(1,0,0,0)\nw(2,1,0,0)\nr(2,0,1,1)\nw(1,1,1,1)\n");
    assert!(text.contains("line 3"), "{text}");
}
