//! Patterns that must never appear in the nodes' logs, or must appear at least once.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use regex_lite::Regex;
use tribunal_maelstrom::excerpt;
use tribunal_reports::plural;
use tribunal_secrets::{hide, hide_in_data};
use tribunal_world_process::system::file::Spanned;

use super::{SpannedError, property_id};
use crate::config::CheckResult;
use crate::verdict::Assessment;

/// A longer line is read in pieces of this size.
const PIECE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Default)]
pub(super) struct LogRules(Vec<LogRule>);

#[derive(Clone)]
struct LogRule {
    pattern: Regex,
    is_forbidden: bool,
}

/// What the rules have matched in some logs.
#[derive(Debug, Default)]
pub(super) struct LogMatches {
    lines: u64,
    /// By the index of a rule, the number of matching lines and a description of the first.
    by_rule: BTreeMap<usize, (u64, String)>,
    error: Option<String>,
}

impl LogMatches {
    pub(crate) fn add(&mut self, other: Self) {
        self.lines += other.lines;
        self.error = self.error.take().or(other.error);
        for (rule, (count, first)) in other.by_rule {
            self.by_rule.entry(rule).or_insert((0, first)).0 += count;
        }
    }
}

impl LogRules {
    pub(crate) fn new(never: &[Spanned<String>], at_least_once: &[Spanned<String>]) -> Result<Self, SpannedError> {
        let never = never.iter().map(|pattern| (pattern, true));
        let rules = never.chain(at_least_once.iter().map(|pattern| (pattern, false)));
        let rules = rules.map(|(written, is_forbidden)| match Regex::new(written.get_ref()) {
            Ok(pattern) => Ok(LogRule { pattern, is_forbidden }),
            Err(error) => Err((written.span(), format!("invalid regular expression: {error}"))),
        });
        rules.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the logs in the directories of the nodes.
    pub(crate) fn read(&self, nodes: &[PathBuf]) -> LogMatches {
        let mut matches = LogMatches::default();
        for node in nodes.iter().filter(|_| !self.is_empty()) {
            let name = node.file_name().unwrap_or_default().display();
            let read = for_each_line(&node.join("log"), |number, line| {
                matches.lines += 1;
                let line = String::from_utf8_lossy(line);
                let line = line.trim_end_matches(['\r', '\n']);
                for (index, rule) in self.0.iter().enumerate() {
                    let Some(found) = rule.pattern.find(line) else { continue };
                    let (count, first) = matches.by_rule.entry(index).or_default();
                    *count += 1;
                    if first.is_empty() {
                        // An excerpt is short, so start it close to the match.
                        let start = hide(&line[..found.start()]).len();
                        let line = hide(line);
                        let from = line.floor_char_boundary(start.saturating_sub(40));
                        *first = format!(
                            "{name} logged \"{}\" (nodes/{name}/log, line {number})",
                            excerpt(&line.as_bytes()[from..])
                        );
                    }
                }
            });
            if let Err(error) = read {
                matches
                    .error
                    .get_or_insert(format!("cannot read the log of {name}: {error}"));
            }
        }
        matches
    }

    /// Returns a result for each rule.
    pub(crate) fn assess(&self, matches: &LogMatches) -> Vec<CheckResult> {
        let results = self.0.iter().enumerate().map(|(index, rule)| {
            let (count, first) = matches.by_rule.get(&index).cloned().unwrap_or_default();
            let pattern = hide_in_data(rule.pattern.as_str());
            let absent = format!("no match in {}", plural(matches.lines, "line"));
            let result = match (&matches.error, count, rule.is_forbidden) {
                (Some(error), 0, _) => CheckResult::error(error.clone()),
                (_, 0, true) => CheckResult::new(Assessment::pass_if_observed(
                    matches.lines,
                    |_| absent,
                    "the nodes printed nothing that `logs.never` could match; make them log to stdout or stderr",
                )),
                (_, _, true) => CheckResult::violation(first, []),
                (_, _, false) => {
                    let reason = format!("no node logged /{pattern}/: {absent}");
                    let logged = Assessment::pass_if_observed(
                        count,
                        |lines| format!("{}; first: {first}", lines.format_with_noun("line")),
                        reason,
                    );
                    CheckResult::coverage(
                        logged
                            .with_remedy("raise --time-limit, or correct the pattern")
                            .fail_if_untested(),
                    )
                }
            };
            let (id, title) = match rule.is_forbidden {
                true => ("log-never", "No node logs"),
                false => ("log-at-least-once", "A node logs"),
            };
            result.with_id_and_title(&property_id(id, &pattern), format!("{title} /{pattern}/"))
        });
        results.collect()
    }
}

/// Calls `visit` with the number and the bytes of each line of a file, in bounded memory. A missing file has no lines.
pub(super) fn for_each_line(path: &Path, mut visit: impl FnMut(u64, &[u8])) -> io::Result<()> {
    let mut reader = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => BufReader::new(file?),
    };
    let mut line = Vec::new();
    let mut number = 1;
    while (&mut reader).take(PIECE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
        visit(number, &line);
        number += u64::from(line.ends_with(b"\n"));
        line.clear();
    }
    Ok(())
}
