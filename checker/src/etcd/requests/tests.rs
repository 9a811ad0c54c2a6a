//! Goal: correct answers pass, and each kind of wrong response is named.
//! Method: short histories in the recorded format, with sequential requests unless a test says otherwise.

use tribunal_history::{AnomalyClass, Event, Outcome};

use super::*;

/// Builds a history of sequential requests. `end` is the completion after `"type":`.
fn history(steps: &[(&str, &str, &str, &str)]) -> Vec<Event> {
    let mut lines = Vec::new();
    for (index, (node, function, input, end)) in steps.iter().enumerate() {
        let seq = index * 2;
        let time = index * 2_000_000;
        lines.push(format!(
            r#"{{"type":"invoke","seq":{seq},"time_ns":{time},"process":0,"node":"{node}","function":"{function}","input":{input}}}"#
        ));
        lines.push(format!(
            r#"{{"type":{end},"seq":{},"time_ns":{},"process":0}}"#,
            seq + 1,
            time + 1_000_000
        ));
    }
    lines
        .iter()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}")))
        .collect()
}

fn check_history(steps: &[(&str, &str, &str, &str)]) -> HistoryVerdict {
    check(&history(steps), &Options::default()).expect("a history of requests")
}

/// Returns the class and the sentence of the first finding.
fn first_finding(steps: &[(&str, &str, &str, &str)]) -> (AnomalyClass, String) {
    let verdict = check_history(steps);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    let finding = &verdict.findings[0];
    (finding.class, finding.sentence.to_string())
}

