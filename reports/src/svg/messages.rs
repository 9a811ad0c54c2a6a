//! A diagram of the messages between nodes: a vertical line for each node, with time downwards. Each sending and each
//! arrival has a row of its own, so distances show the order and not the duration; the times are given at the side.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use tribunal_history::file::within;

use super::{Canvas, number};
use crate::words::clip;

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentMessage {
    /// The name of the sender.
    pub from: String,
    /// The name of the receiver.
    pub to: String,
    /// The type of the message.
    pub kind: String,
    /// The text of the message, shown as a tooltip.
    pub text: String,
    /// The time of sending, in nanoseconds since the start of the run.
    pub sent_ns: u64,
    /// The time of arrival, in nanoseconds since the start of the run; none if it was lost.
    pub received_ns: Option<u64>,
    /// True if it belongs to an operation that cannot be linearized.
    pub is_marked: bool,
}

/// Name of the file in a run directory from which the report draws the messages of the first finding.
pub const MESSAGES_FILE: &str = "messages.json";

/// Maximum size of that file.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Number of messages that the report shows before the first one of the finding.
const BEFORE: usize = 6;

/// A message in that file: sender, receiver, type, text, times of sending and arrival, and whether it is marked.
type StoredMessage = (String, String, String, String, u64, Option<u64>, bool);

/// Maximum number of messages; the earliest are left out.
const MESSAGES_MAX: usize = 400;

/// Usual and minimum distance between the lines of two nodes.
const LANE: f64 = 130.0;
const LANE_MIN: f64 = 44.0;

/// Position of the first line.
const LEFT: f64 = 110.0;

const HEAD: f64 = 52.0;
const ROW: f64 = 15.0;

const KIND_CHARS_MAX: usize = 24;

const NAME_CHARS_MAX: usize = 18;

/// Returns the drawing as a separate file, with a heading that describes the part of the run.
pub fn messages_svg(heading: &str, messages: &[SentMessage]) -> String {
    let (mut canvas, [_, height]) = draw("messages", messages, LANE, 640.0);
    canvas.text("quiet", [8.0, 16.0], heading);
    canvas.standalone(height, LABEL)
}

/// Returns the content of [`MESSAGES_FILE`]: the messages of the finding's operations, and those that their nodes
/// exchanged with other nodes and services.
pub fn messages_json(messages: &[SentMessage]) -> String {
    let is_client = |name: &str| {
        name.strip_prefix('c')
            .is_some_and(|number| number.parse::<u64>().is_ok())
    };
    let marked = messages.iter().filter(|message| message.is_marked);
    let involved: BTreeSet<&str> = marked.flat_map(|message| [&*message.from, &*message.to]).collect();
    let is_relevant = |message: &&SentMessage| {
        let ends = [&*message.from, &*message.to];
        message.is_marked || !ends.into_iter().any(is_client) && ends.iter().any(|end| involved.contains(end))
    };
    let kept: Vec<_> = messages.iter().filter(is_relevant).collect();
    let first = kept.iter().position(|message| message.is_marked);
    let kept = first.map_or(&[][..], |first| &kept[first.saturating_sub(BEFORE)..]);
    let stored = kept.iter().map(|one| {
        serde_json::json!([
            one.from,
            one.to,
            one.kind,
            one.text,
            one.sent_ns,
            one.received_ns,
            one.is_marked
        ])
    });
    serde_json::Value::from_iter(stored).to_string()
}

/// Reads the [`MESSAGES_FILE`] in `dir`, if there is one. The page draws the messages itself and does not embed
/// `messages.svg`, because a run directory may come from anywhere.
pub(crate) fn load(dir: &Path) -> Option<Vec<SentMessage>> {
    let mut bytes = Vec::new();
    let file = File::open(within(dir, MESSAGES_FILE).ok()??).ok()?;
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let stored: Vec<StoredMessage> = serde_json::from_slice(&bytes).ok()?;
    let messages = stored
        .into_iter()
        .map(|(from, to, kind, text, sent_ns, received_ns, is_marked)| SentMessage {
            from,
            to,
            kind,
            text,
            sent_ns,
            received_ns,
            is_marked,
        });
    let messages: Vec<SentMessage> = messages.collect();
    (!messages.is_empty()).then_some(messages)
}

