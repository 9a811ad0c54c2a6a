//! The holders of a lock over time: a row for each client, with a bar while it holds the lock and a tick for each write.

use std::collections::BTreeMap;

use tribunal_history::{DrawnOperation, Event, Finding, ProcessId, Report, Seq, Value};

use super::chart::{Chart, MARK, successful_operations, with_margins};
use super::{Figure, draw_wide_and_narrow, time_range_ns};

/// Maximum number of clients with a row. Those of the finding come first.
const CLIENTS_MAX: usize = 12;

/// One grant of the lock.
struct LockGrant {
    process: ProcessId,
    requested_ns: u64,
    granted_ns: u64,
    /// The time at which the client sent its unlock request.
    released_ns: Option<u64>,
    /// The guarded writes, each with its invocation, the time of its response, and whether it was applied.
    writes: Vec<(Seq, u64, bool)>,
    /// True if the grant or one of the writes is part of the finding.
    is_involved: bool,
}

impl LockGrant {
    /// Returns the last time at which the client acted as the holder.
    fn end_ns(&self) -> u64 {
        let last_write = self.writes.last().map(|(_, ns, _)| *ns);
        self.released_ns.max(last_write).unwrap_or(0).max(self.granted_ns)
    }
}

pub(super) fn draw(name: &str, finding: &Finding, report: &Report, events: &[Event]) -> Option<Figure> {
    let lock = finding
        .operations
        .iter()
        .find_map(|operation| lock_name(operation, events));
    let lock = lock.filter(|_| finding.property == "lock")?;
    let mut holds = lock_grants(lock, finding, events);
    let involved = || holds.iter().filter(|hold| hold.is_involved);
    let first_ns = involved().map(|hold| hold.requested_ns).min();
    let period = first_ns.zip(involved().map(LockGrant::end_ns).max());
    let (from_ns, to_ns) = period.unwrap_or_else(|| time_range_ns(finding));
    let range = with_margins((from_ns, to_ns.max(finding.time_ns)), events)?;
    holds.retain(|hold| hold.is_involved || hold.granted_ns <= range.1 && hold.end_ns() >= range.0);
    holds.sort_by_key(|hold| !hold.is_involved);
    let mut clients: Vec<ProcessId> = Vec::new();
    for hold in &holds {
        if clients.len() < CLIENTS_MAX && !clients.contains(&hold.process) {
            clients.push(hold.process);
        }
    }
    clients.sort_unstable();
    let names: Vec<String> = clients.iter().map(|client| format!("client {client}")).collect();

    let culprits: Vec<&DrawnOperation> = finding
        .culprits()
        .iter()
        .map(|index| &finding.operations[*index])
        .collect();
    let culprit = culprits.last().filter(|_| !holds.is_empty())?;
    let is_overlap = culprit.function == "lock";
    let seen_ns = culprit.completed_ns.unwrap_or(culprit.invoked_ns);
    // Without an unlock, the lock lasts until its lease expires, which the history does not show.
    let end_ns = |hold: &LockGrant| match hold.released_ns {
        None if is_overlap && hold.is_involved => range.1,
        _ => hold.end_ns(),
    };
    let first_end_ns = holds.iter().filter(|hold| hold.is_involved).map(end_ns).min();
    let (marked, what) = match first_end_ns.filter(|_| is_overlap) {
        Some(end_ns) => ((seen_ns, end_ns), "two holders"),
        None => ((seen_ns, seen_ns), finding.class.title()),
    };
    let picture = |name: &str, width| {
        let mut chart = Chart::new(name, width, range, report, &names);
        for hold in holds.iter().rev() {
            let Ok(row) = clients.binary_search(&hold.process) else {
                continue;
            };
            let [requested, granted, end] = [hold.requested_ns, hold.granted_ns, end_ns(hold)].map(|ns| chart.x(ns));
            let y = chart.y(row);
            chart.canvas.line("axis", [requested, y], [granted, y]);
            let overlaps = |other: &LockGrant| {
                other.process != hold.process && other.granted_ns < end_ns(hold) && hold.granted_ns < end_ns(other)
            };
            // An overlap that the checker did not report may be legal, since a lease can expire before its unlock.
            let class = match hold.is_involved {
                true => "bar blocked",
                false if holds.iter().any(overlaps) => "bar overlapping",
                false => "bar ok",
            };
            let class = format!("{class}{}", if hold.released_ns.is_none() { " open" } else { "" });
            chart
                .canvas
                .rect(&class, [granted, y - MARK], [(end - granted).max(3.0), 2.0 * MARK], 2.0);
            for (invoked, ns, is_applied) in &hold.writes {
                let class = match is_applied {
                    _ if finding.operations.iter().any(|operation| operation.invoked == *invoked) => "f-tick wrong",
                    true => "f-tick",
                    false => "f-tick other",
                };
                chart.draw_ticks(class, row, [*ns].into_iter());
            }
        }
        chart.finish(marked, what)
    };
    Some(Figure {
        html: draw_wide_and_narrow(name, picture),
        caption: format!(
            "Each bar is a client holding {lock}, from the grant to the unlock request; it is dashed if no unlock \
             succeeded. The line before a bar is the wait for the lock. A tick is a write under the lock, gray if it \
             was rejected. The holders in this finding are red, and others that overlap are outlined in red."
        ),
    })
}

/// Returns the name of the lock that an operation acquires, or that guards its key.
fn lock_name<'a>(operation: &'a DrawnOperation, events: &'a [Event]) -> Option<&'a str> {
    if operation.function == "lock" {
        return text_field(&operation.input, "name");
    }
    let key = text_field(&operation.input, "key")?;
    let mut on_key =
        successful_operations(events).filter(|(request, _)| text_field(&request.input, "key") == Some(key));
    // The key of a lock is its name, a slash and the holder's lease.
    let (name, _) = on_key
        .find_map(|(request, _)| text_field(&request.input, "lock"))?
        .rsplit_once('/')?;
    Some(name)
}

/// Returns every grant of a lock.
fn lock_grants(lock: &str, finding: &Finding, events: &[Event]) -> Vec<LockGrant> {
    let is_involved = |invoked: Seq| finding.operations.iter().any(|operation| operation.invoked == invoked);
    let mut holds: Vec<LockGrant> = Vec::new();
    let mut by_key: BTreeMap<&str, usize> = BTreeMap::new();
    for (request, response) in successful_operations(events) {
        let holder = |field| by_key.get(text_field(&request.input, field)?).copied();
        match (request.function.as_str(), holder("lock"), holder("key")) {
            ("lock", ..) if text_field(&request.input, "name") == Some(lock) => {
                by_key.extend(text_field(&response.output, "key").map(|key| (key, holds.len())));
                holds.push(LockGrant {
                    process: request.process,
                    requested_ns: request.time_ns,
                    granted_ns: response.time_ns,
                    released_ns: None,
                    writes: Vec::new(),
                    is_involved: is_involved(request.seq),
                });
            }
            ("change", Some(index), _) => {
                let is_applied = response.output.get("changed") == Some(&Value::Bool(true));
                holds[index].writes.push((request.seq, response.time_ns, is_applied));
                holds[index].is_involved |= is_involved(request.seq);
            }
            ("unlock", _, Some(index)) => _ = holds[index].released_ns.get_or_insert(request.time_ns),
            _ => {}
        }
    }
    holds
}

fn text_field<'a>(value: &'a Value, field: &str) -> Option<&'a str> {
    value.get(field)?.as_text()
}
