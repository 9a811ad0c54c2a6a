//! Adds the names that the nodes have outside of Tribunal, such as those of Compose services, to a report.
//!
//! Histories and flags keep n1, n2 and so on, so a text gets both names.

use itertools::Itertools as _;

use super::TestResults;
use crate::verdict::{Assessed, harness_status};

/// Returns the row that lists the nodes whose names differ. `names` has those of n1, n2 and so on.
pub(super) fn legend(names: &[String]) -> Option<Assessed> {
    let nodes = (1..).map(|number| format!("n{number}")).zip(names);
    let renamed = nodes.filter(|(node, name)| node != *name);
    let legend = renamed.map(|(node, name)| format!("{node} = {name}")).join(", ");
    (!legend.is_empty()).then(|| harness_status("node-names", "Nodes", Ok(legend)))
}

impl TestResults {
    /// Adds the name of each node where a finding or a note first mentions it.
    pub(crate) fn name_nodes(&mut self, names: &[String]) {
        for finding in &mut self.findings {
            finding.sentence = finding.sentence.with_node_names(names);
            finding.context = finding.context.with_node_names(names);
        }
        for property in &mut self.properties {
            property.reword(|note| note.as_text_to_render().with_node_names(names).into());
        }
    }
}
