//! The page of a run (`report.html`): a single file without external resources, readable without scripts.
//!
//! [`view`] prepares the texts of the page, the template inserts and escapes them, and [`crate::svg`] makes the
//! drawings and escapes their texts. A content security policy forbids all requests and all scripts but the page's own,
//! so that even a hole in the escaping would do no harm.

use minijinja::{Environment, UndefinedBehavior, Value as Page, context};
use tribunal_history::{Event, Report, Sequence};

mod operations;
mod view;

const PAGE: &str = include_str!("page.html");
pub(crate) const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("script.js");

/// The script that the content security policy allows: the base64 of the SHA-256 of `script.js`.
const SCRIPT_SHA256: &str = include_str!("script.sha256");

/// Returns the page of a run.
pub fn html(report: &Report, events: &[Event]) -> String {
    html_with(report, events, &[])
}

/// Returns the page of a run with the traces that led to its findings, as far as there are any.
pub fn html_with(report: &Report, events: &[Event], traces: &[Option<Sequence>]) -> String {
    let data = context! {
        style => Page::from_safe_string(format!("{STYLE}{}", crate::svg::STYLE)),
        script => Page::from_safe_string(SCRIPT.to_owned()),
        script_sha256 => Page::from_safe_string(SCRIPT_SHA256.to_owned()),
        page => view::view(report, events, traces),
    };
    render(PAGE, data)
}

/// Fills a template of ours. Texts are escaped unless they are marked as safe.
pub(crate) fn render(template: &str, data: Page) -> String {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // The extension turns escaping on.
    let page = environment.render_named_str("page.html", template, data);
    page.expect("the template is well formed, and uses only what the view has")
}
