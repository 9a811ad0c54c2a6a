//! Presents a finding on the page: its sentences and its picture.

use std::path::Path;

use minijinja::{Value as Page, context};
use tribunal_history::{AnomalyClass, Event, Finding, Picture, Report, Seq, Sequence};

use crate::svg::{sequence, timeline};
use crate::{picture, words};

/// The style of findings.
pub const STYLE: &str =
    "@media screen and (max-width: 900px) { .drawn { overflow-x: auto; } .drawn svg { min-width: 900px; } }\n";

/// Maximum number of findings with a drawing; further ones only have a sentence.
const FINDINGS_DRAWN_MAX: usize = 20;

/// What a picture can show in addition to the report and the history.
pub struct Extras<'a> {
    pub trace: Option<&'a Sequence>,
    #[expect(dead_code, reason = "no picture needs the files of the run")]
    pub dir: Option<&'a Path>,
}

/// A finding for the page.
pub struct Presented {
    pub summary: String,
    pub body: String,
    pub range_ns: (u64, u64),
    pub guilty: Vec<Seq>,
    pub keys: Vec<String>,
}

/// Presents the finding at `index`.
pub fn present(report: &Report, _: &[Event], index: usize, Extras { trace, .. }: Extras<'_>) -> Presented {
    let finding = &report.findings[index];
    let is_drawn = index < FINDINGS_DRAWN_MAX && (trace.is_some() || !finding.operations.is_empty());
    let name = format!("drawing-{}", index + 1);
    let drawing = is_drawn.then(|| match trace {
        Some(trace) => sequence::inline(&name, trace),
        None => timeline::inline(&name, finding, &report.faults, &report.leaders),
    });
    let data = context! {
        sentence => clean(&finding.sentence),
        context => trace.is_none().then(|| clean(&format!("{} {}", finding.context, answered(finding, report)))),
        drawing => drawing.map(Page::from_safe_string),
        table => finding.picture.as_ref().map(table),
        footnote => match trace {
            Some(_) => "Steps have an order and no times. Green: the leader.".to_owned(),
            None => footnote(finding),
        },
    };
    let blocked = finding
        .blocked
        .iter()
        .filter_map(|one| finding.operations.get(one.operation));
    Presented {
        summary: format!("{}{}", finding.class.title(), on_key(finding)),
        body: crate::html::render(include_str!("finding.html"), data),
        range_ns: (finding.time_ns, finding.time_ns),
        guilty: blocked.map(|one| one.invoked).collect(),
        keys: finding.key.iter().cloned().collect(),
    }
}

fn on_key(finding: &Finding) -> String {
    let key = finding.key.as_ref();
    key.map_or_else(String::new, |key| format!(" on {}", words::clip(key, 60)))
}

/// Names the leader of the term in the response that cannot be linearized, even if another node led by then.
fn answered(finding: &Finding, report: &Report) -> String {
    let blocked = finding
        .blocked
        .iter()
        .find_map(|blocked| finding.operations.get(blocked.operation));
    let Some((one, term)) = blocked.and_then(|one| Some((one, one.term?))) else {
        return String::new();
    };
    let leader = report.leaders.iter().find(|span| span.term == term.0);
    let leader = leader.map_or_else(
        || "of which no leader was seen".to_owned(),
        |span| format!("led by {}", span.node),
    );
    format!(
        "The answer of {} to client {} is of term {term}, {leader}.",
        one.node, one.process
    )
}

fn table(drawn: &Picture) -> Page {
    let rows = drawn.members.iter().take(picture::MEMBERS_MAX).map(|member| {
        context! {
            cells => picture::row(member).map(|cell| clean(&cell)),
            tone => picture::tone(member.holds),
        }
    });
    context! {
        caption => clean(&picture::caption(drawn)),
        heads => picture::HEADS.to_vec(),
        rows => Page::from_iter(rows),
    }
}

fn footnote(finding: &Finding) -> String {
    // A user's check names its operations itself, so there was no search to describe.
    if finding.minimised.from == 0 && !finding.operations.is_empty() {
        return format!("Seen at {}.", words::moment(finding.time_ns));
    }
    if finding.operations.is_empty() {
        let how = match finding.class {
            AnomalyClass::BrokenPromise => ", at the step that broke it",
            AnomalyClass::MembersDiffer => ", when the members were compared",
            _ => "",
        };
        return format!("Seen at {}{how}.", words::moment(finding.time_ns));
    }
    let on = on_key(finding);
    let minimised = &finding.minimised;
    let proved = if minimised.proved_again {
        "; proved again by another search"
    } else {
        "; not proved again by another search"
    };
    let dashed = if finding
        .operations
        .iter()
        .any(|operation| operation.ending == tribunal_history::Ending::Info)
    {
        " Dashed: nobody knows whether it took effect."
    } else {
        ""
    };
    let order = match finding.longest_legal.as_slice() {
        [] => "",
        _ => " Numbers: the longest legal order. ✗: fits nowhere after it.",
    };
    clean(&format!(
        "Smallest explanation: {} of {}{on}{proved}.{order}{dashed}",
        words::grouped(minimised.to as u64),
        words::plural(minimised.from as u64, "operation"),
    ))
}

fn clean(text: &str) -> String {
    words::visible(&words::clip(text, 4_000))
}
