//! The elements that a read of a set is missing, over time: a row for each node, with the numbers of elements that the
//! node acknowledged. Lost elements usually cluster on one node during one fault, which shows the cause.

use std::collections::{BTreeMap, HashSet};

use tribunal_history::event::{Completion, Invocation};
use tribunal_history::text::{grouped, plural};
use tribunal_history::{AnomalyClass, Event, Finding, NodeId, Report, Value};

use super::chart::{Chart, successful_operations, with_margins};
use super::{Figure, draw_wide_and_narrow};
use crate::words;

/// The functions that add an element.
const ADDS: [&str; 3] = ["add", "broadcast", "insert"];

/// Maximum number of nodes with a row.
const NODES_MAX: usize = 25;

/// The classes of the parts of a column, from the bottom up, and their indexes.
const CLASSES: [&str; 3] = ["f-tick wrong", "f-tick", "f-tick other"];
const MISSING: usize = 0;
const PRESENT: usize = 1;
const LATER: usize = 2;

pub(super) fn draw(name: &str, finding: &Finding, report: &Report, events: &[Event]) -> Option<Figure> {
    let is_about_elements = [AnomalyClass::LostWrite, AnomalyClass::StaleRead].contains(&finding.class);
    let read = finding
        .operations
        .iter()
        .rfind(|operation| operation.function == "read");
    let read =
        read.filter(|read| is_about_elements && (read.output.is_null() || read.output.as_elements().is_some()))?;
    let key = read.input.get("key");
    let on_key = || successful_operations(events).filter(|(request, _)| request.input.get("key") == key);
    let present = elements(&read.output);
    let mut adds: BTreeMap<NodeId, Vec<(&Value, &Completion)>> = BTreeMap::new();
    for (request, response) in on_key().filter(|(request, _)| ADDS.contains(&request.function.as_str())) {
        adds.entry(request.node)
            .or_default()
            .push((request.input.get("value")?, response));
    }
    let is_missing = |(element, ack): &&(&Value, &Completion)| ack.seq < read.invoked && !present.contains(element);
    let missing: Vec<_> = adds.values().flatten().filter(is_missing).collect();
    let first_ns = missing.iter().map(|(_, ack)| ack.time_ns).min()?;
    let range = with_margins((first_ns, read.invoked_ns), events)?;

    // Another read is wrong in the same way if it also lacks one of these elements after its acknowledgment.
    let lacks_one = |(request, response): &(&Invocation, &Completion)| {
        let present = elements(&response.output);
        let mut due = missing.iter().filter(|(_, ack)| ack.seq < request.seq);
        due.any(|(element, _)| !present.contains(element))
    };
    let reads =
        on_key().filter(|(request, _)| request.function == "read" && (range.0..=range.1).contains(&request.time_ns));
    let reads =
        [Vec::from_iter(reads.map(|one| {
            (one.0.time_ns, if lacks_one(&one) { MISSING } else { PRESENT })
        }))];

    let mark = |add: &(&Value, &Completion)| match present.contains(add.0) {
        true => (add.1.time_ns, PRESENT),
        false => (add.1.time_ns, if is_missing(&add) { MISSING } else { LATER }),
    };
    let rows = Vec::from_iter(adds.values().map(|adds| Vec::from_iter(adds.iter().map(mark))));
    let count = |wanted| rows.iter().flatten().filter(|(_, class)| *class == wanted).count();

    let row_name = |node: &NodeId| format!("adds{}", node.on());
    let names: Vec<String> = adds
        .keys()
        .take(NODES_MAX)
        .map(row_name)
        .chain(["reads".to_owned()])
        .collect();
    let label = format!("this read is missing {}", plural(missing.len(), "element"));
    let picture = |name: &str, width| {
        let mut chart = Chart::new(name, width, range, report, &names);
        chart.draw_counts(CLASSES, 0, &rows[..names.len() - 1]);
        chart.draw_counts(CLASSES, names.len() - 1, &reads);
        chart.finish((read.invoked_ns, read.invoked_ns), &label)
    };
    let by_node = adds.iter().filter(|(node, _)| **node != NodeId::UNKNOWN);
    let by_node = by_node.map(|(node, adds)| (node, adds.iter().filter(is_missing).count()));
    let by_node = by_node.filter(|(_, count)| *count > 0).take(NODES_MAX);
    let by_node: Vec<String> = by_node
        .map(|(node, count)| format!("{} added on {node}", grouped(count)))
        .collect();
    Some(Figure {
        html: draw_wide_and_narrow(name, picture),
        caption: format!(
            "The columns count acknowledged adds. Blue: {} returned by the read at {}. Red: {} missing from it{}.{} \
             In the last row, the red reads are those that are missing a red element.",
            grouped(count(PRESENT)),
            words::moment(read.invoked_ns),
            grouped(count(MISSING)),
            match by_node.is_empty() {
                true => String::new(),
                false => format!(" ({})", by_node.join(", ")),
            },
            match count(LATER) {
                0 => String::new(),
                later => format!(" Gray: {} added after it.", grouped(later)),
            }
        ),
    })
}

fn elements(output: &Value) -> HashSet<&Value> {
    output.as_elements().unwrap_or_default().iter().collect()
}