/// Returns the drawing for a page; the name must be unique on it. It is wider than `width` if there are many nodes.
pub(crate) fn inline_svg(name: &str, messages: &[SentMessage], width: f64) -> String {
    let lane = ((width - LEFT) / (participant_names(messages).len() as f64 - 0.5).max(1.0)).clamp(LANE_MIN, LANE);
    let (canvas, [width, height]) = draw(name, messages, lane, 0.0);
    let sized = format!("<svg width=\"{}\" ", number(width));
    canvas.inline(height, LABEL).replacen("<svg ", &sized, 1)
}

const LABEL: &str = "Messages between the nodes";

/// Returns the drawing with its width and height.
fn draw(name: &str, messages: &[SentMessage], apart: f64, width_min: f64) -> (Canvas, [f64; 2]) {
    let shown = &messages[messages.len().saturating_sub(MESSAGES_MAX)..];
    let names = participant_names(shown);
    let width = (LEFT + apart * (names.len() as f64 - 0.5)).max(width_min);
    let mut canvas = Canvas::new(name, width);
    let lane = |name: &str| names.iter().position(|known| *known == name).unwrap_or_default();
    let x = |name: &str| LEFT + apart * lane(name) as f64;

    // The two ends of each message, in order of time; at equal times, a message arrives before the next one is sent.
    let mut ends: Vec<(u64, usize, bool)> = Vec::with_capacity(2 * shown.len());
    for (index, message) in shown.iter().enumerate() {
        ends.push((message.sent_ns, index, false));
        ends.extend(message.received_ns.map(|ns| (ns.max(message.sent_ns), index, true)));
    }
    ends.sort_unstable();
    let bottom = HEAD + ROW * (ends.len() as f64 + 1.0);
    for name in &names {
        canvas.text("name middle", [x(name), HEAD - 14.0], &clip(name, NAME_CHARS_MAX));
        canvas.line("axis", [x(name), HEAD - 8.0], [x(name), bottom]);
    }
    let mut rows = vec![[None; 2]; shown.len()];
    let mut shown_us = None;
    for (row, (ns, index, is_arrival)) in ends.iter().enumerate() {
        let y = HEAD + ROW * (row as f64 + 0.5);
        rows[*index][usize::from(*is_arrival)] = Some(y);
        // Times are shown in microseconds, the precision of a pipe.
        if shown_us != Some(ns / 1_000) {
            let time = format!("{:.3} ms", *ns as f64 / 1e6);
            canvas.text("tick end", [88.0, y + 4.0], &time);
            shown_us = Some(ns / 1_000);
        }
    }
    for (message, [sent, received]) in shown.iter().zip(rows) {
        let Some(from_y) = sent else { continue };
        let from = [x(&message.from), from_y];
        let to = [x(&message.to), received.unwrap_or(from_y + ROW)];
        let tone = if message.is_marked { " wrong" } else { "" };
        canvas.titled(&message.text, |canvas| {
            match received {
                Some(_) => draw_arrow(canvas, tone, from, to),
                None => draw_lost_message(canvas, tone, from, to),
            }
            let goes_left = to[0] < from[0];
            let (class, beside) = if goes_left { ("meta end", -8.0) } else { ("meta", 8.0) };
            let kind = clip(&message.kind, KIND_CHARS_MAX);
            canvas.text(class, [from[0] + beside, from_y - 2.0], &kind);
        });
    }
    (canvas, [width, bottom + 10.0])
}

/// Returns the names of clients, nodes and services, in this order, each by number.
fn participant_names(messages: &[SentMessage]) -> Vec<&str> {
    let mut names: Vec<&str> = messages
        .iter()
        .flat_map(|message| [message.from.as_str(), message.to.as_str()])
        .collect();
    names.sort_by_key(|name| {
        let digits = name.trim_start_matches(|c: char| !c.is_ascii_digit());
        let number = digits.parse::<u64>().ok();
        (number.is_none(), &name[..name.len() - digits.len()], number, *name)
    });
    names.dedup();
    names
}

