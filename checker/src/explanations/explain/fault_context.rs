//! The faults and the leaders around a violation.

use itertools::Itertools;

use tribunal_history::time::moment;
use tribunal_history::{Event, Fault, FaultKind, LeaderEvent, NemesisAction, NemesisEvent, Text, text};

/// Maximum number of faults that are named.
const FAULTS_MAX: usize = 3;

/// Maximum number of leaders that are named.
const LEADERS_MAX: usize = 3;

/// Describes the faults and the leaders around a violation. Its first operation began at `begun_ns`, it began to go
/// wrong at `from_ns`, and the operation that does not fit began at `moment_ns`.
///
/// Names the faults active between the last two times: first those still active at `moment_ns`, then those that had
/// ended, kills first. The leaders are those since `begun_ns`.
pub fn context(events: &[Event], begun_ns: u64, from_ns: u64, moment_ns: u64) -> Text {
    let mut parts = describe_faults(events, from_ns, moment_ns);
    parts.extend(describe_leaders(events, begun_ns, moment_ns));
    Text::join(parts, " ")
}

/// A fault from its start to its stop.
struct FaultSpan<'a> {
    start: &'a NemesisEvent,
    stop_ns: Option<u64>,
    /// The affected nodes, as last resolved.
    nodes: Text,
}

impl FaultSpan<'_> {
    /// Returns the kind of fault, or the name that another test tool gave it, with its nodes.
    fn name(&self) -> Text {
        let name = match &self.start.fault {
            Fault::Recorded { name } => name.as_str(),
            _ => self.start.kind.name(),
        };
        match self.nodes.is_empty() {
            true => name.into(),
            false => text!("{name} {}", self.nodes),
        }
    }

    fn is_active_at(&self, time_ns: u64) -> bool {
        self.start.time_ns <= time_ns && self.stop_ns.is_none_or(|stop| stop > time_ns)
    }

    fn describe(&self, moment_ns: u64) -> Text {
        let name = self.name();
        let start = moment(self.start.time_ns);
        match self.stop_ns.filter(|stop| *stop <= moment_ns) {
            Some(stop) => text!("{name} ({start} to {})", moment(stop)),
            None => text!("{name} (since {start})"),
        }
    }
}

fn fault_spans(events: &[Event]) -> Vec<FaultSpan<'_>> {
    let mut spans: Vec<FaultSpan<'_>> = Vec::new();
    for event in events {
        let Event::Nemesis(event) = event else { continue };
        if event.action == NemesisAction::Start {
            spans.push(FaultSpan {
                start: event,
                stop_ns: None,
                nodes: format_nodes(event),
            });
            continue;
        }
        // An imported fault can stop several times. The last time counts, as in the table of faults.
        let is_open = |span: &FaultSpan<'_>| span.stop_ns.is_none() || event.kind == FaultKind::Recorded;
        let Some(index) = spans
            .iter()
            .rposition(|span| span.start.step == event.step && is_open(span))
        else {
            continue;
        };
        match event.action {
            NemesisAction::Stop => spans[index].stop_ns = Some(event.time_ns),
            NemesisAction::Effective => spans[index].nodes = format_nodes(event),
            // A fault without effect explains nothing.
            NemesisAction::NoEffect | NemesisAction::Error => {
                spans.remove(index);
            }
            NemesisAction::Start => unreachable!("handled above"),
        }
    }
    spans
}

fn format_nodes(event: &NemesisEvent) -> Text {
    if event.nodes.is_empty() {
        return event.fault.select().to_string().into();
    }
    Text::join(
        &event.nodes,
        match event.fault {
            Fault::DirectedLink { .. } => " → ",
            _ => " ",
        },
    )
}

