//! Each kind of finding gets its picture: `tribunal check` runs on a small history, and the test reads the page.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::process::Command;

use serde_json::{Value, json};
use tribunal_history::{Record as _, Report};

/// A successful operation: client, node, function, input, output and revision.
type Operation = (u32, u16, &'static str, Value, Value, Option<u64>);

/// Checks a history that must fail, and returns its report and page. `order` lists the index of each operation twice,
/// at its invocation and at its response; without it, the operations run one after the other.
fn check(specification: &str, operations: &[Operation], order: Option<&[usize]>) -> (Report, String) {
    let sequential: Vec<usize> = (0..operations.len()).flat_map(|index| [index; 2]).collect();
    let order = order.unwrap_or(&sequential);
    let mut lines = vec![json!({"format": "tribunal-history", "version": 3}).to_string()];
    for (seq, index) in order.iter().enumerate() {
        let (process, node, function, input, output, revision) = &operations[*index];
        let mut event = match order[..seq].contains(index) {
            false => json!({"type": "invoke", "node": format!("n{node}"), "function": function, "input": input}),
            true => json!({"type": "ok", "output": output, "revision": revision}),
        };
        event["seq"] = seq.into();
        event["time_ns"] = (seq * 10_000_000).into();
        event["process"] = (*process).into();
        lines.push(event.to_string());
    }
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("history.jsonl"), lines.join("\n") + "\n").expect("a history");
    let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .args(["check", "--spec", specification, "history.jsonl"])
        .current_dir(&dir)
        .output()
        .expect("the binary runs");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let run = dir.path().join("runs/check/latest");
    let page = std::fs::read_to_string(run.join("report.html")).expect("a page");
    (Report::load(&run.join("report.json")).expect("a report"), page)
}

/// Returns the text of the elements with exactly this class in the wide picture of the first finding.
fn diagram_texts<'a>(page: &'a str, class: &str) -> Vec<&'a str> {
    let (_, picture) = page.split_once(r#"id="drawing-1""#).expect("a picture");
    let (picture, _) = picture.split_once("</svg>").expect("its end");
    let attribute = format!(r#"class="{class}""#);
    let elements = picture.split('<').filter(|element| element.contains(&attribute));
    elements
        .filter_map(|element| Some(element.split_once('>')?.1))
        .collect()
}

#[test]
fn cycle_finding_is_drawn_as_dependency_graph() {
    let txn = |client, steps: Value| (client, 1, "txn", steps.clone(), steps, None);
    let skew = [
        txn(0, json!([["r", "<x>", []], ["r", "z", []], ["append", "y", 1]])),
        txn(1, json!([["r", "y", []], ["append", "<x>", 2]])),
    ];
    let (report, page) = check("list-append", &skew, Some(&[0, 1, 0, 1]));
    let mut steps = diagram_texts(&page, "f-step wrong");
    steps.sort_unstable();
    assert_eq!(
        steps,
        ["append &lt;x&gt; 2", "append y 1", "r &lt;x&gt; → []", "r y → []"]
    );
    assert_eq!(diagram_texts(&page, "f-step"), ["r z → []"]);
    assert!(diagram_texts(&page, "name").contains(&"read-write on y"));
    assert_eq!(page.matches("<li><b>T").count(), 2, "one line for each edge");
    assert!(!page.contains("<x>"));
    assert_eq!(report.findings[0].culprits().len(), 2);
    assert_eq!(report.findings[0].lines().len(), 3);
}

#[test]
fn watch_finding_shows_missed_revision_and_only_relevant_events() {
    let put = |revision: u64| {
        let input = json!({"key": "k5", "value": revision.to_string()});
        (0, 1, "put", input, json!({}), Some(revision))
    };
    let event = |revision: u64| {
        let kv = json!(["k5", revision.to_string(), 2, revision, revision - 1, 0]);
        json!({"watch": 2, "revision": revision, "events": [{"put": kv}]})
    };
    let created = |watch: u64| json!({"watch": watch, "revision": 1, "created": true});
    let watches = json!({"watches": [{"key": "k7", "revision": 2}, {"key": "k5", "revision": 2}]});
    let responses = json!({"responses": [created(1), created(2), event(2), event(4)]});
    let history = [put(2), put(3), put(4), (1, 2, "watch", watches, responses, None)];
    let (report, page) = check("watch", &history, None);
    assert_eq!(report.verdict.headline, "watch missed an event");
    assert_eq!(diagram_texts(&page, "f-alarm middle"), ["3"]);
    assert_eq!(
        [
            diagram_texts(&page, "at").len(),
            diagram_texts(&page, "f-missing").len()
        ],
        [2, 1]
    );
    let finding = &report.findings[0];
    let label = &finding.operations[finding.culprits()[0]].label;
    assert!(label.starts_with("watch k5") && !label.contains("k7"), "{label}");
}

#[test]
fn lost_elements_are_shown_on_the_node_that_acknowledged_them() {
    let add = |node, element: u64| (0, node, "add", json!({"value": element}), Value::Null, None);
    let read = (1, 2, "read", Value::Null, json!([1, 4]), None);
    let (_, page) = check("set", &[add(1, 1), add(1, 2), add(1, 3), add(2, 4), read], None);
    assert_eq!(diagram_texts(&page, "told"), ["adds on n1", "adds on n2", "reads"]);
    assert_eq!(
        diagram_texts(&page, "f-alarm middle"),
        ["this read is missing 2 elements"]
    );
    assert!(page.contains("(2 added on n1)"));
}

#[test]
fn lock_finding_shows_overlapping_holders() {
    let grant = |client| {
        (
            client,
            1,
            "grant",
            json!({"ttl": 60}),
            json!({"lease": client, "ttl": 60}),
            None,
        )
    };
    let lock = |client| {
        let key = json!({"key": format!("lock-0/{client}")});
        (client, 1, "lock", json!({"name": "lock-0", "lease": client}), key, None)
    };
    let unlock = |client| {
        (
            client,
            1,
            "unlock",
            json!({"key": format!("lock-0/{client}")}),
            Value::Null,
            None,
        )
    };
    let history = [
        grant(1),
        grant(2),
        grant(3),
        lock(3),
        unlock(3),
        lock(1),
        lock(2),
        unlock(1),
        unlock(2),
    ];
    let (report, page) = check("lock", &history, None);
    assert_eq!(report.verdict.headline, "Two clients held lock-0 at the same time");
    assert_eq!(diagram_texts(&page, "told"), ["client 1", "client 2", "client 3"]);
    assert_eq!(
        [
            diagram_texts(&page, "bar blocked").len(),
            diagram_texts(&page, "bar ok").len()
        ],
        [2, 1]
    );
    assert_eq!(diagram_texts(&page, "f-alarm middle"), ["two holders"]);
}

#[test]
fn earliest_violation_comes_first_among_more_keys_than_findings() {
    let operation = |function, key: u32| {
        let mut input = json!({"key": format!("k{key:02}")});
        if function == "write" {
            input["value"] = 1.into();
        }
        (key, 1, function, input, Value::Null, None)
    };
    let writes = (0..20).map(|key| operation("write", key));
    let reads = [19].into_iter().chain(0..19).map(|key| operation("read", key));

    let (report, _) = check("register", &Vec::from_iter(writes.chain(reads)), None);
    let keys = Vec::from_iter(report.findings.iter().filter_map(|finding| finding.key.as_deref()));
    assert_eq!(keys[..3], ["k19", "k00", "k01"]);
}
