//! Tests each guarantee with a watch that satisfies it and one that violates it.

use tribunal_history::Outcome;

use super::*;

/// Revisions 2 to 6: put `k1 = 1`, put `k2 = 2`, a transaction that changes both, delete `k1`, put `k3 = 6`. Then a
/// compaction at 3.
const CHANGES: [&str; 6] = [
    r#"put | {"key":"k1","value":"1"} | null | 2"#,
    r#"put | {"key":"k2","value":"2"} | null | 3"#,
    r#"txn | {"if":[],"then":[{"put":{"key":"k1","value":"4"}},{"delete":{"key":"k2","prev":true}}],"else":[]} | {"succeeded":true,"answers":[null,{"deleted":1,"prev":[["k2","2",3,3,1,0]]}]} | 4"#,
    r#"delete | {"key":"k1","prev":true} | {"deleted":1,"prev":[["k1","4",2,4,2,0]]} | 5"#,
    r#"put | {"key":"k3","value":"6"} | null | 6"#,
    r#"compact | {"revision":3} | null | 6"#,
];

const E2: &str = r#"{"put":["k1","1",2,2,1,0]}"#;
const E3: &str = r#"{"put":["k2","2",3,3,1,0]}"#;
const E4: &str =
    r#"{"put":["k1","4",2,4,2,0],"prev":["k1","1",2,2,1,0]},{"delete":["k2",4],"prev":["k2","2",3,3,1,0]}"#;
const E5: &str = r#"{"delete":["k1",5],"prev":["k1","4",2,4,2,0]}"#;
const E6: &str = r#"{"put":["k3","6",6,6,1,0]}"#;

/// Checks the changes followed by more operations, each a line of function, input, output and revision.
fn check_history(more: &[String]) -> HistoryVerdict {
    let changes = CHANGES.iter().map(|line| (*line).to_owned());
    let mut text = Vec::new();
    for (index, line) in changes.chain(more.iter().cloned()).enumerate() {
        let parts: Vec<&str> = line.split(" | ").collect();
        let [function, input, output, revision] = parts[..] else {
            panic!("{line}")
        };
        let seq = index * 2;
        let time = index * 1_000_000;
        text.push(format!(
            r#"{{"type":"invoke","seq":{seq},"time_ns":{time},"process":0,"node":"n1","function":"{function}","input":{input}}}"#
        ));
        // A final watch lasts a second.
        let time = time + if input.contains("until") { 1_000_000_000 } else { 0 };
        text.push(format!(
            r#"{{"type":"ok","seq":{},"time_ns":{time},"process":0,"output":{output},"revision":{revision}}}"#,
            seq + 1
        ));
    }
    let events: Vec<Event> = text
        .iter()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}")))
        .collect();
    check(&events, &Options::default()).expect("a history of watches")
}

/// Builds a watch with its responses after the creation.
fn watch(input: &str, responses: &[String]) -> String {
    let created = r#"{"watch":1,"revision":6,"created":true}"#.to_owned();
    let all: Vec<String> = std::iter::once(created).chain(responses.iter().cloned()).collect();
    format!(
        r#"watch | {{"watches":[{input}],"ms":100}} | {{"responses":[{}]}} | 0"#,
        all.join(",")
    )
}

