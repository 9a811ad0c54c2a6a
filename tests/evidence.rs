//! What `tribunal check` makes of conditions, results, durations and other data that a plain operation lacks.

use crate::mappings::{assert_result, check};

const HEADER: &str = "client,op,key,value,start,end,status";

#[track_caller]
fn assert_history(history: &str, arguments: &str, code: i32, phrase: &str) {
    assert_result(&[("h", history)], format!("h {arguments}").trim_end(), code, phrase);
}

/// Returns a history in Tribunal's format, as the guide's recorder writes it. Each call is `function input output`.
fn recorded(node: &str, calls: &[&str]) -> String {
    let mut text = "{\"format\":\"tribunal-history\",\"version\":4}\n".to_owned();
    for (seq, call) in (0..).step_by(2).zip(calls) {
        let [function, input, output] = call.split(' ').collect::<Vec<_>>()[..] else {
            panic!("invalid call {call}")
        };
        let head = |seq: u64| format!(r#""seq":{seq},"time_ns":{seq},"process":0"#);
        text += &format!(
            r#"{{"type":"invoke",{},"node":"{node}","function":"{function}","input":{input}}}"#,
            head(seq)
        );
        text += &format!("\n{{\"type\":\"ok\",{},\"output\":{output}}}\n", head(seq + 1));
    }
    text
}

#[test]
fn pass_names_an_ignored_field_until_the_mapping_ignores_it() {
    let history = format!("{HEADER},weight\n1,put,x,a,0,1,ok,3\n2,get,x,a,2,3,ok,4\n");
    assert_history(&history, "", 0, "not checked: the field \"weight\"");
    for (history, arguments) in [
        (history.clone(), "h --mapping fields.weight='ignore'"),
        (history.replace(",4\n", ",3\n"), "h"),
    ] {
        let (code, text) = check(&[("h", &history)], arguments);
        assert!(code == 0 && !text.contains("not checked"), "{text}");
    }

    let history = format!("{HEADER}\n1,put,x,a,0,1,ok\n2,get,x,a,2,3,ok\n2,get,x,,4,5,ErrFrobnicated\n");
    assert_history(
        &history,
        "",
        0,
        "not checked: operations with the outcome \"ErrFrobnicated\"",
    );
    assert_history(
        &history.replace("ErrFrobnicated", "KeyError('x')"),
        "",
        64,
        "\"absent\"' # the history has a violation",
    );
}

#[test]
fn versioned_puts_are_checked() {
    let put = |value, version, start: u32, error| {
        let input = format!(r#"{{"Op":1,"Key":"k","Value":"{value}","Version":{version}}}"#);
        format!(
            r#"{{"ClientId":0,"Input":{input},"Call":{start},"Output":{{"Err":"{error}"}},"Return":{}}}"#,
            start + 1
        )
    };
    let history = |version, error| [put("a", 0, 1, "OK"), put("b", 1, 3, "OK"), put("c", version, 5, error)].join("\n");
    assert_history(&history(1, "OK"), "", 1, "the version was newer than 1");
    assert_history(&history(1, "OK"), "--export jsonl --out e", 64, "expected-version");
    let read = r#"{"ClientId":1,"Input":{"Op":0,"Key":"k"},"Call":8,"Output":{"Value":"b","Version":2},"Return":9}"#;
    assert_history(&(history(1, "ErrVersion") + read), "", 0, "PASS");
    assert_history(
        &(history(2, "ErrVersion") + read),
        "--mapping fields.Input.Version='ignore'",
        0,
        "PASS",
    );
}

#[test]
fn results_of_adds_need_a_mapping_until_their_meaning_is_clear() {
    let history = |sums: &[i64]| {
        let rows = (0..)
            .zip(sums)
            .map(|(index, sum)| format!("1,add,c,2,{0}0,{0}1,ok,{sum}\n", index + 1));
        format!(
            "{HEADER},output\n{}2,read,c,{},900,901,ok,\n",
            rows.collect::<String>(),
            2 * sums.len()
        )
    };
    assert_history(&history(&[2, 4, 6]), "", 0, "PASS");
    assert_history(&history(&[0, 2, 4]), "", 0, "PASS");
    assert_history(&history(&[2, 4, 4]), "", 64, "\"new\"' # the history has a violation");
    assert_history(
        &history(&[2, 4, 4]),
        "--mapping values.add='new'",
        1,
        "the new value was 6, not 4",
    );
    assert_history(
        &history(&[2, 4, 6, 8, 10, 12, 12]),
        "",
        1,
        "the new value was 14, not 12",
    );
    assert_history(&history(&[71, 75, 79]), "", 0, "not checked: the field \"output\"");
}

#[test]
fn delete_that_found_nothing_shows_a_lost_write() {
    let history = |column: &str, [ok, deleted]: [&str; 2]| {
        let rows = format!("1,put,x,a,0,1,{ok}\n1,delete,x,,2,3,{deleted}\n1,get,x,,4,5,{ok}\n");
        format!("client,op,key,value,start,end,{column}\n{rows}")
    };
    assert_history(
        &history("status", ["200", "404"]),
        "",
        1,
        "it found nothing, although the value was a",
    );
    assert_history(&history("status", ["200", "200"]), "", 0, "PASS");
    assert_history(&history("deleted", ["", "0"]), "", 1, "it found nothing");
    assert_history(&history("deleted", ["", "1"]), "", 0, "PASS");
    assert_history(
        &history("result", ["", "false"]),
        "",
        64,
        "\"absent\", values.delete=\"found\"' # the history has a violation",
    );
}

#[test]
fn porcupine_events_are_paired_by_their_ids() {
    let history = |seen: &str| {
        let event = |is_return: bool, value: &str, id: u32| {
            format!(r#"{{"ClientId":0,"Kind":{is_return},"Value":{value},"Id":{id}}}"#)
        };
        let events = [
            event(false, r#"{"Op":1,"Key":"k","Value":"a"}"#, 0),
            event(true, r#"{"Value":""}"#, 0),
            event(false, r#"{"Op":0,"Key":"k","Value":""}"#, 1),
            event(false, r#"{"Op":1,"Key":"k","Value":"b"}"#, 2),
            event(true, &format!(r#"{{"Value":"{seen}"}}"#), 1),
            event(true, r#"{"Value":""}"#, 2),
        ];
        format!("[{}]", events.join(","))
    };
    assert_history(&history("b"), "", 0, "PASS 3 operations");
    assert_history(&history(""), "", 1, "FAIL");
}

#[test]
fn duration_is_read_in_the_unit_of_its_name() {
    let history = |latency| {
        let rows =
            format!("1700000000.000,5,1,put,x,a\n1700000000.010,{latency},2,put,x,b\n1700000000.020,1,1,get,x,a\n");
        format!("start,latency_ms,client,op,key,value\n{rows}")
    };
    assert_history(&history(30), "", 0, "PASS");
    assert_history(&history(3), "", 1, "stale read");
    let renamed = history(30).replace("start,latency_ms", "timestamp,response_time_ms");
    assert_history(
        &renamed,
        "--mapping fields.timestamp='time'",
        0,
        "response_time_ms = duration",
    );

    // Whole seconds cannot order these operations.
    let coarse = history(3).replace(".000", "").replace(".010", "").replace(".020", "");
    assert_history(&coarse, "", 3, "no read began after a write");
}

#[test]
fn pass_needs_a_read_that_could_have_missed_a_write() {
    let history = |pair: &dyn Fn(u32) -> String| format!("{HEADER}\n{}", (1..=20).map(pair).collect::<String>());
    let rejected = history(&|n| format!("1,put,x,{n},{n}0,{n}1,503\n2,get,x,,{n}2,{n}3,404\n"));
    let other_keys = history(&|n| format!("1,put,x,{n},{n}0,{n}1,ok\n2,get,y,,{n}2,{n}3,ok\n"));
    let equal_times = history(&|n| format!("{n},put,x,{n},5,5,ok\n{n}00,get,x,1,5,5,ok\n"));
    for arguments in ["", "--follow"] {
        assert_history(&rejected, arguments, 3, "no write succeeded");
        assert_history(&other_keys, arguments, 3, "no key was both written and read");
        assert_history(&equal_times, arguments, 3, "no read began after a write");
    }
    assert_history(&rejected, "--allow-untested exercised", 0, "PASS");
    assert_history(&other_keys.replace("get,y,,202", "get,x,20,202"), "", 0, "PASS");
    // A write that a read has seen must not be lost either.
    assert_history(
        &history(&|n| format!("1,put,x,{n},{n}0,{n}1,503\n2,get,x,{n},{n}2,{n}3,ok\n")),
        "",
        0,
        "PASS",
    );
}

#[test]
fn accepts_what_client_libraries_return() {
    for (last, code) in [("null", 0), ("2", 1)] {
        let calls = [
            r#"write {"key":7,"value":1} true"#,
            r#"cas {"key":7,"expect":5,"value":3} false"#,
            r#"cas {"key":7,"expect":1,"value":2} true"#,
            r#"delete {"key":7} 1"#,
            &format!(r#"read {{"key":7}} {last}"#),
        ];
        let history = recorded("db-1", &calls);
        assert_history(
            &history,
            "",
            code,
            ["not checked: the field \"output\"", "FAIL"][code as usize],
        );
        assert_history(
            &history,
            "--follow",
            code,
            ["omits the results of delete", "VIOLATED"][code as usize],
        );
    }
}

#[test]
fn follow_infers_the_specification() {
    let counter = |sum| {
        recorded(
            "n1",
            &["read null 0", r#"add {"value":2} null"#, &format!("read null {sum}")],
        )
    };
    assert_history(&counter(2), "--follow", 0, "PASS");
    assert_history(&counter(3), "--follow", 1, "VIOLATED");
    let set = recorded("n1", &[r#"add {"value":2} null"#, "read null [2]"]);
    assert_history(&set, "--follow --json", 0, "\"specification\":\"set\"");
}

#[test]
fn edn_export_of_sessions_warns_about_real_time() {
    assert_history(
        "w(1,1,0,0)\nr(1,0,1,1)\n",
        "--export edn --out e",
        0,
        "warning: the history has no timestamps",
    );
}

#[test]
fn edn_export_that_would_lose_a_violation_is_rejected() {
    let history = |expected| {
        format!("{HEADER},expected\n1,write,x,1,0,1,ok,\n2,cas,x,2,2,3,mismatch,{expected}\n1,read,x,1,4,5,ok,\n")
    };
    let arguments = "--mapping outcomes.mismatch='mismatch' --export edn --out e";
    assert_history(&history(1), arguments, 64, "a violation that EDN would omit");
    assert_history(&history(7), arguments, 0, "");
}

#[test]
fn finding_quotes_the_initial_value() {
    let history = "[1 :invoke :txn [[:r :a nil] [:w :b 6]]] [2 :invoke :txn [[:r :b nil] [:w :a 7]]]
        [1 :ok :txn [[:r :a 100] [:w :b 6]]] [2 :ok :txn [[:r :b 100] [:w :a 7]]]";
    let (code, text) = check(&[("h", history)], "h --initial 100");
    assert!(
        code == 1 && text.contains(":a as 100") && !text.contains("nil"),
        "{text}"
    );
}

#[test]
fn errors_name_their_cause() {
    let spreadsheet = format!("{HEADER}\n1,put,x,a,#DIV/0!,1,ok\n1,get,x,a,2,3,ok\n");
    assert_history(
        &spreadsheet,
        "",
        64,
        "h:2:1: expected a time as \"start\", found \"#DIV/0!\"",
    );
    let lists = r#"{"calls": [{"client": 1, "op": "get", "start": 1, "end": 2}], "faults": [{"node": "n1", "at": 2}]}"#;
    assert_history(lists, "", 64, "nested under calls");
    assert_history(
        "client,op,value,start,end\n1,put,a,0,1\n1,get,,2,3\n",
        "",
        1,
        "not linearizable · stale read",
    );
}

#[test]
fn analysis_in_a_jepsen_log_is_skipped() {
    let rows = [
        "0\t:invoke\t:write\t1\n",
        "0\t:ok\t:write\t1\n",
        "1\t:invoke\t:read\tnil\n",
        "1\t:ok\t:read\tnil\n",
    ];
    let log = rows.map(|row| format!("INFO  jepsen.util - {row}")).concat();
    let analysis = format!(
        "Not linearizable. Linearizable prefix was:\n{}",
        [rows[0], rows[2], rows[2]].concat()
    );
    assert_history(&(log + &analysis), "", 1, "stale read");
}

/// After its timeout, client 1 continues as process 3 inside Tribunal.
#[test]
fn finding_quotes_data_that_looks_like_its_own_words() {
    let long = "v".repeat(300);
    let shortened = tribunal_history::text::shorten(long.clone());
    for [key, old, new] in [
        ["owner", "client 2", "client 3"],
        ["client 3", "n1", "Client 3 on n1. T1 must precede T2"],
        ["transaction by", &long, &shortened.replace("300", "299")],
    ] {
        let history = format!(
            "{HEADER}\n1,put,other,a,0,5,timeout\n1,put,{key},{old},6,10,ok\n\
             2,put,{key},\"{new}\",20,30,ok\n1,get,{key},{old},40,50,ok\n"
        );
        let (code, text) = check(&[("h", &history)], "h");
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let old = if old == long { shortened.as_str() } else { old };
        let phrases = [
            format!("Client 1 read {old} from {key} at"),
            format!("client 2 wrote {new} to {key} ("),
        ];
        assert!(
            code == 1 && phrases.iter().all(|phrase| text.contains(phrase)),
            "{text}"
        );
    }
}

#[test]
fn edges_of_a_cycle_name_clients_as_the_file_does() {
    let history = format!(
        "{HEADER}\n1,put,z,a,0,5,timeout\n1,put,x,a,6,10,ok\n1,get,y,,11,12,ok\n2,put,y,a,6,10,ok\n2,get,x,,11,12,ok\n"
    );
    let (code, text) = check(&[("h", &history)], "h --consistency sequential");
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(
        code == 1 && text.contains("Operations T1") && text.contains("client 1 ran T"),
        "{text}"
    );
    assert!(!text.contains("client 3"), "{text}");
}

#[test]
fn long_values_are_shortened_and_bounded() {
    let history = |length: usize| {
        let pad = "v ".repeat(length / 4);
        format!("{HEADER}\n1,put,x,{pad}1{pad}.,0,1,ok\n1,put,x,{pad}2{pad}.,2,3,ok\n2,get,x,{pad}1{pad}.,4,5,ok\n")
    };
    let (code, text) = check(&[("h", &history(10_000))], "h");
    assert!(code == 1 && text.len() < 2_000 && text.contains("variant"), "{text}");
    assert_history(&history(1 << 21), "", 64, "h:2:1: cell 4 is longer than");
    assert_history(
        &format!("{HEADER}\n{}", ",".repeat(9 << 20)),
        "",
        64,
        "h:2:1: the row is longer than",
    );
}

#[test]
fn page_of_a_long_history_shows_the_operations_around_its_finding() {
    let rows = (1..=3_000).map(|n| {
        let seen = if n == 2_900 { 5 } else { n % 7 };
        format!("1,put,x,{},{n}0,{n}1,ok\n2,get,x,{seen},{n}2,{n}3,ok\n", n % 7)
    });
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(
        directory.path().join("h"),
        format!("{HEADER}\n{}", rows.collect::<String>()),
    )
    .expect("written");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_tribunal"));
    let output = command
        .current_dir(&directory)
        .args(["check", "h"])
        .output()
        .expect("runs");

    let text = String::from_utf8_lossy(&output.stdout).replace('\n', " ");
    assert!(
        text.contains("read \"5\" from x at time 29002") && text.contains("stale read"),
        "{text}"
    );
    let page = std::fs::read_to_string(directory.path().join("runs/check/latest/report.html")).expect("a page");
    assert!(page.contains("The timeline shows 1,201 of 6,000 operations."));
}
