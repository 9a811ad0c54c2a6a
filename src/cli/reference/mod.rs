//! `tribunal __reference`: generates the reference part of the manual from the code.
//!
//! Each page begins with text that is written by hand. Everything after [`MARKER`] is generated.

mod commands;
mod keys;
mod names;

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_harness::config::schema;

use super::exit::{CommandResult, usage_error};

/// Flags of `tribunal __reference`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReferenceArgs {
    /// Directory of the reference
    #[arg(default_value = "docs/reference")]
    dir: PathBuf,
    /// Write nothing, and exit 1 if a file is out of date
    #[arg(long)]
    check: bool,
}

const MARKER: &str = "<!-- The rest of this page is generated from the code by `cargo run -- __reference`. -->\n";

/// Runs `tribunal __reference`.
pub(crate) fn run(args: &ReferenceArgs) -> CommandResult {
    let system = schema::system();
    let campaign = tribunal_batch::campaigns::schema();
    let files = [
        ("commands.md", commands::render_page()),
        ("faults.md", names::render_faults()),
        ("workloads.md", names::render_workloads()),
        (
            "system-file.md",
            keys::render_page(&system) + &names::render_placeholders(),
        ),
        (
            "campaign-file.md",
            keys::render_page(&keys::without_run_flags(campaign.clone())),
        ),
        ("schemas/system.schema.json", format!("{system:#}\n")),
        ("schemas/campaign.schema.json", format!("{campaign:#}\n")),
    ];
    let mut stale = Vec::new();
    for (name, mut text) in files {
        let path = args.dir.join(name);
        let old = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()));
        let old = old.map_err(usage_error)?;
        if name.ends_with(".md") {
            let parts = old
                .split_once(MARKER)
                .with_context(|| format!("{name} lacks the line {MARKER}"));
            text = format!("{}{MARKER}{text}", parts.map_err(usage_error)?.0);
        }
        if text != old {
            stale.push(name);
            if !args.check {
                fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
                answer!("{}", path.display());
            }
        }
    }
    if args.check && !stale.is_empty() {
        say!(
            "error: out of date: {}; run `cargo run -- __reference`",
            stale.join(", ")
        );
        return Ok(1);
    }
    Ok(0)
}

/// Returns a Markdown table after a blank line, or nothing if there are no rows.
fn markdown_table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!(
            "| {} |\n",
            cells
                .map(|cell| help_to_markdown(&cell).replace('|', "\\|"))
                .join(" | ")
        )
    };
    let rows: String = rows.into_iter().map(line).collect();
    match rows.is_empty() {
        true => rows,
        false => format!("\n{}|{}\n{rows}", line(head.map(str::to_owned)), "---|".repeat(N)),
    }
}

/// Converts help text to one line of Markdown. Outside code spans, flags become code and markup is escaped.
fn help_to_markdown(text: &str) -> String {
    let plain = |word: &str| {
        let name = word.trim_end_matches([',', '.', ';', ':', ')']);
        match name.starts_with("--") && name.len() > 2 {
            true => format!("`{name}`{}", &word[name.len()..]),
            false => word.replace('<', "&lt;").replace('*', "\\*"),
        }
    };
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.split(' ').map(plain).collect::<Vec<_>>().join(" "),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Returns the text as a sentence: with a capital letter and a period.
fn to_sentence(text: &str) -> String {
    let mut chars = text.trim().chars();
    let Some(first) = chars.next() else {
        return String::new();
    };
    // The name of the product is not capitalized.
    let first = if text.starts_with("etcd") {
        first
    } else {
        first.to_ascii_uppercase()
    };
    let end = if text.trim().ends_with(['.', '?', '…']) {
        ""
    } else {
        "."
    };
    format!("{first}{}{end}", chars.as_str())
}

/// Returns names as code, separated by commas.
fn format_code_list(names: impl IntoIterator<Item: std::fmt::Display>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}
