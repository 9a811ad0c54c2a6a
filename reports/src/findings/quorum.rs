//! A write that was acknowledged without a quorum: a lane for its client, and one for each node with its state at the response.

use tribunal_history::picture::{Holding, MemberPicture, Standing};
use tribunal_history::{DrawnOperation, Finding};

use super::{Figure, draw_wide_and_narrow};
use crate::cluster_state::MEMBERS_MAX;
use crate::svg::{Canvas, text_width};
use crate::words;

const LEFT: f64 = 84.0;
const TOP: f64 = 22.0;
const ROW: f64 = 30.0;
const WIDTH_MAX: f64 = 720.0;

/// The heading of [`lane_lines`].
pub(crate) const HEADING: &str = "Each node when the client was answered";

/// Returns the write and the nodes of such a finding. No other kind has both.
fn write_and_members(finding: &Finding) -> Option<(&DrawnOperation, &[MemberPicture])> {
    let members = &finding.picture.as_ref()?.members;
    Some((finding.operations.first()?, &members[..members.len().min(MEMBERS_MAX)]))
}

/// Returns the lanes of the nodes as text, or nothing for another kind of finding.
pub(crate) fn lane_lines(finding: &Finding) -> Vec<String> {
    let members = write_and_members(finding).into_iter().flat_map(|(_, members)| members);
    members
        .map(|member| format!("{}: {}", lane_name(member), describe_state(member)))
        .collect()
}

pub(super) fn draw(name: &str, finding: &Finding) -> Option<Figure> {
    let (write, members) = write_and_members(finding)?;
    let answered = format!("acknowledged at {}", words::moment(write.completed_ns?));

    let picture = |name: &str, width: f64| {
        let mut canvas = Canvas::new(name, width);
        let right = width.min(WIDTH_MAX) - 8.0;
        let fitting = ((right - LEFT - 12.0) / text_width("0", 12.0, true)) as usize;

        let client = (
            format!("client {}", write.process),
            "f-box",
            format!("{}{}", write.label, write.node.on()),
        );
        let nodes = members.iter().map(|member| {
            let (class, sign) = match member.holds {
                _ if is_non_voter(member) => ("f-lane", ""),
                Holding::No | Holding::Other => ("f-missing", "✗ "),
                _ => ("f-span", ""),
            };
            (lane_name(member), class, format!("{sign}{}", describe_state(member)))
        });

        let mut y = TOP;
        for (name, class, text) in std::iter::once(client).chain(nodes) {
            canvas.text("told", [4.0, y + 16.0], &name);
            canvas.titled(&text, |canvas| {
                canvas.rect(class, [LEFT, y], [right - LEFT, ROW - 6.0], 3.0);
                canvas.text("told", [LEFT + 6.0, y + 16.0], &words::clip(&text, fitting));
            });
            y += ROW;
        }
        canvas.text(
            "quiet",
            [LEFT, 14.0],
            &format!("sent at {}", words::moment(write.invoked_ns)),
        );
        canvas.line("f-mark", [right, 4.0], [right, y + 16.0]);
        canvas.text("f-alarm f-end", [right - 6.0, y + 12.0], &answered);
        canvas.inline(y + 20.0, HEADING)
    };
    Some(Figure {
        html: draw_wide_and_narrow(name, picture),
        caption: format!("{HEADING}. A voter with ✗ cannot have been part of the quorum."),
    })
}

fn lane_name(member: &MemberPicture) -> String {
    let name = member.node.map_or_else(|| "member".to_owned(), |node| node.to_string());
    if member.leads.is_some() {
        name + ", leader"
    } else {
        name
    }
}

fn is_non_voter(member: &MemberPicture) -> bool {
    matches!(member.standing, Standing::Learner | Standing::Stranger)
}

fn describe_state(member: &MemberPicture) -> String {
    let state = match (member.holds, member.durable_last) {
        // A probe cannot read a log, and has only its own observation.
        (_, None) if !member.note.is_empty() => return member.note.clone(),
        (Holding::Log | Holding::Snapshot, _) => "had the write on disk".to_owned(),
        (Holding::Other, _) => "had another entry in its place".to_owned(),
        (_, Some(last)) => format!("had entries up to {last} on disk"),
        (_, None) => "had no entry on disk".to_owned(),
    };
    match member.is_up {
        _ if is_non_voter(member) => format!("{}; {state}", member.standing.title()),
        Some(false) => format!("down; {state}"),
        _ => state,
    }
}
