//! Histories that people bring from other tools, from their text to the verdict.

use std::io::Cursor;
use std::path::Path;

use tribunal_checker::generate::Draw;
use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::import::{Guess, Stream};
use tribunal_history::{AnomalyClass, Outcome, ProcessId};

fn open(text: &str) -> Result<Stream, String> {
    Stream::new(Path::new("x"), Cursor::new(text.as_bytes().to_vec())).map_err(|error| error.to_string())
}

fn check_as(text: &str, specification: Option<&str>, consistency: Option<Consistency>) -> HistoryVerdict {
    let mut stream = open(text).unwrap_or_else(|error| panic!("{error}: {text}"));
    let specification = specification.or(stream.specification()).expect("a specification");
    let options = Options {
        consistency,
        ..Options::default()
    };
    check(specification, &stream.read_all().unwrap(), &options).unwrap()
}

fn outcome(text: &str) -> Outcome {
    check_as(text, None, None).outcome
}

fn error_message(text: &str) -> String {
    open(text).err().unwrap_or_else(|| panic!("it was accepted: {text}"))
}

/// Returns a table of operations that follow each other; a row is `operation,key,value,result`.
fn csv_table(rows: &[&str]) -> String {
    let rows = (1..)
        .zip(rows)
        .map(|(at, row)| format!("7,{row},{},{}\n", 2 * at, 2 * at + 1));
    "client,operation,key,value,result,start,end\n".to_owned() + &rows.collect::<String>()
}

/// Returns Jepsen's rows for operations that follow each other: process, function, value, and value of the completion.
fn jepsen_rows(operations: &[(u32, &str, &str, &str)]) -> String {
    let both = operations.iter().flat_map(|(process, function, sent, returned)| {
        [("invoke", sent), ("ok", returned)]
            .map(|(kind, value)| format!("{{:process {process} :type :{kind} :f :{function} :value {value}}}\n"))
    });
    both.collect()
}

#[test]
fn result_column_is_outcome_if_value_column_exists() {
    use Outcome::{Fail, Pass};
    for (rows, expected) in [
        (&["write,k,a,ok", "read,k,,Unavailable", "read,k,a,ok"][..], Pass),
        (&["write,k,a,ok", "read,k,a,ok", "read,k,,hiccup"], Pass),
        (
            &[
                "write,k,5,200",
                "write,k,6,504",
                "read,k,5,200",
                "read,q,,200",
                "read,k,,503",
            ],
            Pass,
        ),
        (&["write,k,5,200", "read,k,5,200", "read,k,,404"], Fail),
        (&["write,k,5,HTTP 201", "write,k,6,200", "read,k,5,200"], Fail),
        (&["write,k,5,acked", "write,k,6,DONE", "read,k,5,done"], Fail),
        // Here the column has what a read returned, and what a write returned is its version or its value.
        (&["write,k,5,1", "write,k,503,503", "read,k,,5"], Fail),
        (&["write,k,a,ok", "read,k,,a"], Pass),
    ] {
        assert_eq!(outcome(&csv_table(rows)), expected, "{rows:?}");
    }
    let unclear = error_message(&csv_table(&["write,k,a,ok", "read,k,,hiccup", "read,k,a,ok"]));
    assert!(unclear.starts_with("x:3:1:"), "{unclear}");
    for role in ["outcome", "output"] {
        assert!(unclear.contains(&format!("'fields.result=\"{role}\"'")), "{unclear}");
    }
}

#[test]
fn reports_unknown_outcome_word() {
    let unknown = error_message(&csv_table(&["write,k,1,gut", "write,k,2,gut", "read,k,1,ok"]));
    assert!(unknown.starts_with("x:2:1: unknown outcome \"gut\""), "{unknown}");
    let stream = open(&csv_table(&["write,k,1,ok", "write,k,2,hiccup", "read,k,1,ok"])).unwrap();
    assert!(
        stream.notes()[0].ends_with("what \"hiccup\" means for write, so it is read as info"),
        "{:?}",
        stream.notes()
    );
}

#[test]
fn rejects_row_without_key_unless_it_had_no_effect() {
    let lacking = error_message(&csv_table(&["write,k,1,ok", "write,,2,ok", "read,k,2,ok"]));
    assert!(lacking.starts_with("x:3:1: this write has no key"), "{lacking}");
    assert_eq!(
        outcome(&csv_table(&["write,k,1,ok", "write,,2,fail", "read,k,1,ok"])),
        Outcome::Pass
    );
}

