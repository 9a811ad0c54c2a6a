//! A watch on a revision axis: a row for each response, in the order of arrival, with a dot for each event.
//!
//! A correct watch looks like a staircase that descends to the right. A gap, a repeated step or a step back stands out.

use std::collections::BTreeSet;

use tribunal_history::finding::Evidence;
use tribunal_history::text::{grouped, plural};
use tribunal_history::{AnomalyClass, DrawnOperation, Finding, Value};

use super::{Figure, draw_wide_and_narrow};
use crate::svg::{Canvas, text_width};
use crate::words;

/// Number of responses that are shown before and after one that matters.
const AROUND: usize = 2;

const LEFT: f64 = 112.0;
const HEAD: f64 = 40.0;
const ROW: f64 = 32.0;

/// Minimum and maximum distance between two revisions.
const COLUMN: [f64; 2] = [38.0, 90.0];

/// The watch ID of a progress notification for all watches of a stream.
const ALL: i64 = -1;

/// A row of the picture.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ResponseRow<'a> {
    /// Consecutive events of a response, each with its revision and key.
    Events(Vec<(i64, &'a str)>),
    /// A progress notification.
    Progress(i64),
    /// The cancellation of the watch because of a compaction.
    Compacted(i64),
    /// The event that never arrived.
    Missing(i64),
    /// A number of responses that are not shown.
    Skipped(usize),
}

impl ResponseRow<'_> {
    fn revisions(&self) -> Vec<i64> {
        match self {
            Self::Events(events) => events.iter().map(|(revision, _)| *revision).collect(),
            Self::Progress(revision) | Self::Compacted(revision) | Self::Missing(revision) => vec![*revision],
            Self::Skipped(_) => Vec::new(),
        }
    }
}

pub(super) fn draw(name: &str, finding: &Finding) -> Option<Figure> {
    let Evidence::Watch(index, violation) = &finding.evidence else {
        return None;
    };
    let stream = finding.operations.get(*index)?;
    let (start, responses) = parse_watch_responses(stream, violation.watch)?;
    let rows = rows_around_revision(responses, violation.revision, finding.class);
    let picture = |name: &str, width| {
        let (canvas, height) = draw_revision_chart(name, width, (start, violation.revision), &rows, finding.class);
        canvas.inline(height, &words::clip(finding.sentence.as_str(), 1_000))
    };
    let mut caption =
        "The rows show what the watch received, in order of arrival. Each dot is an event, labeled with its key."
            .to_owned();
    if rows.iter().any(|row| matches!(row, ResponseRow::Progress(_))) {
        caption += " A progress notification promises that all events up to the end of its bar have arrived.";
    }
    Some(Figure {
        html: draw_wide_and_narrow(name, picture),
        caption,
    })
}

/// Returns the start revision and the responses of one watch of a stream, as the `watch` workload records them.
fn parse_watch_responses(stream: &DrawnOperation, id: i64) -> Option<(i64, Vec<ResponseRow<'_>>)> {
    let number = |value: &Value, name| value.get(name).and_then(Value::as_int).unwrap_or(0);
    let requests = stream.input.get("watches")?.as_elements()?;
    let mut start = number(requests.get(usize::try_from(id).ok()?.checked_sub(1)?)?, "revision");
    let mut rows = Vec::new();
    let mut is_open = false;
    for response in stream.output.get("responses")?.as_elements()? {
        let watch = number(response, "watch");
        let revision = number(response, "revision");
        if watch != id && !(watch == ALL && is_open) {
            continue;
        }
        if response.get("created").is_some() {
            is_open = true;
            start = if start == 0 { revision.saturating_add(1) } else { start };
        } else if number(response, "compacted") > 0 {
            is_open = false;
            rows.push(ResponseRow::Compacted(number(response, "compacted")));
        } else if let Some(events) = response.get("events").and_then(Value::as_elements) {
            // A step back within a response starts a new row, so that it can be seen.
            let events: Vec<_> = events.iter().filter_map(event_revision_and_key).collect();
            let ascending = events.chunk_by(|one, next| one.0 <= next.0 && one != next);
            rows.extend(ascending.map(|events| ResponseRow::Events(events.to_vec())));
        } else if response.get("canceled").is_some() {
            is_open = false;
        } else {
            rows.push(ResponseRow::Progress(revision));
        }
    }
    Some((start, rows))
}

