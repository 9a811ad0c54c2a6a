//! Drawings as SVG. This crate needs no template engine, so the checker can draw its findings without the reports.
//!
//! A [`Canvas`] writes the few elements that the drawings need. Colors come from `style.css`, so that a drawing
//! follows the reader's light or dark mode. Text is escaped here and nowhere else. A coordinate that is not finite is a
//! bug and causes a panic instead of a wrong drawing.
#![doc(hidden)]

use std::fmt::Write as _;

use crate::words::visible;

pub mod rows;
pub mod scale;
mod states;
pub mod timeline;
pub mod words;

/// The style sheet of all drawings, for pages that contain them.
pub const STYLE: &str = include_str!("style.css");

/// A drawing under construction; its unit is about one CSS pixel.
pub struct Canvas {
    name: String,
    width: f64,
    body: String,
}

impl Canvas {
    /// Creates an empty drawing. The name must be unique on a page.
    pub fn new(name: &str, width: f64) -> Self {
        Self {
            name: name.to_owned(),
            width,
            body: String::new(),
        }
    }

    /// Adds a rectangle with round corners.
    pub fn rect(&mut self, class: &str, [x, y]: [f64; 2], [width, height]: [f64; 2], radius: f64) {
        assert!(width >= 0.0 && height >= 0.0, "a rectangle of {width} x {height}");
        let [x, y, width, height, radius] = [x, y, width, height, radius].map(number);
        let _ = write!(
            self.body,
            r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="{height}" rx="{radius}"/>"#
        );
    }

    /// Adds a hatched rectangle.
    pub(crate) fn hatched(&mut self, [x, y]: [f64; 2], [width, height]: [f64; 2]) {
        let [x, y, width, height] = [x, y, width, height].map(number);
        let _ = write!(
            self.body,
            r#"<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="url(#hatch-{})"/>"#,
            self.name
        );
    }

    /// Adds a straight line.
    pub fn line(&mut self, class: &str, from: [f64; 2], to: [f64; 2]) {
        let [x1, y1, x2, y2] = [from[0], from[1], to[0], to[1]].map(number);
        let _ = write!(
            self.body,
            r#"<line class="{class}" x1="{x1}" y1="{y1}" x2="{x2}" y2="{y2}"/>"#
        );
    }

    /// Adds a line through several points.
    pub fn polyline(&mut self, class: &str, points: impl IntoIterator<Item = [f64; 2]>) {
        let points: Vec<String> = points
            .into_iter()
            .map(|[x, y]| format!("{},{}", number(x), number(y)))
            .collect();
        let _ = write!(
            self.body,
            r#"<polyline class="{class}" points="{}"/>"#,
            points.join(" ")
        );
    }

    /// Adds a path, unless it is empty; the numbers in `data` must come from [`number`].
    pub fn path(&mut self, class: &str, data: &str) {
        if !data.is_empty() {
            let _ = write!(self.body, r#"<path class="{class}" d="{data}"/>"#);
        }
    }

    /// Adds a circle.
    pub fn circle(&mut self, class: &str, [x, y]: [f64; 2], radius: f64) {
        let [x, y, radius] = [x, y, radius].map(number);
        let _ = write!(self.body, r#"<circle class="{class}" cx="{x}" cy="{y}" r="{radius}"/>"#);
    }

    /// Adds a line of text; the class determines its anchor.
    pub fn text(&mut self, class: &str, [x, y]: [f64; 2], text: &str) {
        let [x, y] = [x, y].map(number);
        let _ = write!(
            self.body,
            r#"<text class="{class}" x="{x}" y="{y}">{}</text>"#,
            escape(text)
        );
    }

    /// Adds a line of text whose second part has another class.
    pub fn text_with(&mut self, class: &str, [x, y]: [f64; 2], text: &str, then_class: &str, then: &str) {
        let [x, y] = [x, y].map(number);
        let _ = write!(
            self.body,
            r#"<text class="{class}" x="{x}" y="{y}">{}<tspan class="{then_class}" dx="8">{}</tspan></text>"#,
            escape(text),
            escape(then)
        );
    }

    /// Adds elements with `title` as their tooltip.
    pub fn titled(&mut self, title: &str, draw: impl FnOnce(&mut Self)) {
        let _ = write!(self.body, "<g><title>{}</title>", escape(title));
        draw(self);
        self.body.push_str("</g>");
    }

    /// Returns the drawing for a page that contains [`STYLE`]. `label` is for screen readers.
    pub fn inline(self, height: f64, label: &str) -> String {
        self.into_svg(height, label, "", "")
    }

    /// Returns the drawing as a separate file.
    pub fn standalone(self, height: f64, label: &str) -> String {
        let style = format!("<style>{STYLE}</style>");
        let ground = r#"<rect class="ground" width="100%" height="100%"/>"#;
        let canvas = self.into_svg(height, label, &style, ground);
        format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{canvas}\n")
    }

    fn into_svg(self, height: f64, label: &str, style: &str, ground: &str) -> String {
        let [width, height] = [self.width, height].map(number);
        let name = &self.name;
        let body = &self.body;
        let label = escape(label);
        format!(
            "<svg class=\"drawing\" id=\"{name}\" xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
             role=\"img\" aria-label=\"{label}\">{style}<defs><pattern id=\"hatch-{name}\" width=\"6\" height=\"6\" \
             patternUnits=\"userSpaceOnUse\" patternTransform=\"rotate(45)\"><path class=\"hatch\" d=\"M0 0V6\"/>\
             </pattern></defs>{ground}{body}</svg>"
        )
    }
}

/// Formats a coordinate with at most one decimal place.
pub fn number(value: f64) -> String {
    assert!(value.is_finite(), "a coordinate of {value}");
    let tenths = (value * 10.0).round();
    if tenths % 10.0 == 0.0 {
        // Adding zero turns a negative zero into zero.
        format!("{:.0}", tenths / 10.0 + 0.0)
    } else {
        format!("{:.1}", tenths / 10.0)
    }
}

/// Estimates the width of a line of text at a font size, in a monospace font if `mono`. Fonts differ, so the estimate
/// tends to be too wide.
pub fn text_width(text: &str, size: f64, mono: bool) -> f64 {
    let each = if mono { 0.61 } else { 0.56 };
    let units: f64 = text
        .chars()
        // From Hangul Jamo on, many scripts have characters of double width.
        .map(|c| {
            if u32::from(c) >= 0x1100 && !('\u{2000}'..'\u{2e80}').contains(&c) {
                2.0
            } else {
                1.0
            }
        })
        .sum();
    units * each * size
}

/// Escapes text for an element or a double-quoted attribute.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in visible(text).chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinates_are_rounded_to_one_decimal() {
        assert_eq!(
            [0.0, -0.01, 12.0, 12.34, -3.05].map(number),
            ["0", "0", "12", "12.3", "-3.1"]
        );
    }

    #[test]
    #[should_panic(expected = "a coordinate of NaN")]
    fn nan_coordinate_panics() {
        number(f64::NAN);
    }

    #[test]
    fn svg_text_is_escaped() {
        assert_eq!(
            escape("</text><script>\"'&\u{0}"),
            "&lt;/text&gt;&lt;script&gt;&quot;&#39;&amp;\\u{0}"
        );
    }
}