/// Returns the finding about a watch of all keys from a revision on.
fn watch_finding(from: i64, responses: &[String]) -> Option<(AnomalyClass, String)> {
    let input = format!(r#"{{"key":"k0","end":"l","revision":{from},"prev":true}}"#);
    let verdict = check_history(&[watch(&input, responses)]);
    let finding = verdict.findings.into_iter().next()?;
    Some((finding.class, finding.sentence.into()))
}

fn events(events: &[&str]) -> String {
    format!(r#"{{"watch":1,"revision":6,"events":[{}]}}"#, events.join(","))
}

fn progress(revision: i64) -> String {
    format!(r#"{{"watch":-1,"revision":{revision}}}"#)
}

fn anomaly_class(from: i64, responses: &[String]) -> Option<AnomalyClass> {
    watch_finding(from, responses).map(|(class, _)| class)
}

#[test]
fn watch_receiving_all_events_passes() {
    let responses = [events(&[E2, E3, E4, E5]), events(&[E6]), progress(6)];
    assert_eq!(watch_finding(2, &responses), None);
    assert_eq!(
        watch_finding(3, &[events(&[E3, E4]), progress(4), events(&[E5, E6])]),
        None
    );
    assert_eq!(watch_finding(2, &[]), None, "it may have been on its way");
    let verdict = check_history(&[watch(r#"{"key":"k0","end":"l","revision":2}"#, &responses)]);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
}

#[test]
fn detects_out_of_order_events() {
    let (class, sentence) = watch_finding(5, &[events(&[E6]), events(&[E5])]).expect("out of order");
    assert_eq!(class, AnomalyClass::WatchOutOfOrder);
    assert_eq!(
        sentence,
        "A watch on k0 and all later keys with the prefix k from revision 5 (opened on n1 at 0.006 s) received the \
         event at revision 5 (k1 deleted) out of order, after revision 6."
    );
}

#[test]
fn detects_duplicate_events() {
    let again = [events(&[E5, E6]), events(&[E6])];
    assert_eq!(anomaly_class(5, &again), Some(AnomalyClass::WatchRepeatedEvent));
}

#[test]
fn detects_revision_split_across_responses() {
    let (put, deleted) = E4.split_once(",{\"delete\"").expect("two events");
    let deleted = format!("{{\"delete\"{deleted}");
    let torn = [events(&[E3, put]), events(&[&deleted, E5])];
    assert_eq!(anomaly_class(3, &torn), Some(AnomalyClass::WatchSplitRevision));
    let half = [events(&[E3, put, E5])];
    assert_eq!(anomaly_class(3, &half), Some(AnomalyClass::WatchSplitRevision));
    let fragment = events(&[E3, put]).replace("\"events\"", "\"fragment\":true,\"events\"");
    let allowed = r#"{"key":"k0","end":"l","revision":3,"prev":true,"fragment":true}"#;
    // In the second case, the rest was still on its way.
    for responses in [&[fragment.clone(), events(&[&deleted, E5])][..], &[fragment]] {
        assert_eq!(check_history(&[watch(allowed, responses)]).findings, []);
        assert_eq!(
            anomaly_class(3, responses),
            Some(AnomalyClass::WatchSplitRevision),
            "not requested"
        );
    }
}

#[test]
fn detects_event_after_watch_cancellation() {
    let canceled = r#"{"watch":1,"revision":6,"canceled":true}"#.to_owned();
    let sentence = watch_finding(2, &[events(&[E2]), canceled.clone(), events(&[E3])])
        .expect("a violation")
        .1;
    assert!(sentence.contains("after the server had confirmed"), "{sentence}");
    let before = watch_finding(2, &[events(&[E2]), events(&[E3]), canceled]);
    assert!(before.is_none_or(|(_, sentence)| !sentence.contains("after the server had confirmed")));
}

#[test]
fn detects_skipped_events() {
    let (class, sentence) = watch_finding(3, &[events(&[E3, E4]), events(&[E6])]).expect("missed");
    assert_eq!(class, AnomalyClass::WatchMissedEvent);
    assert!(
        sentence.ends_with("the event at revision 5 (k1 deleted), although it received revision 6."),
        "{sentence}"
    );
}

#[test]
fn resumed_watch_must_receive_all_uncompacted_events() {
    assert_eq!(anomaly_class(5, &[events(&[E6])]), Some(AnomalyClass::WatchNotResumed));
    let compacted = |revision: i64| format!(r#"{{"watch":1,"revision":6,"canceled":true,"compacted":{revision}}}"#);
    assert_eq!(
        anomaly_class(3, &[compacted(3)]),
        Some(AnomalyClass::WatchNotResumed),
        "3 can be watched"
    );
    assert_eq!(anomaly_class(2, &[compacted(3)]), None);
    assert_eq!(
        anomaly_class(2, &[compacted(3), progress(6)]),
        None,
        "the progress of others"
    );
}

#[test]
fn watch_from_current_revision_may_start_early_but_not_skip_events() {
    assert_eq!(anomaly_class(0, &[events(&[E6])]), None);
    assert!(anomaly_class(0, &[events(&[E3]), events(&[E6])]).is_some());
    let impossible = events(&[r#"{"delete":["k1",0]}"#]);
    assert_eq!(anomaly_class(0, &[impossible]), Some(AnomalyClass::WatchBeforeStart));
}

#[test]
fn detects_event_before_start_revision() {
    assert_eq!(
        anomaly_class(6, &[events(&[E5, E6])]),
        Some(AnomalyClass::WatchBeforeStart)
    );
    assert_eq!(anomaly_class(20, &[progress(6)]), Some(AnomalyClass::WatchBeforeStart));
    assert_eq!(
        anomaly_class(7, &[progress(6)]),
        None,
        "it knows all up to there, which is nothing"
    );
}

#[test]
fn detects_progress_notification_ahead_of_events() {
    let ahead = [events(&[E3]), progress(5), events(&[E4, E5])];
    assert_eq!(anomaly_class(3, &ahead), Some(AnomalyClass::WatchProgressAhead));
    assert_eq!(
        anomaly_class(3, &[events(&[E3]), progress(4)]),
        Some(AnomalyClass::WatchProgressAhead)
    );
}

#[test]
fn prev_kv_must_match_previous_key_state() {
    let wrong = |prev: &str| {
        let (event, _) = E5.split_once(",\"prev\"").expect("with the key before");
        anomaly_class(5, &[events(&[&format!("{event},\"prev\":{prev}}}")])])
    };
    assert_eq!(wrong(r#"["k1","4",2,4,2,0]"#), None);
    let is_wrong = Some(AnomalyClass::WatchWrongPrevious);
    assert_eq!(wrong(r#"["k1","1",2,2,1,0]"#), is_wrong, "an older value");
    assert_eq!(wrong(r#"["k1","7",2,4,2,0]"#), is_wrong, "another value");
    assert_eq!(wrong(r#"["k1","",0,5,0,0]"#), is_wrong, "itself");
}

#[test]
fn event_must_match_a_real_change_and_the_watch_request() {
    let is_wrong = Some(AnomalyClass::WrongAnswer);
    assert_eq!(
        anomaly_class(6, &[events(&[&E6.replace("\"6\"", "\"9\"")])]),
        is_wrong,
        "another value"
    );
    assert_eq!(
        anomaly_class(6, &[events(&[E6, &E6.replace("k3", "k4")])]),
        is_wrong,
        "another key"
    );
    let outside = check_history(&[watch(r#"{"key":"k1","revision":6}"#, &[events(&[E6])])]);
    assert_eq!(outside.findings[0].class, AnomalyClass::WrongAnswer);
    let unwanted = check_history(&[watch(
        r#"{"key":"k3","revision":6,"without":["put"]}"#,
        &[events(&[E6])],
    )]);
    assert_eq!(unwanted.findings[0].class, AnomalyClass::WrongAnswer);
}

#[test]
fn list_plus_later_events_must_equal_next_list() {
    let list = |revision: i64, kvs: &str| {
        format!(
            r#"range | {{"key":"k0","end":"l","revision":{revision}}} | {{"kvs":[{kvs}],"count":{}}} | 6"#,
            kvs.matches('[').count()
        )
    };
    let watched = |events: String| watch(r#"{"key":"k0","end":"l","revision":4}"#, &[events]);
    let first = list(3, r#"["k1","1",2,2,1,0],["k2","2",3,3,1,0]"#);
    let last = list(6, r#"["k3","6",6,6,1,0]"#);
    let verdict = check_history(&[first.clone(), last, watched(events(&[E4, E5, E6]))]);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
    assert!(verdict.detail.as_str().contains("; 1 list "), "{}", verdict.detail);
    // No known request changed this key, so it only appears in the list.
    let other = list(6, r#"["k3","6",6,6,1,0],["k5","",0,0,0,0]"#);
    let verdict = check_history(&[first, other, watched(events(&[E4, E5, E6]))]);
    let sentences: Vec<&str> = verdict
        .findings
        .iter()
        .map(|finding| finding.sentence.as_str())
        .collect();
    assert!(
        sentences.iter().any(|one| one.contains("k5 was absent")),
        "{sentences:?}"
    );
}

#[test]
fn prev_kv_may_be_missing_only_after_compaction() {
    let bare = events(&[r#"{"delete":["k1",5]}"#]);
    let (class, sentence) = watch_finding(5, std::slice::from_ref(&bare)).expect("revision 4 can be read");
    assert_eq!(class, AnomalyClass::WatchWrongPrevious, "{sentence}");
    let input = r#"{"key":"k0","end":"l","revision":5,"prev":true}"#;
    let compaction = r#"compact | {"revision":5} | null | 6"#.to_owned();
    assert_eq!(
        check_history(&[compaction, watch(input, std::slice::from_ref(&bare))]).outcome,
        Outcome::Pass
    );
    let canceled = watch(input, &[bare]).replace(r#""ms""#, r#""cancel":true,"ms""#);
    assert_eq!(check_history(&[canceled]).outcome, Outcome::Pass);
}

#[test]
fn watches_that_deliver_nothing_never_pass() {
    let input = r#"{"key":"k0","end":"l","revision":6}"#;
    let silent = check_history(&[watch(input, &[])]);
    assert_eq!(silent.outcome, Outcome::Vacuous, "{}", silent.detail);
    let last = |responses: &[String]| watch(input, responses).replace(r#""ms":100"#, r#""ms":1000,"until":6"#);
    let after_silence = |streams: usize, then: &[String]| {
        let mut all = vec![watch(input, &[events(&[E6])])];
        all.extend(std::iter::repeat_n(last(&[]), streams).chain(then.iter().cloned()));
        check_history(&all).outcome
    };
    assert_eq!(
        after_silence(2, &[]),
        Outcome::Vacuous,
        "the run may have been interrupted"
    );
    assert_eq!(after_silence(6, &[]), Outcome::Fail);
    assert_eq!(
        after_silence(6, &[last(&[events(&[E6])])]),
        Outcome::Pass,
        "it was only late"
    );
}

#[test]
fn rejects_malformed_watch_record() {
    let line = r#"{"type":"invoke","seq":0,"time_ns":0,"process":0,"node":"n1","function":"watch","input":{}}"#;
    let end = r#"{"type":"ok","seq":1,"time_ns":1,"process":0,"output":7}"#;
    let events = [line, end].map(|line| serde_json::from_str::<Event>(line).expect("an event"));
    let error = check(&events, &Options::default()).expect_err("no watch").to_string();
    assert!(error.contains("in the format of the `watch` workload"), "{error}");
}
