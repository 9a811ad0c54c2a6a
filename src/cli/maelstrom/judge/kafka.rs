//! Logs with offsets: each offset has one message and each message one offset, polls go forward from their starting
//! offset and skip no existing message, and acknowledged messages are not lost.
//!
//! An acknowledged message that was never polled is lost only if
//! a later one of its key was polled: polls need not be recent.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{AnomalyClass, Ending, Fields, Finding, Operation, Outcome, Value};

use super::{FINDINGS_MAX, History, Judged, brief, finding, safety};
use tribunal_runner::judge::counted;

const ID: &str = "kafka";

/// A kind of violation: its name in the report, and the class of its findings.
type Kind = (&'static str, AnomalyClass);

const NOT_SENT: Kind = ("message that was not sent", AnomalyClass::PhantomValue);
const TWO_MESSAGES: Kind = ("offset with two messages", AnomalyClass::WrongAnswer);
const TWO_OFFSETS: Kind = ("message with two offsets", AnomalyClass::DuplicateElements);
const LOST: Kind = ("lost message", AnomalyClass::LostWrite);
const WENT_BACK: Kind = ("poll that went back", AnomalyClass::SessionGuarantee);
const SKIPPED: Kind = ("poll that skipped", AnomalyClass::SessionGuarantee);
const NOT_COMMITTED: Kind = ("offset that nobody committed", AnomalyClass::WrongAnswer);

/// The log of a key, as far as the history shows it.
#[derive(Default)]
struct Log<'a> {
    /// The message at each offset, with the first operation that shows it.
    messages: BTreeMap<i64, (&'a Value, &'a Operation)>,
    /// The offset of each message.
    offsets: BTreeMap<&'a Value, i64>,
    /// Offsets that were polled.
    polled: BTreeSet<i64>,
    sends: BTreeMap<&'a Value, &'a Operation>,
}

/// The violations, by kind.
#[derive(Default)]
struct Wrong {
    findings: Vec<Finding>,
    counts: BTreeMap<&'static str, usize>,
}

impl Wrong {
    /// Adds a violation; only the first few of a kind become findings.
    fn note(&mut self, (kind, class): Kind, sentence: String, operations: &[&Operation]) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        if *count <= FINDINGS_MAX {
            self.findings.push(finding(ID, class, sentence, operations));
        }
    }
}

/// Returns the map in the field `name`; empty if there is none.
fn fields(value: &Value, name: &str) -> Fields {
    match value.get(name) {
        Some(Value::Map(fields)) => fields.clone(),
        _ => Fields::new(),
    }
}

/// The result of a poll for one key.
struct Polled<'a> {
    key: &'a str,
    /// The requested offset.
    from: i64,
    /// The offsets and messages, in the order of the answer.
    messages: Vec<(i64, &'a Value)>,
}

fn polled(poll: &Operation) -> Vec<Polled<'_>> {
    let requested = fields(&poll.input, "offsets");
    let Some(Value::Map(by_key)) = poll.output.get("messages") else {
        return Vec::new();
    };
    by_key
        .iter()
        .map(|(key, messages)| {
            let pairs = messages.as_elements().unwrap_or_default().iter();
            let messages: Vec<_> = pairs
                .filter_map(|pair| match pair.as_elements()? {
                    [Value::Int(offset), message] => Some((*offset, message)),
                    _ => None,
                })
                .collect();
            let first = messages.first().map_or(0, |(offset, _)| *offset);
            Polled {
                key,
                from: requested.get(key).and_then(Value::as_int).unwrap_or(first),
                messages,
            }
        })
        .collect()
}

