//! Drawing of a state for browsing: a row for each node, and a legend.

use std::fmt::Write as _;

use crate::event::ModelState;
use crate::invariant::Invariant;
use crate::scope::Scope;
use crate::state::{NodeIndex, Role, State, names_of};

const WIDTH: usize = 600;
const ROW: usize = 34;
/// Horizontal position of the first log entry.
const LOG: usize = 330;
const BOX: usize = 30;
const LINE: usize = 18;

/// The layout of the explorer. stateright has no option for it, but the style of an inline image applies to the page.
const EXPLORER_STYLE: &str = include_str!("explorer.css");

/// Meaning of the colours in a log.
const LEGEND: [(&str, &str); 4] = [
    ("#2b5672", "known by this node to be committed"),
    ("#9fc3d8", "on its disk"),
    ("#ffffff", "written, but not synced"),
    ("#bbbbbb", "in its snapshot"),
];

/// Returns the state as an SVG image. It has only numbers and names of nodes, so nothing needs to be escaped.
pub(crate) fn render_svg(scope: &Scope, state: &ModelState) -> String {
    let notes = notes(state);
    let nodes = usize::from(scope.nodes);
    let below = 30 + ROW * nodes;
    let legend_top = below + 16 + LINE * notes.len();
    let height = legend_top + 4 + LINE * LEGEND.len() / 2;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' viewBox='0 0 {WIDTH} {height}' \
         font-family='sans-serif' font-size='13'><style>{EXPLORER_STYLE}</style>\
         <rect width='{WIDTH}' height='{height}' fill='#f7f9fa'/>"
    );
    draw_text(&mut svg, LOG, 20, "log: each number is the term of an entry");
    for node in 0..scope.nodes {
        draw_node(&mut svg, &state.cluster, node, 30 + ROW * usize::from(node));
    }
    for (index, note) in notes.iter().enumerate() {
        draw_text(&mut svg, 10, below + 20 + LINE * index, note);
    }
    for (index, (colour, meaning)) in LEGEND.iter().enumerate() {
        let x = if index % 2 == 0 { 10 } else { LOG };
        let y = legend_top + LINE * (index / 2);
        let _ = write!(
            svg,
            "<rect x='{x}' y='{y}' width='14' height='12' fill='{colour}' stroke='#142b46'/>"
        );
        draw_text(&mut svg, x + 22, y + 11, meaning);
    }
    svg + "</svg>"
}

/// Returns the lines below the nodes, with the violated invariants first.
fn notes(state: &ModelState) -> Vec<String> {
    let cluster = &state.cluster;
    let violated = Invariant::ALL
        .into_iter()
        .filter(|invariant| cluster.violated & invariant.bit() != 0);
    let mut notes: Vec<String> = violated
        .map(|invariant| format!("<tspan fill='#b91c28'>Violated: {}.</tspan>", invariant.title()))
        .collect();
    notes.extend(state.notes());
    notes
}

fn draw_node(svg: &mut String, state: &State, index: NodeIndex, y: usize) {
    let node = state.node(index);
    let term = node.vote.term;
    let does = match node.role {
        Role::Leader => format!("leader of term {term}"),
        Role::Candidate => format!("candidate in term {term}, votes from {}", names_of(node.granted)),
        Role::Follower => match node.vote.candidate() {
            Some(candidate) => format!("voted for n{} in term {term}", candidate + 1),
            None => format!("follower in term {term}"),
        },
    };
    let name = format!("n{}", index + 1);
    let weight = if node.leads() { "bold" } else { "normal" };
    let _ = write!(svg, "<g font-weight='{weight}'>");
    draw_text(svg, 10, y + 20, &format!("{name}  {does}"));
    svg.push_str("</g>");
    for (entry, place) in node.log.entries().iter().zip(1u8..) {
        let fill = if place <= node.snapshot {
            LEGEND[3].0
        } else if place <= node.commit {
            LEGEND[0].0
        } else if place <= node.durable {
            LEGEND[1].0
        } else {
            LEGEND[2].0
        };
        let dashed = if place <= node.durable {
            ""
        } else {
            " stroke-dasharray='3'"
        };
        let x = LOG + (BOX + 4) * (usize::from(place) - 1);
        let _ = write!(
            svg,
            "<g><title>entry {place} of term {}{}</title><rect x='{x}' y='{}' width='{BOX}' height='24' fill='{fill}' \
             stroke='#142b46'{dashed}/>",
            entry.term(),
            entry
                .voters()
                .map_or_else(String::new, |voters| format!("; new voters: {}", names_of(voters))),
            y + 4
        );
        let ink = if fill == LEGEND[0].0 { "#ffffff" } else { "#142b46" };
        let _ = write!(
            svg,
            "<text x='{}' y='{}' text-anchor='middle' fill='{ink}'>{}</text></g>",
            x + BOX / 2,
            y + 21,
            entry.term()
        );
    }
}

fn draw_text(svg: &mut String, x: usize, y: usize, text: &str) {
    let _ = write!(
        svg,
        "<text x='{x}' y='{y}' fill='#142b46' xml:space='preserve'>{text}</text>"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ModelLayer, Step, follow};

    #[test]
    fn drawing_shows_leader_and_logs() {
        let scope = ModelLayer::Core.scope();
        let vote = Step::Vote {
            candidate: 0,
            voter: 1,
            heard: true,
        };
        let trace = follow(&scope, [Step::Stand { node: 0 }, vote]);
        let svg = render_svg(&scope, &trace.last().expect("two steps").state.into());
        assert!(
            svg.contains("n1  leader of term 1") && svg.contains("n2  voted for n1 in term 1"),
            "{svg}"
        );
        assert!(
            svg.contains("<title>entry 1 of term 1") && svg.contains(LEGEND[1].1),
            "{svg}"
        );
        assert_eq!(vote.words(), "n2 votes for n1, if allowed");
    }
}