#[test]
fn process_after_timeout_maps_to_original_client() {
    let stream = open(&csv_table(&["write,k,1,timeout", "write,k,2,timeout", "read,k,2,ok"])).unwrap();
    assert_eq!(
        Vec::from_iter(stream.origins()),
        [8, 9].map(|new| (ProcessId(new), ProcessId(7)))
    );
}

#[test]
fn history_starting_at_high_index_is_treated_as_excerpt() {
    let classes = |first: u32, kind: &str| {
        let text = format!(
            "{{:index {first} :type :{kind} :process 0 :value [[:append :k 30]]}}
             {{:index {} :type :ok :process 1 :value [[:r :k [10 20 30]]]}}",
            first + 2
        );
        Vec::from_iter(check_as(&text, None, None).findings.iter().map(|finding| finding.class))
    };
    assert_eq!(classes(900, "ok"), []);
    assert_eq!(classes(900, "fail"), [AnomalyClass::G1a]);
    assert_eq!(classes(1, "ok"), [AnomalyClass::PhantomValue]);
}

#[test]
fn final_reads_select_eventual_set_or_counter_spec() {
    for (name, added, stale, whole) in [
        ("g-counter", "2", "0", "2"),
        ("pn-counter", "-2", "0", "-2"),
        ("g-set", "2", "[]", "[2]"),
    ] {
        let history = |last: &str| {
            let last = format!("{last} :final? true");
            jepsen_rows(&[
                (0, "add", added, added),
                (1, "read", "nil", stale),
                (1, "read", "nil :final? true", &last),
            ])
        };
        assert_eq!(open(&history(whole)).unwrap().specification(), Some(name));
        assert_eq!(
            [outcome(&history(whole)), outcome(&history(stale))],
            [Outcome::Pass, Outcome::Fail],
            "{name}"
        );
    }
}

#[test]
fn recognizes_maelstrom_workloads() {
    let broadcast = |read| jepsen_rows(&[(0, "broadcast", "3", "3"), (1, "read", "nil", read)]);
    assert_eq!(
        [outcome(&broadcast("[3]")), outcome(&broadcast("[3 4]"))],
        [Outcome::Pass, Outcome::Fail]
    );
    let kafka = |poll| {
        jepsen_rows(&[
            (0, "send", "[[:send 1 8]]", "[[:send 1 [4 8]]]"),
            (1, "poll", "[[:poll]]", poll),
        ])
    };
    assert_eq!(outcome(&kafka("[[:poll {1 [[4 8]]}]]")), Outcome::Pass);
    assert_eq!(outcome(&kafka("[[:poll {1 [[4 9]]}]]")), Outcome::Fail);
}

#[test]
fn a_duplicate_in_a_set_is_a_violation() {
    let verdict = check_as(
        &jepsen_rows(&[(0, "add", "4", "4"), (1, "read", "nil", "[4 4]")]),
        None,
        None,
    );
    let [finding] = verdict.findings.as_slice() else {
        panic!("{verdict:?}")
    };
    assert_eq!(
        (verdict.outcome, finding.class),
        (Outcome::Fail, AnomalyClass::DuplicateElements)
    );
    assert!(
        finding.sentence.as_str().contains("found 4 in it more than once"),
        "{}",
        finding.sentence
    );
}

#[test]
fn imports_lock_names_and_fencing_tokens() {
    for [one, other] in [["\"a\"", "\"b\""], ["[:a 1]", "[:b 1]"]] {
        let locks = |second| jepsen_rows(&[(0, "acquire", one, one), (1, "acquire", second, second)]);
        assert_eq!(
            check_as(&locks(other), Some("named-mutex"), None).outcome,
            Outcome::Pass
        );
        assert_eq!(check_as(&locks(one), Some("named-mutex"), None).outcome, Outcome::Fail);
    }
    let fenced = |function| {
        jepsen_rows(&[
            (0, "acquire", ":q1", "{:token 5 :id :q1}"),
            (1, function, ":q2", "{:token 6 :id :q2}"),
        ])
    };
    assert_eq!(
        [outcome(&fenced("release")), outcome(&fenced("acquire"))],
        [Outcome::Pass, Outcome::Fail]
    );
    let retried = "[0 :invoke :acquire nil] [0 :fail :acquire nil] [0 :invoke :acquire nil] [0 :ok :acquire nil]";
    assert_eq!(*open(retried).unwrap().guess(), Guess::Certain("mutex"));
}

