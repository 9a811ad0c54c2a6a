//! Reports of runs, for people and for machines, made from recorded data only.
//!
//! From a [`Report`] and the events of its history come a self-contained page, a JUnit file, a Markdown summary and the
//! closing lines for a terminal. Nothing here runs or checks anything, so a report can be made again from its run
//! directory at any time, byte for byte.
//!
//! The page answers three questions in this order: what failed, when, and under which fault. Every violation is drawn:
//! the operations that cannot be linearized together, with the longest legal order and the reason why no
//! other operation fits after it. A passing run gets the same page, with the number of operations and faults, which
//! shows how much was tested.
//!
//! Text from a system under test (keys, values, messages) may look like markup or commands. `text` has one function for
//! each output format; the template engine escapes pages, and `svg` escapes drawings.
//!
//! A campaign of many runs has its own page, JUnit file and summary ([`campaign`]).
#![doc(hidden)]

pub mod campaign;
mod cluster_state;
mod collect;
mod findings;
mod html;
pub mod index;
pub mod isolation;
mod junit;
pub mod log_clues;
pub mod outage;
pub mod probes;
pub mod statements;
pub mod stored;
mod summary;
mod svg;
mod terminal;
pub mod tested_system;
mod text;
mod write;

use tribunal_drawing::words;

pub use collect::{Counting, FaultSuccesses, fault_summaries, function_counts, leader_spans};

pub use findings::{Arrow, ArrowKind};
pub use findings::{FILE_OPERATIONS_FILE, FileOperationMark, FileOperationRow, TraceNode, TraceState, TraceStates};
pub use findings::{LaneNode, LaneStep, NodeLanes, ProcessState, StepKind};
pub use html::{Annotate, Annotation, NO_ANNOTATIONS, ORIGIN_FILE, brief, html};
pub(crate) use junit::JunitError;
pub use junit::junit;
pub use summary::{SUMMARY_BYTES_MAX, summary};
pub use svg::messages::{MESSAGES_FILE, SentMessage, messages_json, messages_svg};
pub use svg::timeline::timeline_svg;
pub use terminal::{SERVER_PROPERTY, Verbosity, archive_command, closing_lines, last_lines};
pub use text::{fenced, json, markdown, printed, shell_word, visible};
pub use tribunal_history::Report;
pub use words::duration;
pub use words::fault as describe_fault;
pub use words::{failure, grouped, plural, run_outcome, verdict};
pub use write::{rebuild, write};

/// The note with a line for each exception that a node survived.
pub const EXCEPTIONS_PROPERTY: &str = "survived-exceptions";

/// The note with a line for each failure of a run that has several.
pub const FAILURES_PROPERTY: &str = "distinct-failures";

/// The title of that note.
pub const EXCEPTIONS_TITLE: &str = "Exceptions that nodes survived";

/// The note with the line in which a node has logged its version.
pub const VERSION_PROPERTY: &str = "logged-version";

/// The note with the command of a node.
pub const NODE_SETUP_PROPERTY: &str = "node-setup";

/// Returns the legend of a run whose nodes have names of their own, such as "n1 = primary, n2 = replica".
fn node_name_legend(report: &Report) -> Option<&str> {
    let legend = report.properties.iter().find(|property| property.id == "node-names")?;
    Some(&legend.detail)
}
