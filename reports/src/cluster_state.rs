//! The cluster state at the violation of an invariant: a row for each member, as text for any kind of page.

use tribunal_history::picture::{Basis, Holding, MemberPicture};
use tribunal_history::{Finding, LogIndex, Picture, Term};

/// Maximum number of members shown.
pub(crate) const MEMBERS_MAX: usize = 15;

/// Column headings.
pub(crate) const HEADS: [&str; 8] = [
    "node",
    "role",
    "state",
    "last vote",
    "log on disk",
    "has the entry",
    "committed · applied",
    "source",
];

/// Returns the state to show as a table. The lanes of a write say it all, unless the nodes have reported their votes.
pub(crate) fn table_of(finding: &Finding) -> Option<&Picture> {
    let picture = finding.picture.as_ref()?;
    (finding.operations.is_empty() || picture.members.iter().any(|member| member.term.is_some())).then_some(picture)
}

/// Returns the row of a member, in the order of [`HEADS`].
pub(crate) fn member_row(member: &MemberPicture) -> [String; 8] {
    let name = match member.node {
        Some(node) => node.to_string(),
        None => format!("member {}", member.member),
    };
    let state = match (member.is_up, member.leads) {
        (Some(false), _) => "down".to_owned(),
        (_, Some(term)) => format!("leader of term {term}"),
        (Some(true), None) => "up".to_owned(),
        (None, None) => "unknown".to_owned(),
    };
    let mut disk = match (member.durable_last, &member.durable_chain) {
        (Some(last), Some(chain)) => format!("up to entry {last}, hash {chain}"),
        (Some(last), None) => format!("up to entry {last}"),
        (None, _) => "empty".to_owned(),
    };
    if let Some(snapshot) = member.snapshot {
        disk.push_str(&format!(", snapshot up to {snapshot}"));
    }
    let entry = match (member.holds, member.at_entry) {
        (Holding::Other, Some(term)) => format!("no, a different one from term {term}"),
        (holds, _) => holds.title().to_owned(),
    };
    let mut basis = match member.basis {
        Basis::DurableImage => "read from disk".to_owned(),
        Basis::Evidence => "reported by the node".to_owned(),
    };
    if !member.note.is_empty() {
        basis.push_str(": ");
        basis.push_str(&member.note);
    }
    [
        name,
        member.standing.title().to_owned(),
        state,
        member
            .term
            .map_or_else(|| "none".to_owned(), |term| format!("term {term}")),
        disk,
        entry,
        format!(
            "{} · {}",
            format_log_index(member.committed),
            format_log_index(member.applied)
        ),
        basis,
    ]
}

/// Returns the caption, with the entry in question.
pub(crate) fn caption(picture: &Picture) -> String {
    let Some(entry) = picture.entry else {
        return "Cluster state at the violation".to_owned();
    };
    let of_term = picture
        .term
        .map(|Term(term)| format!(" of term {term}"))
        .unwrap_or_default();
    let chain = picture
        .chain
        .as_ref()
        .map(|chain| format!(" (hash {chain})"))
        .unwrap_or_default();
    format!("Cluster state at the violation, for entry {entry}{of_term}{chain}")
}

/// Returns the CSS class for whether a member had the entry.
pub(crate) fn css_class(holds: Holding) -> &'static str {
    match holds {
        Holding::Log | Holding::Snapshot => "good",
        Holding::No | Holding::Other => "bad",
        Holding::Unknown => "none",
    }
}

fn format_log_index(index: Option<LogIndex>) -> String {
    index.map_or_else(|| "–".to_owned(), |index| index.to_string())
}
