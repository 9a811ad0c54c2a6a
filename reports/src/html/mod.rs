//! The page of a run (`report.html`): a single file without external resources.
//!
//! [`context`] places the findings in the run, [`page_view`] prepares the texts, and the template inserts and escapes them.
//! All of that is readable without scripts. The timeline is drawn by the modules in `script/`, from the data of
//! [`timeline`]. A content security policy forbids all requests and all scripts but the page's own, so that even a hole
//! in the escaping would do no harm.

use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use minijinja::{Environment, HtmlEscape, UndefinedBehavior, Value as TemplateValue, context};
use sha2::{Digest as _, Sha256};
use tribunal_history::{Event, Report, Sequence};

mod commands;
mod context;
mod lanes;
pub(crate) mod log_text;
pub(crate) mod logs;
mod operations;
mod timeline;
mod view;
pub(crate) mod way_back;

pub use operations::{Annotation, brief};
pub use timeline::Annotate;
pub(crate) use view::{describe_fault_kinds, outcome_css_class, relative_file_url, sanitize_text};

/// The file in a run directory with the wall-clock time at which the run's clock started, in RFC 3339 format.
pub const ORIGIN_FILE: &str = "started.txt";

const PAGE: &str = include_str!("page.html");

/// The style that all pages share.
pub(crate) const STYLE: &str = include_str!("style.css");

/// The modules of the script, each after those that it imports.
const MODULES: [&str; 12] = [
    include_str!("script/dom.js"),
    include_str!("script/data.js"),
    include_str!("script/view.js"),
    include_str!("script/plot.js"),
    include_str!("script/cluster.js"),
    include_str!("script/clients.js"),
    include_str!("script/performance.js"),
    include_str!("script/chart.js"),
    include_str!("script/panes.js"),
    include_str!("script/trace.js"),
    way_back::SCRIPT,
    include_str!("script/main.js"),
];

/// For operations that no model describes.
pub const NO_ANNOTATIONS: Annotate = |_, _| Vec::new();

/// Returns the page of a run.
pub fn html(report: &Report, events: &[Event]) -> String {
    render_run_page(report, events, &[], None, NO_ANNOTATIONS)
}

/// Returns the page of a run, with the logs in the run directory `dir`.
pub(crate) fn render_run_page(
    report: &Report,
    events: &[Event],
    traces: &[Option<Sequence>],
    dir: Option<&Path>,
    annotate: Annotate,
) -> String {
    let run = context::RunData::new(report, events, traces, dir);
    let styles = [
        STYLE,
        include_str!("timeline.css"),
        crate::svg::STYLE,
        crate::findings::STYLE,
    ];
    let script = bundle_javascript();
    let data = context! {
        style => TemplateValue::from_safe_string(styles.concat()),
        script_sha256 => script_hash(&script),
        script => TemplateValue::from_safe_string(script),
        probes => dir.and_then(crate::probes::probes_view),
        page => view::page_view(&run, timeline::encode(&run, annotate)),
    };
    render(PAGE, data)
}

/// Joins the modules into one, without their imports. Each import must be one line, and all top-level names must differ.
fn bundle_javascript() -> String {
    let lines = MODULES.iter().flat_map(|module| module.split_inclusive('\n'));
    lines
        .filter(|line| !line.starts_with("import ") && !line.starts_with("/** @import "))
        .collect()
}

/// Returns the hash by which a page's content security policy allows its script.
pub(crate) fn script_hash(script: &str) -> TemplateValue {
    TemplateValue::from_safe_string(BASE64_STANDARD.encode(Sha256::digest(script)))
}

/// Renders one of this crate's templates. Texts are escaped unless they are marked as safe.
pub(crate) fn render(template: &str, data: TemplateValue) -> String {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.add_filter("prose", with_code_spans);
    // The extension turns escaping on.
    let page = environment.render_named_str("page.html", template, data);
    page.expect("the template is well formed, and uses only what the view has")
}

/// Escapes a message, and shows the parts between its backticks as code, if they come in pairs.
fn with_code_spans(text: &str) -> TemplateValue {
    let escaped = HtmlEscape(text).to_string();
    if text.matches('`').count() % 2 == 1 {
        return TemplateValue::from_safe_string(escaped);
    }
    let tags = std::iter::once("").chain(["<code>", "</code>"].into_iter().cycle());
    let parts = tags.zip(escaped.split('`')).flat_map(|(tag, part)| [tag, part]);
    TemplateValue::from_safe_string(parts.collect())
}
