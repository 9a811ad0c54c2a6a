//! The part of the page that explains one finding: its sentence, its circumstances and its picture.
//!
//! Every finding with operations gets a timeline of them. Some kinds have a better picture, which comes first:
//!
//! | finding | picture |
//! |---|---|
//! | dependency cycle | [`cycle`]: the transactions as a graph, with one line of evidence per edge |
//! | watch | [`watch`]: the responses of the watch on a revision axis |
//! | missing set elements | [`set`]: the acknowledged elements of each node over time |
//! | crash state | [`disk`]: the file operations, with the lost ones marked |
//! | write without a quorum | [`quorum`]: each node at the response |
//! | lock | [`lock`]: the holders over time |
//! | any other on a cluster | [`lanes`]: each node's links, process and status after each step |
//! | trace of the model | [`states`]: each node's term, role and log after each step |
//!
//! Pictures are drawn from the finding and the history, so they also appear when a report is rebuilt. Those with a time
//! or revision axis are drawn at two widths, and the style sheet shows the one that fits the screen.

use std::collections::BTreeSet;
use std::path::Path;

use minijinja::{Value as TemplateValue, context};
use tribunal_history::finding::{Excerpt, Heading};
use tribunal_history::{Event, Finding, Picture, Report, Seq, Sequence};

use crate::svg::{messages, sequence, timeline};
use crate::{cluster_state, words};

mod arrows;
mod chart;
mod cycle;
mod disk;
mod lanes;
mod lock;
mod prose;
pub(crate) mod quorum;
mod set;
mod states;
mod watch;

pub use arrows::{Arrow, ArrowKind};
pub use disk::{FILE_OPERATIONS_FILE, FileOperationMark, FileOperationRow};
pub use lanes::{LaneNode, LaneStep, NodeLanes, ProcessState, StepKind};

pub use states::{TraceNode, TraceState, TraceStates};

/// The style sheet of the findings, for the page that contains them.
pub(crate) const STYLE: &str = concat!(include_str!("style.css"), include_str!("arrows.css"));

const TEMPLATE: &str = include_str!("finding.html");

/// Maximum number of findings with pictures; later ones have only text.
const DRAWN_MAX: usize = 20;

/// Maximum length of a text, in characters.
const TEXT_CHARS_MAX: usize = 4_000;

/// Files of the run that add to a finding.
#[derive(Clone, Copy, Default)]
pub(crate) struct FindingSources<'a> {
    /// The steps of the model that led to the finding.
    pub trace: Option<&'a Sequence>,
    /// The run directory, which has the messages of a Maelstrom test.
    pub dir: Option<&'a Path>,
}

/// A finding, ready for the page.
pub(crate) struct RenderedFinding {
    /// A few words of plain text, for its marker in the timeline.
    pub title: String,
    /// One short line of plain text, for a folded finding.
    pub summary: String,
    /// The explanation as HTML, with all text escaped.
    pub body: String,
    /// The times of its first invocation and of the violation.
    pub range_ns: (u64, u64),
    /// The invocations of the operations that are at fault.
    pub guilty: Vec<Seq>,
    /// The keys that it concerns.
    pub keys: Vec<String>,
}

