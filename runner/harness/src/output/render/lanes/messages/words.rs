//! Describes messages, in the steps of the lanes and in the story.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::text::{grouped, listed, plural};
use tribunal_history::time::moment;
use tribunal_history::{DrawnOperation, NodeId};
use tribunal_reports::{Arrow, ArrowKind, duration};
use tribunal_secrets::hide_truncated;

use super::Burst;
use super::transfer::Transfer;

/// The number of kinds of messages that one step names.
const KINDS_MAX: usize = 3;

const LABEL_CHARS_MAX: usize = 60;

/// The time that the messages of a step must span for it to state their end.
const SPAN_NS_MIN: u64 = 20_000_000;

/// The most recent thing that a node can have learned from a peer during an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum News {
    NewReply,
    /// It may be the reply to a new request.
    NewFromServer,
    OldReply,
    NewMessage,
    OldMessage,
    Nothing,
}

pub(super) fn describe_step(burst: &Burst<'_>) -> String {
    let Arrow { from, to, kind } = burst.arrow;
    let contents = describe_contents(&burst.transfers, kind == ArrowKind::Answered);
    let first = burst.transfers[0];
    let all = || burst.transfers.iter();

    let mut text = match kind {
        ArrowKind::Late => format!("{to} received from {from}, {}: {contents}", describe_delay(burst)),
        ArrowKind::Held => {
            let fate = match first.pause {
                Some(_) => format!("unread until {to} resumed at"),
                None => "held up until".to_owned(),
            };
            let arrival = moment(first.received_ns().unwrap_or_default());
            format!("{from} sent to {to}, {fate} {arrival}: {contents}")
        }
        ArrowKind::Lost if all().all(|one| one.message.is_refused) => {
            format!("{from} sent to {to}, which had closed the connection: {contents}")
        }
        ArrowKind::Lost => format!("{from} sent to {to}, never received: {contents}"),
        ArrowKind::Delivered => format!("{to} received from {from}: {contents}"),
        ArrowKind::Answered => format!("{from} asked {to}, which replied: {contents}"),
    };

    // The row has the time of the first message.
    let last_ns = all().map(|one| one.message.sent_ns).max().unwrap_or_default();
    if last_ns > burst.time_ns + SPAN_NS_MIN {
        text += &format!(", the last sent at {}", moment(last_ns));
    }

    let is_stale = match kind {
        ArrowKind::Late => true,
        ArrowKind::Delivered => burst.predates_ns.is_some() || all().any(|one| one.has_late_request),
        _ => false,
    };
    let requests = describe_times(all().filter_map(|one| one.message.request_sent_ns));
    if let Some(times) = requests.filter(|_| is_stale) {
        text += &format!("; {to} had asked {times}");
        text.extend(burst.predates_ns.map(|_| ", before the operation began"));
    }
    text
}

/// Says what a node has received from each peer during an operation, or since it may have been forwarded to that node.
pub(super) fn tell_received(
    operation: &DrawnOperation,
    node: NodeId,
    forwarded_ns: Option<u64>,
    peers: impl Iterator<Item = NodeId>,
    received: &[&Transfer],
) -> String {
    let start_ns = forwarded_ns.unwrap_or(operation.invoked_ns);
    let classify = |one: &Transfer| match one.message.request_sent_ns {
        Some(ns) if ns >= start_ns => News::NewReply,
        Some(_) => News::OldReply,
        None if one.message.sent_ns < start_ns => News::OldMessage,
        None if one.message.is_from_server => News::NewFromServer,
        None => News::NewMessage,
    };
    let mut by_news = BTreeMap::<News, Vec<NodeId>>::new();
    for peer in peers {
        let from_peer = received.iter().filter(|one| one.from == peer);
        let news = match from_peer.map(|one| classify(one)).min() {
            Some(News::NewFromServer) => News::NewMessage,
            news => news.unwrap_or(News::Nothing),
        };
        by_news.entry(news).or_default().push(peer);
    }

    let parts = by_news.iter().map(|(news, peers)| {
        let peers = listed(peers);
        match news {
            News::NewReply => format!("{peers} replied to requests that {node} sent in that time"),
            News::OldReply => format!("{peers} replied only to requests that {node} had sent earlier"),
            News::NewFromServer | News::NewMessage => format!("{node} received new messages from {peers}"),
            News::OldMessage => format!("{node} received from {peers} only what was sent earlier"),
            News::Nothing => format!("{node} received nothing from {peers}"),
        }
    });
    let label = &operation.label;
    let period = match forwarded_ns.map(moment) {
        Some(time) => {
            format!("If it was forwarded, {label} reached {node} at {time} or later. From then until the response")
        }
        None => format!("During {label}"),
    };
    format!("{period}, {}.", parts.format(", and "))
}

