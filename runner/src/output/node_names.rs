//! Adds the names that the nodes have outside of Tribunal, such as those of Compose services, to a report.
//!
//! Histories and flags keep n1, n2 and so on, so a text gets both names.

use tribunal_history::Report;

use crate::verdict::harness_status;

/// Adds a legend, and the name of each node where a sentence first mentions it. `names` has those of n1, n2 and so on.
pub(crate) fn add_node_names(report: &mut Report, names: &[String]) {
    let nodes = (1..).map(|number| format!("n{number}")).zip(names);
    let renamed: Vec<(String, &String)> = nodes.filter(|(node, name)| node != *name).collect();
    if renamed.is_empty() {
        return;
    }
    let findings = report
        .findings
        .iter_mut()
        .flat_map(|it| [&mut it.sentence, &mut it.context]);
    let properties = report.properties.iter_mut().map(|property| &mut property.detail);
    let faults = report.faults.iter_mut().map(|fault| &mut fault.detail);
    for text in findings
        .chain(properties)
        .chain(faults)
        .chain([&mut report.verdict.headline])
    {
        for (node, name) in &renamed {
            insert_node_name(text, node, name);
        }
    }
    let legend: Vec<String> = renamed.iter().map(|(node, name)| format!("{node} = {name}")).collect();
    report
        .properties
        .push(harness_status("node-names", "Nodes", Ok(legend.join(", "))));
}

/// Inserts `name` after the first word `node`. Paths and values stay as they are, and so do later lines, which quote a
/// log.
fn insert_node_name(text: &mut String, node: &str, name: &str) {
    let mut start = 0;
    for word in text.lines().next().unwrap_or_default().split(' ') {
        if word.trim_end_matches([',', '.', ';', ':']) == node {
            return text.insert_str(start + node.len(), &format!(" ({name})"));
        }
        start += word.len() + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotates_only_first_mention_of_node() {
        for (before, after) in [
            (
                "see nodes/n1/log of n1, as n1 exited",
                "see nodes/n1/log of n1 (db), as n1 exited",
            ),
            ("n10 read \"n1\":\n n1 is up", "n10 read \"n1\":\n n1 is up"),
        ] {
            let mut text = before.to_owned();
            insert_node_name(&mut text, "n1", "db");
            assert_eq!(text, after);
        }
    }
}