/// Returns the revision and the key of `{"put":[KEY,VALUE,CREATED,MODIFIED,…]}` or `{"delete":[KEY,REVISION]}`.
/// Imported histories have a map in place of the first list.
fn event_revision_and_key(event: &Value) -> Option<(i64, &str)> {
    if let Some(put) = event.get("put").filter(|put| put.get("key").is_some()) {
        return Some((put.get("mod")?.as_int()?, put.get("key")?.as_text()?));
    }
    let (fields, revision) = event
        .get("put")
        .map(|put| (put, 3))
        .or(event.get("delete").map(|delete| (delete, 1)))?;
    let fields = fields.as_elements()?;
    Some((fields.get(revision)?.as_int()?, fields.first()?.as_text()?))
}

/// Keeps the responses around those that concern the revision, and adds a row for an event that never arrived.
fn rows_around_revision(mut rows: Vec<ResponseRow<'_>>, revision: i64, class: AnomalyClass) -> Vec<ResponseRow<'_>> {
    use AnomalyClass::{WatchMissedEvent, WatchNotResumed, WatchProgressAhead};
    let delivers =
        |row: &ResponseRow<'_>| !matches!(row, ResponseRow::Progress(_)) && row.revisions().contains(&revision);
    let reaches = |row: &ResponseRow<'_>| row.revisions().iter().any(|other| *other >= revision);
    let reached = rows.iter().position(reaches).unwrap_or(rows.len());
    let is_later = |row: &ResponseRow<'_>| matches!(row, ResponseRow::Events(_)) && reaches(row);
    let is_missing = [WatchMissedEvent, WatchNotResumed, WatchProgressAhead].contains(&class)
        && !rows.iter().any(delivers)
        && (class != WatchMissedEvent || rows[reached..].iter().any(is_later) || reached == rows.len());
    if is_missing {
        rows.insert(reached, ResponseRow::Missing(revision));
    }
    let anchors = [
        Some(reached),
        rows.iter().position(delivers),
        rows.iter().rposition(delivers),
    ];
    let mut shown = Vec::new();
    for (index, row) in rows.into_iter().enumerate() {
        let is_near = anchors.iter().flatten().any(|anchor| anchor.abs_diff(index) <= AROUND);
        match (is_near, shown.last_mut()) {
            (true, _) => shown.push(row),
            (false, Some(ResponseRow::Skipped(count))) => *count += 1,
            (false, _) => shown.push(ResponseRow::Skipped(1)),
        }
    }
    shown
}

/// Returns at most `count` revisions in order: the last one of each row, and those nearest to the `wrong` one.
fn column_revisions(rows: &[ResponseRow<'_>], [start, wrong]: [i64; 2], count: usize) -> Vec<i64> {
    let by_distance = |revisions: BTreeSet<i64>| {
        let mut revisions = Vec::from_iter(revisions);
        revisions.sort_by_key(|revision| revision.abs_diff(wrong));
        revisions
    };
    let nearest = rows
        .iter()
        .filter_map(|row| row.revisions().into_iter().min_by_key(|one| one.abs_diff(wrong)));
    let all = rows.iter().flat_map(ResponseRow::revisions);
    let wanted = [
        vec![wrong, start],
        by_distance(nearest.collect()),
        by_distance(all.collect()),
    ];
    let mut columns = BTreeSet::new();
    for revision in wanted.concat() {
        if columns.len() < count {
            columns.insert(revision);
        }
    }
    Vec::from_iter(columns)
}

fn draw_revision_chart(
    name: &str,
    width: f64,
    (start, wrong): (i64, i64),
    rows: &[ResponseRow<'_>],
    class: AnomalyClass,
) -> (Canvas, f64) {
    let mut canvas = Canvas::new(name, width);
    let least = COLUMN[0].max(text_width(&wrong.to_string(), 12.0, true) + 8.0);
    let columns = column_revisions(rows, [start, wrong], (((width - LEFT) / least) as usize).clamp(2, 20));
    let column = ((width - LEFT) / columns.len() as f64).min(COLUMN[1]);
    let at = |index: f64| LEFT + column * (index + 0.5);
    // A revision without a column lies between its neighbors.
    let x = |revision: i64| match columns.binary_search(&revision) {
        Ok(index) => at(index as f64),
        Err(index) => at(index as f64 - 0.5),
    };
    let right = at(columns.len() as f64 - 0.5);
    let bottom = HEAD + ROW * rows.len() as f64;
    canvas.text("name", [4.0, HEAD - 10.0], "revision");
    canvas.line("axis", [LEFT, HEAD - 4.0], [right, HEAD - 4.0]);
    canvas.text("quiet middle", [x(start), 13.0], "start");
    for revision in &columns {
        let [text, line] = if *revision == wrong {
            ["f-alarm middle", "f-mark"]
        } else {
            ["middle", "lane"]
        };
        canvas.text(text, [x(*revision), HEAD - 10.0], &revision.to_string());
        canvas.line(line, [x(*revision), HEAD - 4.0], [x(*revision), bottom]);
    }
    // An event is repeated or out of order only from the row on in which the watch had already reached its revision.
    let is_step_back = [AnomalyClass::WatchRepeatedEvent, AnomalyClass::WatchOutOfOrder].contains(&class);
    let mut is_red = !is_step_back;
    for (index, row) in rows.iter().enumerate() {
        let y = HEAD + ROW * index as f64 + 11.0;
        let (name, is_wrong) = match row {
            ResponseRow::Events(events) => {
                for revision in &columns {
                    let keys = events
                        .iter()
                        .filter(|(other, _)| other == revision)
                        .map(|(_, key)| *key);
                    let keys = keys.collect::<Vec<_>>().join(" ");
                    if !keys.is_empty() {
                        let tone = if is_red && *revision == wrong { "at wrong" } else { "at" };
                        canvas.titled(&words::clip(&keys, 500), |canvas| {
                            canvas.circle(tone, [x(*revision), y], 5.5)
                        });
                        let keys = words::ends(&words::visible(&keys), (column / 6.5) as usize);
                        canvas.text("tick halo middle", [x(*revision), y + 17.0], &keys);
                    }
                }
                let is_wrong = is_red && row.revisions().contains(&wrong);
                is_red |= events.iter().any(|(revision, _)| *revision >= wrong);
                (plural(events.len(), "event"), is_wrong)
            }
            ResponseRow::Progress(revision) | ResponseRow::Compacted(revision) => {
                let is_progress = matches!(row, ResponseRow::Progress(_));
                let is_wrong = match class {
                    AnomalyClass::WatchProgressAhead => is_progress && *revision >= wrong,
                    AnomalyClass::WatchBeforeStart => *revision == wrong,
                    _ => !is_progress && *revision == wrong,
                };
                let bar = if is_wrong { "bar blocked" } else { "bar fail" };
                canvas.rect(bar, [LEFT, y - 5.0], [x(*revision) - LEFT, 10.0], 3.0);
                let name = if is_progress { "progress" } else { "compacted" };
                (format!("{name} {revision}"), is_wrong)
            }
            ResponseRow::Missing(revision) => {
                canvas.circle("f-missing", [x(*revision), y], 7.0);
                ("never received".to_owned(), true)
            }
            ResponseRow::Skipped(count) => {
                canvas.text("quiet halo", [4.0, y + 4.0], &format!("⋯ {} more", grouped(count)));
                continue;
            }
        };
        canvas.text(if is_wrong { "f-alarm" } else { "told" }, [4.0, y + 4.0], &name);
    }
    (canvas, bottom + 4.0)
}
