//! What a report says about the system file, which its reader may not have.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::report::FaultSummary;
use tribunal_history::{AnomalyClass, Event, Finding, Value};
use tribunal_reports::NODE_SETUP_PROPERTY;
use tribunal_world_process::system::file::{Route, SystemFile};

use crate::verdict::Assessed;
use crate::verdict::harness_status;

/// Other files may hold nothing but a key.
const CONFIGURATIONS: [&str; 7] = [".conf", ".cfg", ".cnf", ".properties", ".toml", ".yaml", ".yml"];

/// Number of results that may equal the input of another node by chance, as the total of a counter does.
const COINCIDENCES_MAX: usize = 2;

const LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 600;

/// Quotes the templates that the user wrote, so options show as their placeholders.
pub(super) fn note(file: &SystemFile) -> Option<Assessed> {
    let document: toml::Table = file.source().parse().ok()?;
    let roles = document
        .get("role")
        .and_then(toml::Value::as_table)
        .into_iter()
        .flatten();
    let tables = document.get_key_value("node").into_iter().chain(roles);

    let parts = tables.flat_map(|(name, table)| {
        let files = table.get("files").and_then(toml::Value::as_table).into_iter().flatten();
        let files = files.filter(|(name, _)| CONFIGURATIONS.iter().any(|suffix| name.ends_with(suffix)));
        table
            .get("command")
            .map(|command| (name, command))
            .into_iter()
            .chain(files)
    });
    let text = parts
        .filter_map(|(name, text)| {
            let words = text.as_array().map_or(std::slice::from_ref(text), Vec::as_slice);
            let text = words
                .iter()
                .map(toml::Value::as_str)
                .collect::<Option<Vec<_>>>()?
                .join(" ");
            Some(format!(
                "{name}: {}",
                tribunal_secrets::hide(text.trim()).replace('\n', "\n  ")
            ))
        })
        .join("\n");
    let lines = text
        .lines()
        .take(LINES_MAX)
        .map(|line| format!("{line:.LINE_CHARS_MAX$}"))
        .join("\n");
    (!lines.is_empty()).then(|| {
        harness_status(
            NODE_SETUP_PROPERTY,
            "Commands and configuration of the nodes",
            Ok(lines),
        )
    })
}

/// A wrong rule for compare-and-set, and nodes that form no cluster, look like a broken store from the start.
pub(super) fn add_likely_mistakes(
    findings: &mut [Finding],
    faults: &[FaultSummary],
    file: &SystemFile,
    events: &[Event],
) {
    let is_routed = file.client.route == Route::Leader;
    let fault_ns = faults.first().map_or(u64::MAX, |fault| fault.start_ns);
    let early = findings.iter().filter(|finding| finding.time_ns < fault_ns);
    let operations = early.flat_map(|finding| &finding.operations).collect_vec();
    let has_several_nodes = !operations.iter().map(|one| one.node).all_equal();
    let hints = [
        (
            operations.iter().any(|one| one.function == "cas"),
            "Compare-and-set may be declared wrongly. `tribunal doctor FILE` tests that.",
        ),
        (
            has_several_nodes && is_routed && !file.client.has_stale_followers,
            "If followers serve stale reads by design, set `stale_followers = true` in [client].",
        ),
        (
            has_several_nodes && !is_routed,
            match has_several_nodes && have_nodes_shared_values(events) {
                true => "A node may serve reads from its own copy. If that is by design, weaken `guarantees`.",
                false => {
                    "A node may serve reads from its own copy, or the nodes may not form one cluster. For a single server, set `count = 1`."
                }
            },
        ),
    ];

    let lines = hints
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, hint)| hint.to_owned())
        .collect_vec();
    if let Some(first) = findings.first_mut() {
        first.add_excerpt(
            "A violation needed no fault, so check the system file if it is new",
            &lines,
        );

        let former_leader = "It does not cover a former leader, which clients still ask. If that may be stale too, weaken `guarantees`.";
        let is_surprise = file.client.has_stale_followers && first.class == AnomalyClass::StaleRead;
        let lines = Vec::from_iter(is_surprise.then(|| former_leader.to_owned()));
        first.add_excerpt("The system file sets `stale_followers`", &lines);
    }
}

/// Returns true if nodes have returned values that clients had only sent to other nodes.
fn have_nodes_shared_values(events: &[Event]) -> bool {
    let operations = pair(events).unwrap_or_default();
    let sent = operations
        .iter()
        .flat_map(|one| numbers(&one.input).into_iter().map(|number| (number, one.node)));
    let mut first_nodes = BTreeMap::new();
    for (number, node) in sent {
        first_nodes.entry(number).or_insert(node);
    }

    let shared = operations.iter().flat_map(|one| {
        let is_foreign = |number: &i64| first_nodes.get(number).is_some_and(|node| *node != one.node);
        numbers(&one.output).into_iter().filter(is_foreign).collect_vec()
    });
    shared.unique().nth(COINCIDENCES_MAX).is_some()
}

fn numbers(value: &Value) -> Vec<i64> {
    match value {
        Value::Int(number) => vec![*number],
        Value::List(values) | Value::Set(values) => values.iter().flat_map(numbers).collect(),
        _ => value.get("value").map(numbers).unwrap_or_default(),
    }
}