const PUT: (&str, &str, &str, &str) = ("n1", "put", r#"{"key":"k1","value":"1"}"#, r#""ok","revision":2"#);
const FUTURE: &str = r#""fail","cause":{"code":"bad-revision","text":"OUT_OF_RANGE: etcdserver: mvcc: required revision is a future revision"}"#;
const COMPACTED: &str = r#""fail","cause":{"code":"bad-revision","text":"OUT_OF_RANGE: etcdserver: mvcc: required revision has been compacted"}"#;

#[test]
fn correct_responses_of_every_kind_pass() {
    let verdict = check_history(&[
        PUT,
        (
            "n2",
            "put",
            r#"{"key":"k2","value":"2","prev":true}"#,
            r#""ok","revision":3"#,
        ),
        (
            "n3",
            "range",
            r#"{"key":"k1","end":"l","limit":1}"#,
            r#""ok","revision":3,"output":{"kvs":[["k1","1",2,2,1,0]],"count":2,"more":true}"#,
        ),
        (
            "n1",
            "txn",
            r#"{"if":[{"key":"k1","of":"mod","is":"=","to":2}],"then":[{"put":{"key":"k1","value":"3","prev":true}},{"delete":{"key":"k2"}},{"range":{"key":"k1","end":"l"}}],"else":[]}"#,
            r#""ok","revision":4,"output":{"succeeded":true,"answers":[["k1","1",2,2,1,0],{"deleted":1,"prev":[]},{"kvs":[["k1","3",2,4,2,0]],"count":1}]}"#,
        ),
        (
            "n2",
            "range",
            r#"{"key":"k2","revision":3}"#,
            r#""ok","revision":4,"output":{"kvs":[["k2","2",3,3,1,0]],"count":1}"#,
        ),
        ("n2", "range", r#"{"key":"k2","revision":9}"#, FUTURE),
        ("n1", "compact", r#"{"revision":4}"#, r#""ok""#),
        ("n2", "range", r#"{"key":"k2","revision":3}"#, COMPACTED),
        ("n2", "compact", r#"{"revision":4}"#, COMPACTED),
        (
            "n2",
            "put",
            r#"{"key":"k2","ignore_value":true}"#,
            r#""fail","cause":{"code":"invalid-request","text":"INVALID_ARGUMENT: etcdserver: key not found"}"#,
        ),
        ("n2", "defragment", "{}", r#""ok""#),
    ]);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
    assert_eq!((verdict.reads, verdict.failed), (7, 4));
}

#[test]
fn reports_rejected_request_that_took_effect_and_its_observer() {
    let (class, sentence) = first_finding(&[
        PUT,
        (
            "n1",
            "txn",
            r#"{"if":[],"then":[{"range":{"key":"k1","revision":99}},{"put":{"key":"k1","value":"7"}}],"else":[]}"#,
            FUTURE,
        ),
        (
            "n1",
            "range",
            r#"{"key":"k1"}"#,
            r#""ok","revision":2,"output":{"kvs":[["k1","1",2,2,1,0]],"count":1}"#,
        ),
        (
            "n2",
            "range",
            r#"{"key":"k1"}"#,
            r#""ok","revision":3,"output":{"kvs":[["k1","7",2,3,2,0]],"count":1}"#,
        ),
    ]);
    assert_eq!(class, AnomalyClass::FailedTookEffect);
    let start = "n1 rejected txn(get k1 at revision 99; put k1 = 7) at 0.003 s";
    assert!(
        sentence.starts_with(start) && sentence.contains("n2 returned k1 = 7"),
        "{sentence}"
    );
}

#[test]
fn detects_successful_read_of_compacted_revision() {
    let (class, sentence) = first_finding(&[
        PUT,
        ("n1", "put", r#"{"key":"k1","value":"2"}"#, r#""ok","revision":3"#),
        ("n1", "compact", r#"{"revision":3}"#, r#""ok""#),
        (
            "n2",
            "range",
            r#"{"key":"k1","revision":2}"#,
            r#""ok","revision":3,"output":{"kvs":[],"count":0}"#,
        ),
    ]);
    assert_eq!(class, AnomalyClass::WrongAnswer);
    assert!(
        sentence.contains("all revisions before 3 had been compacted"),
        "{sentence}"
    );
}

#[test]
fn wrong_response_finding_includes_expected_response() {
    let wrong = |function: &'static str, input: &'static str, end: &'static str| {
        let (class, sentence) = first_finding(&[PUT, ("n2", function, input, end)]);
        assert_eq!(class, AnomalyClass::WrongAnswer, "{sentence}");
        sentence
    };
    for (input, end, why) in [
        (
            r#"{"key":"k1"}"#,
            r#""ok","revision":2,"output":{"kvs":[],"count":0}"#,
            r#"k1 was "1" (revision 2, version 1), but it is missing"#,
        ),
        (
            r#"{"key":"k1"}"#,
            r#""ok","revision":2,"output":{"kvs":[["k1","1",2,2,2,0]],"count":1}"#,
            r#"is returned as "1" (revision 2, version 2)"#,
        ),
        (
            r#"{"key":"k1","revision":5}"#,
            r#""ok","revision":2,"output":{"kvs":[],"count":0}"#,
            "revision 5 did not exist yet",
        ),
        (r#"{"key":"k1","revision":2}"#, FUTURE, "revision 2 already existed"),
        (r#"{"key":"k1","revision":1}"#, COMPACTED, "had not been compacted"),
    ] {
        let sentence = wrong("range", input, end);
        assert!(sentence.contains(why), "{sentence}");
    }
    let sentence = wrong(
        "txn",
        r#"{"if":[{"key":"k1","of":"value","is":"=","to":"1"}],"then":[],"else":[]}"#,
        r#""ok","revision":2,"output":{"succeeded":false,"answers":[]}"#,
    );
    assert!(
        sentence.contains("conditions hold, but it took the `else` branch"),
        "{sentence}"
    );
}

#[test]
fn revisions_must_be_unique_and_monotonic() {
    let twice = ("n2", "put", r#"{"key":"k2","value":"2"}"#, r#""ok","revision":2"#);
    let (class, sentence) = first_finding(&[PUT, twice]);
    assert_eq!(class, AnomalyClass::RevisionContract);
    assert!(
        sentence.starts_with("Revision 2 was assigned twice: n1 assigned it to put k1 = 1"),
        "{sentence}"
    );
    let old = (
        "n2",
        "range",
        r#"{"key":"k1"}"#,
        r#""ok","revision":1,"output":{"kvs":[],"count":0}"#,
    );
    assert_eq!(first_finding(&[PUT, old]).0, AnomalyClass::StaleRead);
    let old = (
        "n2",
        "range",
        r#"{"key":"k1","serializable":true}"#,
        r#""ok","revision":1,"output":{"kvs":[],"count":0}"#,
    );
    assert_eq!(check_history(&[PUT, old]).outcome, Outcome::Pass, "it may be old");
    let gap = ("n2", "put", r#"{"key":"k2","value":"2"}"#, r#""ok","revision":4"#);
    let (class, sentence) = first_finding(&[PUT, gap]);
    assert!(
        class == AnomalyClass::RevisionContract && sentence.contains("No request created revision 3"),
        "{sentence}"
    );
}

/// An indeterminate request fills a gap: at its exact position if its value was seen, and otherwise by leaving its keys
/// open.
#[test]
fn revision_gap_must_be_explained_by_indeterminate_request() {
    let lost = ("n1", "put", r#"{"key":"k1","value":"5"}"#, r#""info""#);
    let after = |value: &str| format!(r#""ok","revision":4,"output":{{"kvs":[["k1","{value}",2,3,2,0]],"count":1}}"#);
    let next = ("n2", "put", r#"{"key":"k2","value":"2"}"#, r#""ok","revision":4"#);
    let read =
        |end: String| check_history(&[PUT, lost, next, ("n3", "range", r#"{"key":"k1"}"#, end.as_str())]).outcome;
    assert_eq!(read(after("5")), Outcome::Pass);
    assert_eq!(read(after("1")), Outcome::Fail, "that is not what the request wrote");
    assert_eq!(
        check_history(&[PUT, lost, next]).outcome,
        Outcome::Pass,
        "the key was never read"
    );
    assert_eq!(check_history(&[PUT, lost]).outcome, Outcome::Pass, "it never happened");
}

/// A request keeps the value that an indeterminate one put, so the value is of the first and its mod revision of the
/// second.
/// Two requests may have made revision 3, and the search begins with the first. But only after the second does the third
/// one put what is read.
#[test]
fn indeterminate_request_may_determine_effect_of_later_one() {
    const LOST: &str = r#""info","cause":{"code":"timeout","text":"no answer"}"#;
    let verdict = check_history(&[
        PUT,
        ("n1", "put", r#"{"key":"k1","value":"3"}"#, LOST),
        ("n1", "put", r#"{"key":"k1","value":"9"}"#, LOST),
        (
            "n1",
            "txn",
            r#"{"if":[{"key":"k1","of":"value","is":">","to":"5"}],"then":[{"put":{"key":"k2","value":"2"}}],"else":[{"put":{"key":"k3","value":"4"}}]}"#,
            LOST,
        ),
        ("n1", "put", r#"{"key":"k1","value":"7"}"#, r#""ok","revision":5"#),
        (
            "n1",
            "range",
            r#"{"key":"k1","end":"k3"}"#,
            r#""ok","revision":5,"output":{"kvs":[["k1","7",2,5,3,0],["k2","2",4,4,1,0]],"count":2}"#,
        ),
    ]);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
}

#[test]
fn put_that_keeps_value_may_change_its_revision() {
    let lost = ("n1", "put", r#"{"key":"k1","value":"5"}"#, r#""info""#);
    let kept = (
        "n2",
        "put",
        r#"{"key":"k1","ignore_value":true}"#,
        r#""ok","revision":4"#,
    );
    let read = (
        "n3",
        "range",
        r#"{"key":"k1"}"#,
        r#""ok","revision":4,"output":{"kvs":[["k1","5",2,4,3,0]],"count":1}"#,
    );
    assert_eq!(check_history(&[PUT, lost, kept, read]).outcome, Outcome::Pass);
}

#[test]
fn acknowledged_write_that_disappears_is_lost_write() {
    let empty = |end| ("n2", "range", r#"{"key":"k1"}"#, end);
    let reused = ("n2", "put", r#"{"key":"k2","value":"2"}"#, r#""ok","revision":2"#);
    let (class, sentence) = first_finding(&[PUT, reused, empty(r#""ok","revision":2,"output":{"kvs":[],"count":0}"#)]);
    assert_eq!(class, AnomalyClass::LostWrite, "{sentence}");

    let absent = empty(r#""ok","revision":1,"output":{"kvs":[],"count":0}"#);
    let present = empty(r#""ok","revision":2,"output":{"kvs":[["k1","1",2,2,1,0]],"count":1}"#);
    let at_the_end = |reads: [(&str, &str, &str, &str); 2]| {
        let mut events = history(&[PUT, ("n1", "defragment", "{}", r#""ok""#), reads[0], reads[1]]);
        let phase = r#"{"type":"phase","seq":2,"time_ns":2000000,"phase":"final-reads"}"#;
        events.splice(2..4, [serde_json::from_str(phase).expect("an event")]);
        check(&events, &Options::default()).expect("a history").findings[0].class
    };
    assert_eq!(at_the_end([absent, absent]), AnomalyClass::LostWrite);
    assert_eq!(at_the_end([absent, present]), AnomalyClass::StaleRead);
}

#[test]
fn history_without_successful_writes_is_untested() {
    let refused = r#""fail","cause":{"code":"not-connected","text":"connection refused"}"#;
    let mut steps = vec![("n1", "put", r#"{"key":"k1","value":"1"}"#, refused); WRITES_MIN];
    steps.push((
        "n2",
        "range",
        r#"{"key":"k1"}"#,
        r#""ok","revision":1,"output":{"kvs":[],"count":0}"#,
    ));
    assert_eq!(check_history(&steps).outcome, Outcome::Vacuous);
}

#[test]
fn validation_error_for_valid_request_is_violation() {
    for (message, malformed) in [
        ("key is not provided", r#"{"key":"","value":"2"}"#),
        ("value is provided", r#"{"key":"k1","value":"2","ignore_value":true}"#),
        ("lease is provided", r#"{"key":"k1","lease":7,"ignore_lease":true}"#),
    ] {
        let end = format!(r#""fail","cause":{{"code":"unknown","text":"INVALID_ARGUMENT: etcdserver: {message}"}}"#);
        let (class, _) = first_finding(&[PUT, ("n1", "put", r#"{"key":"k1","value":"2"}"#, &end)]);
        assert_eq!(class, AnomalyClass::WrongAnswer, "{message}");
        assert_eq!(
            check_history(&[PUT, ("n1", "put", malformed, &end)]).findings,
            [],
            "{message}"
        );
    }
}