/// Judges the history of logs.
pub fn judge(history: &History<'_>) -> Judged {
    let mut wrong = Wrong::default();
    let logs = logs(history, &mut wrong);
    lost(&logs, history, &mut wrong);
    for poll in history.of("poll").filter(|poll| poll.ending == Ending::Ok) {
        order(poll, &logs, &mut wrong);
    }
    committed(history, &mut wrong);

    let sent = history.of("send").filter(|send| send.ending == Ending::Ok).count();
    let polled: usize = logs.values().map(|log| log.polled.len()).sum();
    let unseen = logs.values().flat_map(|log| {
        let acknowledged = log.sends.values().filter(|send| send.ending == Ending::Ok);
        acknowledged.filter(|send| offset(send).is_some_and(|offset| !log.polled.contains(&offset)))
    });
    let unseen = match unseen.count() {
        0 => String::new(),
        unseen => format!(", {unseen} of them never"),
    };
    let (outcome, detail) = match (wrong.counts.is_empty(), polled) {
        (false, _) => {
            let kinds = wrong.counts.iter().map(|(kind, count)| format!("{count} × {kind}"));
            (Outcome::Fail, kinds.collect::<Vec<_>>().join(", "))
        }
        (true, 0) => (Outcome::Vacuous, "no message was polled".to_owned()),
        (true, _) => {
            let detail = format!(
                "{} acknowledged, {polled} polled{unseen}, on {}",
                counted(sent, "message"),
                counted(logs.len(), "key")
            );
            (Outcome::Pass, detail)
        }
    };
    wrong
        .findings
        .sort_by_key(|finding| finding.class != AnomalyClass::LostWrite);
    Judged {
        properties: vec![safety(ID, "Logs keep every message in its order", outcome, detail)],
        findings: wrong.findings,
    }
}

fn offset(send: &Operation) -> Option<i64> {
    send.output.get("offset")?.as_int()
}

/// Combines the results of sends and polls for each key.
fn logs<'a>(history: &History<'a>, wrong: &mut Wrong) -> BTreeMap<&'a str, Log<'a>> {
    let mut logs: BTreeMap<&str, Log<'_>> = BTreeMap::new();
    let mut observed = Vec::new();
    for send in history.of("send") {
        let Some(key) = send.input.get("key").and_then(Value::as_text) else {
            continue;
        };
        let Some(message) = send.input.get("message") else {
            continue;
        };
        logs.entry(key).or_default().sends.insert(message, send);
        observed.extend(offset(send).map(|offset| (key, offset, message, send)));
    }
    for poll in history.of("poll").filter(|poll| poll.ending == Ending::Ok) {
        for Polled { key, messages, .. } in polled(poll) {
            for (offset, message) in messages {
                let log = logs.entry(key).or_default();
                log.polled.insert(offset);
                observed.push((key, offset, message, poll));
                let send = log.sends.get(message).copied();
                if send.is_none_or(|send| send.ending == Ending::Fail) && !log.offsets.contains_key(message) {
                    log.offsets.insert(message, offset);
                    let sentence = format!(
                        "{} has message {} at offset {offset} of key {key}, which {}.",
                        poll.node,
                        brief(message),
                        if send.is_some() {
                            "was refused for good"
                        } else {
                            "nobody sent"
                        }
                    );
                    let operations: Vec<&Operation> = send.into_iter().chain([poll]).collect();
                    wrong.note(NOT_SENT, sentence, &operations);
                }
            }
        }
    }
    for (key, offset, message, by) in observed {
        let log = logs.entry(key).or_default();
        let (known, first) = *log.messages.entry(offset).or_insert((message, by));
        if known != message {
            let sentence = format!(
                "Offset {offset} of key {key} has two messages: {} by {}, and {} by {}.",
                brief(known),
                first.node,
                brief(message),
                by.node
            );
            wrong.note(TWO_MESSAGES, sentence, &[first, by]);
            continue;
        }
        let before = *log.offsets.entry(message).or_insert(offset);
        if before != offset {
            let first = log.messages.get(&before).map_or(by, |(_, first)| *first);
            let sentence = format!(
                "Message {} of key {key} has two offsets: {before} and {offset}.",
                brief(message)
            );
            wrong.note(TWO_OFFSETS, sentence, &[first, by]);
        }
    }
    logs
}