fn describe_faults(events: &[Event], from_ns: u64, moment_ns: u64) -> Vec<Text> {
    let mut spans = fault_spans(events);
    spans.retain(|span| span.start.time_ns <= moment_ns);
    let (mut relevant, over): (Vec<_>, Vec<_>) = spans
        .into_iter()
        .partition(|span| span.stop_ns.is_none_or(|stop| stop >= from_ns));
    // Of those that are over, a kill explains most: what the node lost stays missing.
    relevant.sort_by_key(|span| {
        let is_over = !span.is_active_at(moment_ns);
        let is_kill = span.start.kind == FaultKind::Kill;
        (is_over, is_over && !is_kill, std::cmp::Reverse(span.start.time_ns))
    });
    if relevant.is_empty() {
        let last = over.iter().max_by_key(|span| span.stop_ns);
        return match last {
            Some(last) => vec![text!(
                "No fault was active; the most recent one ({}) had ended at {}.",
                last.name(),
                moment(last.stop_ns.unwrap_or_default())
            )],
            None if events.iter().any(|event| matches!(event, Event::Nemesis(_))) => {
                vec!["No fault had been injected yet.".into()]
            }
            None => Vec::new(),
        };
    }
    let (now, earlier): (Vec<_>, Vec<_>) = relevant
        .iter()
        .take(FAULTS_MAX)
        .sorted_by_key(|span| span.start.time_ns)
        .partition(|span| span.is_active_at(moment_ns));
    let list = |spans: Vec<&FaultSpan<'_>>| Text::listed(spans.iter().map(|span| span.describe(moment_ns)));
    let mut parts = Vec::new();
    if !now.is_empty() {
        let faults = if now.len() == 1 { "fault" } else { "faults" };
        parts.push(text!("Active {faults} at {}: {}.", moment(moment_ns), list(now)));
    }
    if !earlier.is_empty() {
        let faults = if earlier.len() == 1 { "fault" } else { "faults" };
        parts.push(text!("Earlier {faults}: {}.", list(earlier)));
    }
    parts
}

/// Describes the observed leaders from `from_ns` to `moment_ns`.
fn describe_leaders(events: &[Event], from_ns: u64, moment_ns: u64) -> Option<Text> {
    let seen = events.iter().filter_map(|event| match event {
        Event::Leader(event) if event.time_ns <= moment_ns => Some(event),
        _ => None,
    });
    let mut seen = seen.unique_by(|leader| (leader.node, leader.term)).collect_vec();
    seen.sort_by_key(|leader| (leader.term, leader.time_ns));
    // Only a system that returns terms in its responses has them. For the others, terms merely number the leaders.
    let has_terms = events
        .iter()
        .any(|event| matches!(event, Event::Ok(response) if response.term.is_some()));
    seen.dedup_by(|next, leader| !has_terms && next.node == leader.node);
    // The last leader seen before the first operation was leading when it began.
    let first = seen.iter().rposition(|leader| leader.time_ns <= from_ns).unwrap_or(0);
    let first = first.max(seen.len().saturating_sub(LEADERS_MAX));
    let name = |leader: &LeaderEvent| match has_terms {
        true => text!("{} (term {})", leader.node, leader.term),
        false => text!("{}", leader.node),
    };
    let (first, later) = seen[first..].split_first()?;
    if later.is_empty() {
        return Some(text!(
            "The leader had been {} since {}.",
            name(first),
            moment(first.time_ns)
        ));
    }
    let mut sentences: Vec<Text> = Vec::new();
    let mut leader = *first;
    let mut has_moved = false;
    for next in later {
        let time = moment(next.time_ns);
        let is_move = next.node != leader.node;
        match sentences.last_mut() {
            Some(last) if is_move && has_moved => *last += text!(", then to {} at {time}", name(next)),
            _ if is_move => sentences.push(text!(
                "Leadership moved from {} to {} at {time}",
                name(leader),
                name(next)
            )),
            _ => sentences.push(text!("{} was reelected in term {} at {time}", next.node, next.term)),
        }
        leader = *next;
        has_moved = is_move;
    }
    Some(Text::join(sentences, ". ") + ".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reelection_is_not_described_as_leadership_move() {
        let describe = |term: &str, nodes: &[u8]| {
            let response = format!(r#"{{"type":"ok","seq":0,"time_ns":0,"process":0,"output":null{term}}}"#);
            let leaders = nodes.iter().zip(1_u64..).map(|(node, term)| {
                let time_ns = term * 1_000_000_000;
                format!(r#"{{"type":"leader","seq":{term},"time_ns":{time_ns},"node":"n{node}","term":{term}}}"#)
            });
            let lines = leaders.chain([response]);
            let events = lines
                .map(|line| serde_json::from_str(&line).expect("an event"))
                .collect_vec();
            context(&events, 0, 0, u64::MAX)
        };
        assert_eq!(describe("", &[1, 1]), "The leader had been n1 since 1.000 s.");
        assert_eq!(
            describe("", &[1, 1, 2, 1]),
            "Leadership moved from n1 to n2 at 3.000 s, then to n1 at 4.000 s."
        );
        assert_eq!(
            describe(r#","term":1"#, &[1, 1, 2]),
            "n1 was reelected in term 2 at 2.000 s. Leadership moved from n1 (term 2) to n2 (term 3) at 3.000 s."
        );
    }
}
