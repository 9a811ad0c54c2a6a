//! The arrows of the messages in the lanes. An arrow is a piece of line in each cell that it crosses.

use serde::{Deserialize, Serialize};
use tribunal_history::NodeId;

use super::LaneNode;

/// The way of some messages from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrow {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// What became of them.
    pub kind: ArrowKind,
}

/// What became of the messages of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ArrowKind {
    /// They arrive after they were held up.
    Late,
    /// They are sent, and will arrive late.
    Held,
    /// They are sent, and the receiver never gets them.
    Lost,
    /// They arrive at once.
    Delivered,
    /// They arrive at once, and so do their replies.
    Answered,
}

impl Arrow {
    /// Returns the classes of the piece between the lane with this index and the next one, if the arrow passes there.
    pub(super) fn css_classes(self, nodes: &[LaneNode], index: usize) -> Option<String> {
        let position = |wanted| nodes.iter().position(|node| node.node == wanted);
        let from = position(self.from)?;
        let to = position(self.to)?;
        if !(from.min(to)..from.max(to)).contains(&index) {
            return None;
        }

        let kind = match self.kind {
            ArrowKind::Late => "late",
            ArrowKind::Held => "held",
            ArrowKind::Lost => "lost",
            ArrowKind::Delivered | ArrowKind::Answered => "prompt",
        };
        let has_head = |lane| lane == to || lane == from && self.kind == ArrowKind::Answered;
        let left = if has_head(index) { " left" } else { "" };
        let right = if has_head(index + 1) { " right" } else { "" };
        Some(format!("{kind}{left}{right}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrow_crosses_the_lanes_between_its_nodes_and_points_at_the_receiver() {
        let nodes = [1, 2, 3].map(|number| LaneNode::new(NodeId(number)));
        let pieces = |from, to, kind| {
            let arrow = Arrow {
                from: NodeId(from),
                to: NodeId(to),
                kind,
            };
            [0, 1, 2].map(|index| arrow.css_classes(&nodes, index).unwrap_or_default())
        };

        assert_eq!(pieces(1, 3, ArrowKind::Late), ["late", "late right", ""]);
        assert_eq!(pieces(3, 2, ArrowKind::Lost), ["", "lost left", ""]);
        assert_eq!(pieces(1, 2, ArrowKind::Answered), ["prompt left right", "", ""]);
        assert_eq!(pieces(1, 9, ArrowKind::Held), ["", "", ""]);
    }
}