/// Finds acknowledged messages that are in no poll, although later ones are.
fn lost(logs: &BTreeMap<&str, Log<'_>>, history: &History<'_>, wrong: &mut Wrong) {
    for (key, log) in logs {
        let Some(last) = log.polled.last() else { continue };
        let acknowledged = log.sends.iter().filter(|(_, send)| send.ending == Ending::Ok);
        for (message, send) in acknowledged {
            let Some(offset) = offset(send).filter(|offset| offset < last && !log.polled.contains(offset)) else {
                continue;
            };
            let has_later = |poll: &&Operation| {
                let polled = polled(poll);
                let mut found = polled.iter().filter(|polled| polled.key == *key);
                found.any(|polled| polled.messages.iter().any(|(polled, _)| *polled > offset))
            };
            // Only violations that become findings need the poll that shows them.
            let is_reported = wrong.counts.get(LOST.0).is_none_or(|count| *count < FINDINGS_MAX);
            let polls = history.of("poll").filter(|poll| poll.ending == Ending::Ok);
            let shown = polls.filter(|_| is_reported).find(has_later);
            let sentence = format!(
                "Message {} was acknowledged by {} at offset {offset} of key {key}, and no poll has it, but polls have \
                 later offsets.",
                brief(message),
                send.node
            );
            let operations: Vec<&Operation> = [*send].into_iter().chain(shown).collect();
            wrong.note(LOST, sentence, &operations);
        }
    }
}

/// Checks that a poll goes forward from its starting offset, and skips no existing message.
fn order(poll: &Operation, logs: &BTreeMap<&str, Log<'_>>, wrong: &mut Wrong) {
    for Polled { key, from, messages } in polled(poll) {
        let Some(log) = logs.get(key) else { continue };
        let mut next = from;
        for (offset, _) in messages {
            if offset < next {
                let sentence = format!(
                    "{} went back: a poll of key {key} that was to go on at offset {next} has offset {offset}.",
                    poll.node
                );
                wrong.note(WENT_BACK, sentence, &[poll]);
            } else if let Some((skipped, (_, by))) = log.messages.range(next..offset).next()
                && log.polled.contains(skipped)
            {
                let sentence = format!(
                    "{} skipped offset {skipped} of key {key}: a poll went on at offset {offset}.",
                    poll.node
                );
                wrong.note(SKIPPED, sentence, &[by, poll]);
            }
            next = offset.saturating_add(1);
        }
    }
}

/// Finds committed offsets that no client committed: a client that starts there misses messages.
fn committed(history: &History<'_>, wrong: &mut Wrong) {
    let mut highest: BTreeMap<String, i64> = BTreeMap::new();
    let mut commits = history.of("commit_offsets").peekable();
    let mut lists: Vec<&Operation> = history.of("list_committed_offsets").collect();
    lists.retain(|list| list.ending == Ending::Ok);
    lists.sort_by_key(|list| list.completed);
    for list in lists {
        while let Some(commit) = commits.next_if(|commit| Some(commit.invoked) < list.completed) {
            for (key, offset) in fields(&commit.input, "offsets").iter() {
                let known = highest.entry(key.to_owned()).or_insert(i64::MIN);
                *known = (*known).max(offset.as_int().unwrap_or(i64::MIN));
            }
        }
        for (key, offset) in fields(&list.output, "offsets").iter() {
            let offset = offset.as_int().unwrap_or(0);
            // A store may return 0 for a key without a committed offset.
            if offset > highest.get(key).copied().unwrap_or(0).max(0) {
                let sentence = format!(
                    "{} says that offset {offset} of key {key} was committed, but nobody had committed so much.",
                    list.node
                );
                wrong.note(NOT_COMMITTED, sentence, &[list]);
            }
        }
    }
}