fn porcupine_history(operations: &[(&str, &str)]) -> String {
    let rows = (1..).zip(operations).map(|(at, (input, output))| {
        let call = 10 * at;
        let end = 10 * at + 5;
        format!(
            r#"{{"ClientId":{},"Input":{{{input}}},"Call":{call},"Output":{{{output}}},"Return":{end}}}"#,
            at % 2
        )
    });
    format!("[{}]", rows.collect::<Vec<_>>().join(",\n"))
}

#[test]
fn imports_porcupine_operations_by_field_name() {
    for (put, get) in [("\"Put\"", "\"Get\""), ("1", "0")] {
        let input = |op: &str, value: &str| format!(r#""Op":{op},"Key":"k","Value":"{value}""#);
        let history = |second: &str, read: &str| {
            let empty = r#""Value":"","Err":"""#;
            let read = format!(r#""Value":"{read}","Err":"OK""#);
            porcupine_history(&[
                (&input(get, ""), empty),
                (&input(put, "a"), empty),
                (&input(put, "b"), second),
                (&input(get, ""), &read),
            ])
        };
        assert_eq!(outcome(&history("", "b")), Outcome::Pass);
        assert_eq!(outcome(&history("", "a")), Outcome::Fail);
        assert_eq!(outcome(&history(r#""Err":"no leader""#, "a")), Outcome::Pass);
        assert_eq!(
            outcome(&history("", "a").replace(":35}", ":9223372036854775807}")),
            Outcome::Pass
        );
    }
    let numbered = error_message(&porcupine_history(&[(r#""Op":0,"Key":"k","Value":"a""#, "")]));
    assert!(numbered.starts_with("x:1:2: the function 0 has no name"), "{numbered}");
}

/// A read of a version in another session, in each notation; the last is that of an aborted write.
fn session_histories(version: u32) -> [String; 4] {
    let json = r#"[[{"events":[{"Read":{"variable":1,"version":V}},{"Read":{"variable":2,"version":null}}],"committed":true}], [],
        [{"events":[{"Write":{"variable":1,"version":5}}],"committed":true},
         {"events":[{"Write":{"variable":1,"version":6}}],"committed":false}]]"#;
    [
        "r(1,V,0,0)\nr(2,0,0,0)\n\nw(1, 5, 1, 1)\r\nw(1,6,1,-1)",
        "// a comment\n[x==V y==?]\n---\n[x:=5] [x:=6]!\n",
        json,
        &format!(r#"{{"params": {{"id": 0, "n_node": 3}}, "info": "data", "data": {json}}}"#),
    ]
    .map(|text| text.replace('V', &version.to_string()))
}

#[test]
fn imports_plume_and_dbcop_as_untimed_transactions() {
    for (version, expected) in [
        (0, None),
        (5, None),
        (6, Some(AnomalyClass::G1a)),
        (7, Some(AnomalyClass::PhantomValue)),
    ] {
        for text in session_histories(version) {
            assert!(!open(&text).unwrap().has_real_time());
            let verdict = check_as(&text, None, Some(Consistency::StrongSessionSerializable));
            assert_eq!(
                verdict.findings.first().map(|finding| finding.class),
                expected,
                "{text}"
            );
            assert_eq!((verdict.operations, verdict.failed), (3, 1), "{text}");
        }
    }
    assert!(error_message("w(1,1,0,0)\nw(1,2,0)").starts_with("x:2:1: expected r(key,value,session,transaction)"));
}

#[test]
fn damaged_file_is_read_or_rejected_with_its_path() {
    let mut draw = Draw::new(8);
    let operation = porcupine_history(&[(r#""Op":"get","Key":"k""#, r#""Value":1,"Found":true"#)]);
    for text in session_histories(5).into_iter().chain([operation]) {
        for _ in 0..200 {
            let mut bytes = text.clone().into_bytes();
            for _ in 0..=draw.below(3) {
                let at = draw.below(bytes.len() as u64) as usize;
                bytes[at] = b"[]{}(),:\"-0 \n!="[draw.below(15) as usize];
            }
            bytes.truncate(1 + draw.below(2 * bytes.len() as u64) as usize);
            let result = open(std::str::from_utf8(&bytes).unwrap());
            assert!(result.err().is_none_or(|error| error.starts_with("x:")));
        }
    }
}
