//! Shortens long values in the texts of findings. The operations of a finding keep them in full.

use std::collections::BTreeSet;

use tribunal_checker::HistoryVerdict;
use tribunal_history::Value;
use tribunal_history::text::grouped;

/// Longest value that is shown in full, in bytes.
const BYTES_MAX: usize = 200;

/// Number of characters that are kept at each end of a longer one.
const END_CHARS: usize = 24;

/// Replaces each long value that the operations of the findings have, wherever a text repeats it.
pub(super) fn shorten(verdict: &mut HistoryVerdict) {
    let mut long = BTreeSet::new();
    for finding in &verdict.findings {
        let values = finding.operations.iter().flat_map(|one| [&one.input, &one.output]);
        let states = finding.longest_legal.iter().map(|step| &step.state);
        values
            .chain(states)
            .chain([&finding.state_before])
            .for_each(|value| collect(value, &mut long));
    }
    if long.is_empty() {
        return;
    }

    // A value goes before its parts.
    let mut long = Vec::from_iter(long);
    long.sort_by_key(|text| std::cmp::Reverse(text.len()));
    let mut replacements: Vec<(String, String)> = Vec::new();
    for text in long {
        let mut short = abbreviate(&text);
        // Values that differ only in the middle must still look different.
        let equal = replacements
            .iter()
            .filter(|(_, other)| other.starts_with(&short))
            .count();
        short.extend((equal > 0).then(|| format!(" (variant {})", equal + 1)));
        replacements.push((text, short));
    }

    let findings = verdict.findings.iter_mut().flat_map(|finding| {
        let labels = finding.operations.iter_mut().map(|operation| &mut operation.label);
        let reasons = finding.blocked.iter_mut().map(|blocked| &mut blocked.why);
        labels
            .chain(reasons)
            .chain([&mut finding.sentence, &mut finding.context])
    });
    for text in findings.chain([&mut verdict.detail]).chain(&mut verdict.unchecked) {
        for (long, short) in &replacements {
            if text.len() >= long.len() {
                *text = text.replace(long, short);
            }
        }
    }
}

/// Adds the texts of a long value and of its long parts.
fn collect(value: &Value, long: &mut BTreeSet<String>) {
    let text = value.to_string();
    if text.len() <= BYTES_MAX {
        return;
    }
    long.insert(text);
    match value {
        Value::Text(text) => _ = long.insert(text.clone()),
        Value::Map(fields) => fields.iter().for_each(|(_, part)| collect(part, long)),
        Value::List(parts) | Value::Set(parts) => parts.iter().for_each(|part| collect(part, long)),
        _ => {}
    }
}

/// Returns a text with a long middle part left out.
pub(super) fn abbreviate(text: &str) -> String {
    let chars = text.chars().count();
    if text.len() <= BYTES_MAX || chars <= 3 * END_CHARS {
        return text.to_owned();
    }
    let head: String = text.chars().take(END_CHARS).collect();
    let tail: String = text.chars().skip(chars - END_CHARS).collect();
    format!("{head}…{tail} ({} characters)", grouped(chars))
}