/// Tells of a burst that arrived late, and before an event with its time. `all` are the messages of the run.
pub(super) fn tell_late(burst: &Burst<'_>, (event, event_ns): (String, u64), all: &[Transfer]) -> String {
    let Arrow { from, to, .. } = burst.arrow;
    let transfers = || burst.transfers.iter();
    let contents = describe_contents(&burst.transfers, false);
    let sent = describe_times(transfers().map(|one| one.message.sent_ns)).unwrap_or_default();
    let arrivals_ns = || transfers().filter_map(|one| Some(one.received_ns()?.min(event_ns)));
    let arrived = describe_times(arrivals_ns()).unwrap_or_default();
    let before = match event_ns - arrivals_ns().max().unwrap_or(event_ns) {
        0 => "just".to_owned(),
        ns => duration(ns),
    };

    let (pronoun, was) = if transfers().len() > 1 {
        ("They", "were")
    } else {
        ("It", "was")
    };
    let cause = match (burst.arrow.kind, burst.transfers[0].pause) {
        (ArrowKind::Late, Some(_)) => format!("{pronoun} waited until {to} resumed"),
        (ArrowKind::Late, None) => format!("{pronoun} {was} held up, and reached {to}"),
        _ => format!("{pronoun} answered what had been held up on its way to {from}, and reached {to}"),
    };
    let mut text = format!("{from} sent {contents} {sent}. {cause} {arrived}, {before} before {event}.");

    let requests_ns = || transfers().filter_map(|one| one.message.request_sent_ns);
    let Some(asked) = describe_times(requests_ns()) else {
        return text;
    };
    text += &format!(" {to} had asked {asked}");
    if burst.predates_ns > requests_ns().max() {
        text += ", before the operation began";
    }

    // A node that matches replies by their order, or by their sender, credits this one to a later request.
    let reply = transfers().find_map(|one| one.exchange().filter(|_| one.message.is_from_server));
    let (connection, asked_ns) = reply.unwrap_or_default();
    let later = all.iter().filter(|one| {
        let is_request = (one.from, one.to) == (to, from) && !one.message.is_from_server;
        is_request && (asked_ns + 1..burst.time_ns).contains(&one.message.sent_ns)
    });
    let later = later.collect_vec();
    if !later.is_empty() {
        text += &format!(", and had since sent {} to {from}", describe_contents(&later, true));
        let same = later.iter().filter(|one| one.message.connection == Some(connection));
        match same.count() {
            0 => text += ", on other connections",
            same => text += &format!(", {} on the same connection", grouped(same)),
        }
    }
    text + "."
}

/// Names the kinds of some messages, with the rarest first. `as_requests` describes replies by the requests that they answer.
fn describe_contents(transfers: &[&Transfer], as_requests: bool) -> String {
    let mut kinds = BTreeMap::<_, Vec<usize>>::new();
    for Transfer { message, .. } in transfers {
        let is_reply = !as_requests && (message.request_sent_ns.is_some() || message.status.is_some());
        let kind = (is_reply, message.method.as_deref(), message.status.as_deref());
        kinds.entry(kind).or_default().push(message.bytes);
    }

    let kinds = kinds.into_iter().sorted_by_key(|(_, sizes)| sizes.len()).collect_vec();
    let named = kinds.iter().take(KINDS_MAX).map(|((is_reply, method, status), sizes)| {
        let noun = match (*is_reply, as_requests) {
            (true, _) => "reply",
            (false, true) => "request",
            (false, false) => "message",
        };
        let mut text = plural(sizes.len(), noun);
        text.extend(method.map(|method| format!(" {}“{}”", if *is_reply { "to " } else { "" }, label(method))));

        // The size of a request tells a heartbeat from one with entries.
        let details = match (status, sizes.iter().minmax().into_option()) {
            (Some(status), _) => Some(label(status)),
            (None, Some((least, most))) if !as_requests && least == most => Some(plural(most, "byte")),
            (None, Some((least, most))) if !as_requests => {
                Some(format!("{} to {}", grouped(least), plural(most, "byte")))
            }
            (None, _) => None,
        };
        text.extend(details.map(|details| format!(" ({details})")));
        text
    });
    let others: usize = kinds.iter().skip(KINDS_MAX).map(|(_, sizes)| sizes.len()).sum();
    listed(named.chain((others > 0).then(|| plural(others, "other message"))))
}

fn describe_delay(burst: &Burst<'_>) -> String {
    let delays = burst.transfers.iter();
    let delays = delays.filter_map(|one| Some(one.received_ns()?.saturating_sub(one.message.sent_ns)));
    let up_to = if burst.transfers.len() > 1 { "up to " } else { "" };
    format!("{up_to}{} late", duration(delays.max().unwrap_or_default()))
}

fn describe_times(times_ns: impl Iterator<Item = u64>) -> Option<String> {
    let (first_ns, last_ns) = times_ns.minmax().into_option()?;
    Some(match [first_ns, last_ns].map(moment) {
        [first, last] if first == last => format!("at {first}"),
        [first, last] => format!("between {first} and {last}"),
    })
}

/// Returns a program's name for a message. A path has lost its query, which may have cut a secret in two.
fn label(text: &str) -> String {
    let hidden = hide_truncated(text);
    match hidden.char_indices().nth(LABEL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &hidden[..end]),
        None => hidden.into_owned(),
    }
}
