//! Adds the names that the nodes have outside of Tribunal, such as those of Compose services, to a report.
//!
//! Histories and flags keep n1, n2 and so on, so a text gets both names.

use itertools::Itertools as _;

use crate::verdict::{Assessed, harness_status};

/// Returns the nodes whose names differ, each with its name. `names` has those of n1, n2 and so on.
fn renamed(names: &[String]) -> impl Iterator<Item = (String, &String)> {
    let nodes = (1..).map(|number| format!("n{number}")).zip(names);
    nodes.filter(|(node, name)| node != *name)
}

pub(super) fn legend(names: &[String]) -> Option<Assessed> {
    let legend = renamed(names).map(|(node, name)| format!("{node} = {name}")).join(", ");
    (!legend.is_empty()).then(|| harness_status("node-names", "Nodes", Ok(legend)))
}

/// Adds the name of each node where a text first mentions it.
pub(super) fn with_names(text: &str, names: &[String]) -> String {
    let mut text = text.to_owned();
    for (node, name) in renamed(names) {
        insert_node_name(&mut text, &node, name);
    }
    text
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