fn draw_arrow(canvas: &mut Canvas, tone: &str, from: [f64; 2], to: [f64; 2]) {
    let [dx, dy] = [to[0] - from[0], to[1] - from[1]];
    let length = dx.hypot(dy).max(1.0);
    let [dx, dy] = [dx / length, dy / length];
    let back = [to[0] - 8.0 * dx, to[1] - 8.0 * dy];
    canvas.line(&format!("message{tone}"), from, back);
    let corners = [
        to,
        [back[0] - 3.5 * dy, back[1] + 3.5 * dx],
        [back[0] + 3.5 * dy, back[1] - 3.5 * dx],
    ];
    let [a, b, c] = corners.map(|[x, y]| format!("{} {}", number(x), number(y)));
    canvas.path(&format!("at{tone}"), &format!("M{a}L{b}L{c}Z"));
}

/// Draws half of the way, with a cross at its end.
fn draw_lost_message(canvas: &mut Canvas, tone: &str, from: [f64; 2], to: [f64; 2]) {
    let [x, y] = [(from[0] + to[0]) / 2.0, (from[1] + to[1]) / 2.0];
    canvas.line(&format!("message{tone}"), from, [x, y]);
    let [left, right, top, bottom] = [x - 5.0, x + 5.0, y - 5.0, y + 5.0].map(number);
    canvas.path(
        "lost",
        &format!("M{left} {top}L{right} {bottom}M{left} {bottom}L{right} {top}"),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(from: &str, to: &str, sent_ns: u64, received_ns: Option<u64>) -> SentMessage {
        SentMessage {
            from: from.to_owned(),
            to: to.to_owned(),
            kind: "read".to_owned(),
            text: "{\"type\":\"<script>\"}".to_owned(),
            sent_ns,
            received_ns,
            is_marked: false,
        }
    }

    #[test]
    fn columns_are_ordered_clients_nodes_services() {
        let messages = [
            message("n10", "lin-kv", 1, None),
            message("n2", "c11", 2, Some(3)),
            message("c2", "n2", 4, Some(5)),
        ];
        assert_eq!(participant_names(&messages), ["c2", "c11", "n2", "n10", "lin-kv"]);
    }

    #[test]
    fn response_is_drawn_below_request_arrival() {
        let drawn = messages_svg(
            "",
            &[message("n1", "seq-kv", 5, Some(5)), message("seq-kv", "n1", 5, Some(5))],
        );
        let starts: Vec<&str> = drawn.split("<line class=\"message\"").skip(1).collect();
        let row = |index: f64| format!("y1=\"{}\"", number(HEAD + ROW * (index + 0.5)));
        assert!(
            starts[0].contains(&row(0.0)) && starts[1].contains(&row(2.0)),
            "{drawn}"
        );
    }

    #[test]
    fn diagram_shows_finding_messages_and_inter_node_messages() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()), None);
        let mut messages = [("c1", "n1"), ("n1", "n2"), ("c2", "n2")].map(|(from, to)| message(from, to, 1, Some(2)));
        messages[0].is_marked = true;
        std::fs::write(dir.path().join(MESSAGES_FILE), messages_json(&messages)).unwrap();
        let drawn = inline_svg("messages", &load(dir.path()).unwrap(), 400.0);
        let has = |text| drawn.contains(text);
        assert!(
            has("message wrong") && has(">n2<") && !has(">c2<") && !has("<script"),
            "{drawn}"
        );
        std::fs::write(dir.path().join(MESSAGES_FILE), "[[1]]").unwrap();
        assert_eq!(load(dir.path()), None);
    }

    #[test]
    fn arrival_is_drawn_below_send_and_text_is_escaped() {
        let drawn = messages_svg(
            "all",
            &[
                message("n1", "n2", 1_000_000, Some(1_000_000)),
                message("n2", "n1", 5, None),
            ],
        );
        assert!(
            drawn.contains("1.000 ms") && drawn.contains("&lt;script&gt;"),
            "{drawn}"
        );
        assert_eq!(drawn.matches("class=\"lost\"").count(), 1, "{drawn}");
        assert_eq!(messages_svg("none", &[]).matches("class=\"message\"").count(), 0);
    }
}