/// Explains the finding of `report` with this index.
pub(crate) fn render(report: &Report, events: &[Event], index: usize, extras: FindingSources<'_>) -> RenderedFinding {
    let finding = &report.findings[index];
    let name = format!("drawing-{}", index + 1);
    let edges = || finding.cycle().iter().map(|one| &one.edge);
    let is_drawn = index < DRAWN_MAX;
    let figure = is_drawn.then(|| match extras.trace {
        Some(trace) => Some(Figure {
            html: draw_wide_and_narrow(&name, |name, width| sequence::inline_svg(name, trace, width)),
            caption: "The shortest sequence of steps that leads to the violation. Green marks a leader.".to_owned(),
        }),
        None => cycle::draw(&name, finding)
            .or_else(|| quorum::draw(&name, finding))
            .or_else(|| watch::draw(&name, finding))
            .or_else(|| set::draw(&name, finding, report, events))
            .or_else(|| lock::draw(&name, finding, report, events)),
    });
    let operations = (is_drawn && !finding.operations.is_empty()).then(|| {
        draw_wide_and_narrow(&format!("{name}-operations"), |name, width| {
            timeline::inline_within(name, finding, (&report.faults, &report.leaders), width)
        })
    });
    let messages = extras.dir.filter(|_| index == 0).and_then(messages::load);
    let messages =
        messages.map(|sent| draw_wide_and_narrow("messages", |name, width| messages::inline_svg(name, &sent, width)));
    let states = extras.dir.zip(extras.trace).filter(|_| is_drawn);
    let lanes = extras
        .dir
        .filter(|_| is_drawn)
        .and_then(|dir| lanes::view(dir, index + 1));

    let (story, mut excerpts): (Vec<_>, Vec<_>) =
        finding.excerpts.iter().partition(|one| one.heading == Heading::Story);
    excerpts.retain(|one| lanes.is_none() || one.heading != Heading::Steps);
    let data = context! {
        story => TemplateValue::from_iter(story.iter().flat_map(|one| one.text.lines()).map(sanitize_text)),
        lanes => lanes.map(|lanes| context! { stepper => lanes.stepper, picture => lanes.picture }),
        states => states.and_then(|(dir, trace)| states::trace_states(dir, index + 1, trace)),
        sentence => TemplateValue::from_iter(finding.sentence.split_at_labels().into_iter().map(sanitize_text)),
        context => extras.trace.is_none().then(|| sanitize_text(&prose::describe_faults_and_leaders(finding, report))),
        excerpts => TemplateValue::from_iter(excerpts.into_iter().map(excerpt_view)),
        figure => figure.flatten().map(|figure| context! {
            html => TemplateValue::from_safe_string(figure.html),
            caption => sanitize_text(&figure.caption),
        }),
        edges => TemplateValue::from_iter(edges().take(cycle::EDGES_MAX).map(|edge| context! {
            from => edge.from,
            to => edge.to,
            kind => sanitize_text(edge.label().as_str()),
            evidence => sanitize_text(edge.evidence.as_str()),
        })),
        operations => operations.map(TemplateValue::from_safe_string),
        statements => extras.dir.filter(|_| is_drawn).and_then(|dir| crate::statements::script_for_finding(dir, finding)),
        disk => extras.dir.filter(|_| is_drawn).and_then(|dir| disk::file_operations_table(dir, index + 1)),
        legend => prose::legend(finding),
        table => cluster_state::table_of(finding).map(cluster_state_table),
        messages => messages.map(TemplateValue::from_safe_string),
        footnote => extras.trace.is_none().then(|| sanitize_text(&prose::footnote(finding))),
    };
    let culprits = finding.culprits().into_iter().map(|index| &finding.operations[index]);
    let keys = edges().filter_map(|edge| edge.key.clone());
    RenderedFinding {
        title: sanitize_text(&prose::title(finding)),
        summary: sanitize_text(&prose::summary(finding)),
        body: crate::html::render(TEMPLATE, data),
        range_ns: time_range_ns(finding),
        guilty: culprits.map(|operation| operation.invoked).collect(),
        keys: Vec::from_iter(keys.chain(finding.key.clone()).collect::<BTreeSet<_>>()),
    }
}

fn excerpt_view(Excerpt { heading, text }: &Excerpt) -> TemplateValue {
    context! { heading => sanitize_text(&heading.to_string()), text => Vec::from_iter(text.lines().map(sanitize_text)).join("\n") }
}

/// A picture with its caption.
struct Figure {
    html: String,
    caption: String,
}

/// Draws a picture for wide screens and for phones. `draw` gets a unique name and the width.
fn draw_wide_and_narrow(name: &str, draw: impl Fn(&str, f64) -> String) -> String {
    format!(
        r#"<div class="f-wide">{}</div><div class="f-narrow">{}</div>"#,
        draw(name, timeline::WIDE),
        draw(&format!("{name}-narrow"), timeline::NARROW)
    )
}

fn time_range_ns(finding: &Finding) -> (u64, u64) {
    let operations = finding.operations.iter();
    let times = operations.flat_map(|operation| [Some(operation.invoked_ns), operation.completed_ns]);
    let times: BTreeSet<u64> = times.flatten().collect();
    let or_violation = |time: Option<&u64>| time.copied().unwrap_or(finding.time_ns);
    (or_violation(times.first()), or_violation(times.last()))
}

fn cluster_state_table(state: &Picture) -> TemplateValue {
    let rows = state.members.iter().take(cluster_state::MEMBERS_MAX).map(|member| {
        context! {
            cells => cluster_state::member_row(member).map(|cell| sanitize_text(&cell)),
            tone => cluster_state::css_class(member.holds),
        }
    });
    context! {
        caption => sanitize_text(&cluster_state::caption(state)),
        heads => cluster_state::HEADS.to_vec(),
        has_entry => state.entry.is_some(),
        rows => TemplateValue::from_iter(rows),
    }
}

/// Limits the length of a text from outside, and makes hidden characters visible. The template escapes it.
fn sanitize_text(text: &str) -> String {
    words::visible(&words::clip(text, TEXT_CHARS_MAX))
}
