//! Handwritten histories: accepted, skipped in part with a note, or rejected with a remedy.

use std::io::Cursor;
use std::path::Path;

use tribunal_history::import::{ImportError, ReadOptions, Stream};
use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, NemesisAction};

fn open(text: &str) -> Result<Stream, ImportError> {
    Stream::new(Path::new("x"), Cursor::new(text.as_bytes().to_vec()))
}

fn read(text: &str) -> Vec<Event> {
    let events = open(text).and_then(|mut stream| stream.read_all());
    events.unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns function, input, ending and output of each operation.
fn describe_operations(text: &str) -> Vec<String> {
    describe_events(&read(text))
}

fn describe_events(events: &[Event]) -> Vec<String> {
    let operations = pair(events).expect("importers pair");
    let described = operations.iter().map(|one| match one.ending {
        Ending::Ok => format!("{} {} → {}", one.function, one.input, one.output),
        ending => format!("{} {} {ending:?}", one.function, one.input),
    });
    described.collect()
}

#[test]
fn notes_report_skipped_input() {
    let text = r#"{"event":"phase","name":"warm-up"}
2024-05-01 10:00:00 INFO clients start
2024-05-01 10:00:01 INFO {"client":1,"op":"write","value":1,"start":1,"end":2,"status":"HTTP 503","region":"eu"} done
{"client":1,"op":"read","value":1,"start":3,"end":4,"status":"ok"}"#;
    let stream = open(text).expect("reads");
    assert_eq!(
        stream.notes(),
        [
            "ignored 2 rows that are not operations, the first on line 1",
            "ignored unknown fields: \"region\"",
        ]
    );
    assert_eq!(
        stream.summary(),
        [
            "read as JSON, with 2 operations: 1 succeeded, 0 failed, 1 indeterminate",
            "fields: client = client, op = function, value = value, start = start, end = end, status = outcome, \
             region = ignore",
            "outcomes: \"HTTP 503\" = info (1)",
        ]
    );
    assert_eq!(describe_operations(text), ["write {value 1} Info", "read nil → 1"]);
}

#[test]
fn integer_times_among_decimals_are_seconds() {
    let text = "client,op,value,start,end\n1,write,1,0.5,1\n2,read,1,1.5,2\n";
    let times: Vec<u64> = read(text).iter().map(Event::time_ns).collect();
    assert_eq!(times, [500_000_000, 1_000_000_000, 1_500_000_000, 2_000_000_000]);
}

#[test]
fn parses_table_cell_values() {
    let text =
        "client;op;key;value;start;end\n1;write;x;007;1;2\n1;write;x;7;3;4\n1;write;x;;5;6\n1;cas;x;\"[7, 8]\";7;8\n";
    let expected = [
        r#"write {key x, value "007"} → nil"#,
        "write {key x, value 7} → nil",
        "write {key x, value nil} → nil",
        "cas {expect 7, key x, value 8} → {swapped true}",
    ];
    assert_eq!(describe_operations(text), expected);
}

#[test]
fn single_row_fault_spans_start_to_end() {
    let text = r#"{"client":"nemesis","op":"kill","value":["n1"],"start":2,"end":5}
{"client":1,"op":"write","value":1,"start":1,"end":9,"status":"ok"}"#;
    let events = read(text);
    let faults = events.iter().filter_map(|event| match event {
        Event::Nemesis(event) => Some((event.action, event.time_ns)),
        _ => None,
    });
    let expected = [
        (NemesisAction::Start, 2),
        (NemesisAction::Effective, 2),
        (NemesisAction::Stop, 5),
    ];
    assert_eq!(faults.collect::<Vec<_>>(), expected);
}

#[test]
fn accepts_nemesis_text_in_log() {
    let text = "0\t:invoke\t:read\tnil\n:nemesis\t:info\t:kill\t:one\n:nemesis\t:info\t:kill\t{\"n1\" \"\"}
:nemesis\t:info\t:start-partition\t:half\n:nemesis\t:info\t:start-partition\tCut off n1\n0\t:ok\t:read\tnil
:nemesis\t:info\t:pause\t:one\n:nemesis\t:info\t:pause\tnil\tjava.net.ConnectException";
    let events = read(text);
    let done = events.iter().filter_map(|event| match event {
        Event::Nemesis(event) if event.action != NemesisAction::Start => Some((event.action, event.nodes.len())),
        _ => None,
    });
    let expected = [
        (NemesisAction::Effective, 1),
        (NemesisAction::Effective, 0),
        (NemesisAction::Error, 0),
    ];
    assert_eq!(done.collect::<Vec<_>>(), expected);
}

#[test]
fn reads_native_history_inside_markdown_fence() {
    let text = "```json\n{\"format\":\"tribunal-history\",\"version\":3}\n// the write\n{\"type\":\"invoke\",\"seq\":0,\"time_ns\":1,\
                \"process\":0,\"node\":\"n1\",\"function\":\"write\",\"input\":{\"key\":\"k\",\"value\":1}}\n```";
    assert_eq!(describe_operations(text), ["write {key k, value 1} Info"]);
}

/// No operation in the excerpt wrote a value that was there before it, and the time of its write is unknown.
#[test]
fn partial_history_gets_synthetic_writes_for_prior_state() {
    let ok = |client: u8, f: &str, value: &str| format!("{{:process {client}, :type :ok, :f :{f}, :value {value}}}\n");
    let begin =
        |client: u8, f: &str, value: &str| format!("{{:process {client}, :type :invoke, :f :{f}, :value {value}}}\n");
    let cut = |rest: &[String]| describe_operations(&(ok(0, "read", "nil") + &rest.concat()));
    for (rows, expected) in [
        // 3 was there, and 4 was written later.
        (
            vec![
                begin(1, "read", "nil"),
                ok(1, "read", "3"),
                begin(1, "write", "4"),
                ok(1, "write", "4"),
            ],
            "write {value 3} Info",
        ),
        (
            vec![
                begin(1, "add", "4"),
                ok(1, "add", "4"),
                begin(1, "read", "nil"),
                ok(1, "read", "#{3 4}"),
            ],
            "add {value 3} Info",
        ),
        (
            vec![
                begin(1, "dequeue", "nil"),
                ok(1, "dequeue", "3"),
                begin(1, "enqueue", "4"),
            ],
            "enqueue {value 3} Info",
        ),
        (
            vec![
                begin(1, "txn", "[[:append :x 4]]"),
                begin(2, "txn", "[[:r :x nil]]"),
                ok(2, "txn", "[[:r :x [3 4]]]"),
            ],
            "txn {value [[:append :x 3]]} Info",
        ),
        (
            vec![begin(1, "release", "nil"), ok(1, "release", "nil")],
            "acquire nil Info",
        ),
    ] {
        let found = cut(&rows);
        assert_eq!(found[0], expected, "{found:?}");
        assert_eq!(
            found
                .iter()
                .filter(|one| one.ends_with("Info") && **one == expected)
                .count(),
            1,
            "{found:?}"
        );
    }
}

#[test]
fn invalid_input_error_suggests_fix() {
    let whole = |rest: &str| format!("{{\"client\":1,\"op\":\"write\",\"value\":1{rest}}}");
    for (text, expected) in [
        (whole(r#","start":2,"end":1"#), "x:1:1: the operation ends before it starts"),
        (
            whole(r#","start":2,"status":"ok""#),
            "x:1:1: the operation succeeded, but has no end time: add an \"end\"",
        ),
        (
            whole(r#","start":"yesterday at 10","end":1"#),
            "x:1:1: expected a time as \"start\", found \"yesterday at 10\"",
        ),
        (whole(r#","start":"1st of May","end":1"#), "x:1:1: expected nanoseconds or a date"),
        (
            format!("{}\n{}", whole(r#","start":1,"end":2"#), r#"{"client":1,"op":"read","type":"invoke"}"#),
            "x:2:1: only one of this row and line 1 is a complete operation",
        ),
        (
            r#"{"client":1,"op":"get","args":"x","start":1,"end":2}"#.to_owned(),
            "x:1:1: the read has the argument \"x\": if that names the object, put it in a \"key\" field",
        ),
        (
            r#"{"client":1,"op":"write","value":["x",1],"start":1,"end":2}
{"client":1,"op":"write","value":["y",1],"start":3,"end":4}"#
                .to_owned(),
            "x:2:1: all values are pairs",
        ),
        (
            "client,op,value,start,end\n1,write,1,2\n".to_owned(),
            "x:2:1: expected 5 cells, as in the header, found 4",
        ),
        (r#"{"name":"x","private":true}"#.to_owned(), "x:1:1: no row in this file is an operation"),
        (
            "{:process 0, :type :ok, :f :add, :value 1}\n{:process 1, :type :invoke, :f :read}\n{:process 1, :type :ok, :f :read, :value 5}"
                .to_owned(),
            "x:1:1: the history starts in the middle of a run, and later reads depend",
        ),
    ] {
        let error = open(&text).map(|_| ()).expect_err(&text).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn custom_model_gets_operations_as_recorded() {
    let for_model = |text: &str| {
        let mut options = ReadOptions::default();
        options.is_for_model = true;
        let stream = Stream::with_options(Path::new("x"), Cursor::new(text.as_bytes().to_vec()), &options);
        describe_events(&stream.and_then(|mut stream| stream.read_all()).expect(text))
    };
    let stack = ["push {value 5} → nil", "pop nil → 5"];
    for text in [
        "client,op,value,start,end\n1,push,5,1,2\n1,pop,5,3,4",
        "client,op,input,output,start,end\n1,push,5,,1,2\n1,pop,,5,3,4",
        "[0 :invoke :push 5] [0 :ok :push 5] [0 :invoke :pop nil] [0 :ok :pop 5]",
        "{:process 0, :type :ok, :f :push, :value 5} {:process 0, :type :ok, :f :pop, :value 5}",
        r#"{"ClientId":0,"Input":{"Op":"push","Value":5},"Call":1,"Output":{"Value":0},"Return":2}
           {"ClientId":0,"Input":{"Op":"pop","Value":0},"Call":3,"Output":{"Value":5},"Return":4}"#,
    ] {
        assert_eq!(for_model(text)[..1], stack[..1], "{text}");
        assert!(for_model(text)[1].ends_with("→ 5"), "{text}");
    }
    assert_eq!(
        for_model("client,op,input,output,start,end\n1,add,5,5,1,2\n1,add,3,8,3,4\n1,SET,1,8,5,6"),
        ["add {value 5} → 5", "add {value 3} → 8", "SET {value 1} → 8"]
    );
}

#[test]
fn accepts_common_format_variations() {
    let long = "x".repeat(100_000);
    for (text, operations) in [
        ("client,op,value,start,end\n1,write,1,1,2\nTotal,,1,1,2\n".to_owned(), 1),
        ("[x:=1]\r---\r[x==1]\r".to_owned(), 2),
        ("// sessions\r[x:=1]\r".to_owned(), 1),
        (
            format!(
                r#"[{{"ClientId":0,"Input":{{"Op":"put","Key":"k","Value":"{long}"}},"Call":1,"Output":{{}},"Return":2}}]"#
            ),
            1,
        ),
    ] {
        assert_eq!(describe_operations(&text).len(), operations);
    }
    assert_eq!(
        describe_operations(
            r#"{"client":1,"op":"put","key":"k","args":{"value":"a"},"call_ns":1,"return_ns":2,"response":{}}"#
        ),
        ["put {key k, value a} → nil"]
    );
}
