//! Adds the moves of a walk that led to a violation to its finding.

use itertools::Itertools as _;
use tribunal_history::fault::FaultRole;
use tribunal_history::report::{FaultSummary, LeaderSpan};
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{Direction, Fault, FaultKind, Finding};
use tribunal_nemesis::walk::is_walk;
use tribunal_reports::outage::add_excerpt;

use crate::verdict::is_from_probe;

/// The number of moves that are shown from a finding's first operation on, and also before its violation.
const SHOWN: usize = 5;

/// The time and the line of each move.
pub(super) struct WalkMoves(Vec<(u64, String)>);

impl WalkMoves {
    pub fn new(faults: &[FaultSummary], leaders: &[LeaderSpan]) -> Self {
        Self(describe_moves(faults, leaders))
    }

    pub fn add_to(&self, finding: &mut Finding) {
        if !is_from_probe(finding) {
            let first_ns = finding.operations.iter().map(|one| one.invoked_ns).min();
            let lines = select_moves(&self.0, first_ns, finding.time_ns);
            add_excerpt(finding, "The walk before the violation", &lines);
        }
    }
}

/// A write is usually lost soon after its acknowledgment, but may be read much later.
fn select_moves(moves: &[(u64, String)], first_ns: Option<u64>, violation_ns: u64) -> Vec<String> {
    let count_until = |time_ns| moves.partition_point(|(start_ns, _)| *start_ns <= time_ns);
    let end = count_until(violation_ns);
    let last = end.saturating_sub(SHOWN);
    let first = first_ns.map_or(last, |ns| count_until(ns).saturating_sub(2).min(last));

    let mut lines = moves[first..end].iter().map(|(_, line)| line.clone()).collect_vec();
    if let omitted @ 2.. = lines.len().saturating_sub(2 * SHOWN) {
        lines.splice(SHOWN..SHOWN + omitted, [format!("({omitted} more moves)")]);
    }
    lines
}

/// Returns the time and the line of each change of the connected nodes.
fn describe_moves(faults: &[FaultSummary], leaders: &[LeaderSpan]) -> Vec<(u64, String)> {
    let inner = faults.iter().filter(|fault| fault.role() == FaultRole::WalkMove);
    let inner = inner.sorted_by_key(|fault| fault.step).collect_vec();
    let members = inner
        .iter()
        .flat_map(|fault| &fault.nodes)
        .sorted()
        .dedup()
        .collect_vec();
    let stop_ns = |fault: &FaultSummary| fault.stop_ns.unwrap_or(u64::MAX);

    let mut moves: Vec<(u64, String)> = Vec::new();
    let mut cut_off = &[][..];
    let mut cut_until_ns = None;
    let healed = |ns| (ns, "all nodes connected".to_owned());
    for fault in inner {
        moves.extend(cut_until_ns.take_if(|ns| *ns <= fault.start_ns).map(healed));
        let nodes = listed(&fault.nodes);
        let state = match (fault.kind, moves.last_mut()) {
            (FaultKind::Kill, Some((_, line))) if cut_until_ns.is_some() => {
                *line += &format!("; {nodes} restarted");
                continue;
            }
            (FaultKind::Pause, Some((_, line))) if cut_until_ns.is_some() && cut_off == fault.nodes => {
                *line += " and paused";
                continue;
            }
            (FaultKind::Kill, _) => "killed",
            (FaultKind::Pause, _) => "paused",
            _ if matches!(
                fault.fault,
                Fault::Link {
                    direction: Direction::Inbound,
                    ..
                }
            ) =>
            {
                "only sending"
            }
            (FaultKind::Isolate | FaultKind::LinkHold, _) => "cut off",
            _ => continue,
        };

        let others = members.iter().filter(|node| !fault.nodes.contains(node)).collect_vec();
        let line = match others.len() {
            0 | 1 => format!("{nodes} {state}"),
            _ => format!("{} connected, {nodes} {state}", listed(others)),
        };
        moves.push((fault.start_ns, line));
        cut_off = &fault.nodes;
        cut_until_ns = Some(stop_ns(fault));
    }
    moves.extend(cut_until_ns.map(healed));

    let walks = faults.iter().filter(|fault| is_walk(&fault.fault));
    let end_ns = walks.map(stop_ns).max().unwrap_or(0);
    for leader in leaders.iter().filter(|leader| leader.start_ns < end_ns) {
        let count = moves.partition_point(|(start_ns, _)| *start_ns <= leader.start_ns);
        if let Some((_, line)) = moves[..count].last_mut() {
            *line += &format!("; {} became leader", leader.node);
        }
    }
    moves
        .into_iter()
        .map(|(ns, line)| (ns, format!("{}  {line}", moment(ns))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_shows_moves_around_its_first_operation_and_before_its_violation() {
        let moves = (1..100).map(|number| (number * 10, number.to_string())).collect_vec();
        let shown = |first_ns, violation_ns| select_moves(&moves, first_ns, violation_ns).join(" ");
        assert_eq!(shown(Some(205), 505), "19 20 21 22 23 (22 more moves) 46 47 48 49 50");
        assert_eq!(shown(Some(455), 505), "44 45 46 47 48 49 50");
        assert_eq!(shown(None, 35), "1 2 3");
        assert_eq!(shown(Some(1), 5), "");
    }
}
