//! Reads what earlier releases have stored: runs without results, and the IDs in baselines and `[[accepted]]` entries.
//!
//! Those releases kept some facts only in sentences, so this is the one module of the runner that parses any. Their IDs
//! had fewer parts, and campaigns, searches and crash tests each named a crash in their own way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use itertools::Itertools as _;
use tribunal_clients::redact_argument;
use tribunal_history::campaign::{CampaignPlan, CampaignRun, CampaignSummary, SeenFailure};
use tribunal_history::crash::CrashCause;
use tribunal_history::report::RunOutcome;
use tribunal_history::{FaultKind, Outcome, Property, PropertyClass, Record as _, Report};
use tribunal_reports::campaign::SUMMARY_FILE;
use tribunal_reports::{EXCEPTIONS_PROPERTY, outage};

use super::plan::redact_cases;
use super::record::RunRecord;
use tribunal_harness::checks::liveness::UNREADABLE_KEY;
use tribunal_harness::output::{Course, SurvivedException};
use tribunal_harness::verdict::{Assessed, BuiltInProperty, Cause, FailureId, NO_ERROR, WORDS_SHOWN, stable_words};

/// The text between two exits in the detail of the property `no-crash`.
const EXIT_SEPARATOR: &str = " · ";

/// Number of words by which a search named a crash.
const SEARCH_WORDS: usize = 8;

/// Returns the results in a rendered row.
pub(crate) fn read_property(row: &Property) -> Assessed {
    let hint = format!(" (to accept this, use --allow-untested {})", row.id);
    let detail = row.detail.replace(&hint, "");
    let mut property = Assessed::from(Property {
        detail: detail.clone(),
        ..row.clone()
    });
    if detail != row.detail {
        property.mark_allowable();
    }

    if BuiltInProperty::Faults.matches(row) {
        let is_kind = |word: &&str| FaultKind::ALL.iter().any(|kind| kind.name() == *word);
        property.amend(|gap| gap.with_subjects(detail.split([' ', ',']).filter(is_kind)));
    } else if BuiltInProperty::FaultsEffective.matches(row) {
        property.amend(|gap| gap.with_brief(detail.split_once(" · all kinds: ").map(|(misses, _)| misses)));
    } else if BuiltInProperty::NoCrash.matches(row) || BuiltInProperty::NoPanic.matches(row) {
        let exits = detail.split(EXIT_SEPARATOR);
        let errors = exits.clone().map(|exit| {
            let error = exit.split_once(": ")?.1.split("; its last line").next();
            error.filter(|error| outage::names_error(error))
        });
        property.amend(|crash| {
            crash
                .with_causes(errors.map(Cause::of_error))
                .with_brief(exits.clone().next())
        });
    }
    property
}

pub(crate) fn read_run(run: &CampaignRun) -> RunRecord {
    let notes = run.properties.iter().filter(|row| row.id == EXCEPTIONS_PROPERTY);
    let exceptions = notes.flat_map(|note| note.detail.lines()).filter_map(|line| {
        let (occurrences, message) = line.split_once(": ")?;
        Some(SurvivedException::new(occurrences.to_owned(), message.to_owned(), 0))
    });
    let course = Course {
        exceptions: exceptions.collect(),
        ..Course::default()
    };
    RunRecord::with_results(run.clone(), run.properties.iter().map(read_property).collect(), course)
}

/// Returns the main failure of a run that has only a report. That does not name the cause.
pub(super) fn main_failure(report: &Report) -> Option<FailureId> {
    let violated = report.properties.iter().find(|row| {
        row.verdict == Outcome::Fail && matches!(row.class, PropertyClass::Safety | PropertyClass::Liveness)
    })?;
    Some(match report.findings.first() {
        Some(finding) if finding.is_outage() => FailureId::of_property(&finding.property),
        Some(finding) => FailureId::of_finding(&finding.property, finding),
        None => FailureId::of_property(&violated.id),
    })
}

/// Returns true if a batch without `batch.json` ran to its end. Its summary is missing after a kill.
pub(super) fn has_finished(dir: &Path) -> bool {
    let summary = CampaignSummary::load_within(dir, SUMMARY_FILE);
    summary.is_ok_and(|summary| summary.outcome != RunOutcome::Interrupted)
}

/// Removes the secrets that were recorded in the options of systems.
pub(super) fn redact_plan(plan: &mut CampaignPlan) {
    redact_cases(&mut plan.cases);
    for accepted in &mut plan.accepted {
        accepted.system = accepted.system.as_deref().map(redact_argument);
    }
}

/// Like [`redact_plan`], for the command of a run.
pub(super) fn redact_run(run: &mut CampaignRun) {
    if run.command.contains(".toml:") {
        for word in shlex::split(&run.command).unwrap_or_default() {
            run.command = run.command.replace(&word, &redact_argument(&word));
        }
    }
}

/// Returns the IDs that campaigns gave to a failure of `property` while only searches used the present one.
fn ids_in_campaigns(id: &FailureId, property: &str) -> Vec<FailureId> {
    let text = id.to_string();
    let rest = &text[id.property().len()..];
    let is_divergence = *id == FailureId::divergence();

    let mut ids = Vec::new();
    if property == BuiltInProperty::CrashRecovery.id() && property != id.property() {
        ids.push(match id.is_crash() {
            true => format!("{property}/broken-promise/the-node-exits{rest}"),
            false => format!("{property}{rest}"),
        });
        ids.extend(is_divergence.then(|| format!("{property}/broken-promise/the-replicas-diverge")));
    } else if is_divergence {
        ids.extend(["read", "update"].map(|request| format!("{id}/{request}")));
    }
    ids.into_iter().map(FailureId::from).collect()
}

/// Returns the ID that a failure had while a site had one part, and the last exception named a crash even if the process
/// had survived it. Returns `None` if that is its present ID.
fn id_with_plain_site(id: &FailureId, output: &CrashCause) -> Option<FailureId> {
    let parts = |output| {
        FailureId::of_property("")
            .with_cause(Some(&Cause::of_output(output)))
            .to_string()
    };
    let before = parts(output.survived().unwrap_or(output));
    let mut before = before
        .split('/')
        .enumerate()
        .filter(|(index, part)| *index < 2 || part.starts_with('x') || part.starts_with("in-"))
        .map(|(_, part)| part);

    // Without an error, the exit status follows.
    let text = id.to_string();
    let (start, end) = text.split_once(&parts(output))?;
    let has_status = output.survived().is_some() && output.error().is_none();
    let former = format!("{start}{}{}", before.join("/"), if has_status { "" } else { end });
    (former != text).then(|| FailureId::from(former))
}

/// Returns false if a sentence about a crash names another crate or another fatal error than this output.
fn may_describe(sentence: &str, output: &CrashCause) -> bool {
    let package = output.place().and_then(|place| place.package.as_deref());
    let names_package = |name: &str| {
        [format!("{name}/src/"), format!("/{name}-")]
            .iter()
            .any(|path| sentence.contains(path))
    };
    let is_same_package = !sentence.contains(".rs:") || package.is_none_or(names_package);

    // The sentence quotes the exception and the last line, and may be shortened.
    let fatal_error = output
        .later_error()
        .or_else(|| output.survived().and_then(|_| output.error()));
    let quoted = sentence.split("; its last line: ").skip(1);
    let mut quoted = quoted.map(|rest| stable_words(rest.split(EXIT_SEPARATOR).next().unwrap_or(rest), WORDS_SHOWN));
    let is_same_end = fatal_error.is_none_or(|error| {
        let ends = [error, output.last_line().unwrap_or(error)].map(|line| stable_words(line, WORDS_SHOWN));
        quoted.any(|words| {
            ends.iter()
                .any(|end| words.iter().zip(end).all(|(one, other)| one == other))
        })
    });
    is_same_package && is_same_end
}

fn promise_in(sentence: &str) -> Option<&'static str> {
    let promises = [
        ("could receive, but a quorum", "replicated"),
        ("could sync, but a quorum", "durable"),
    ];
    let found = promises.into_iter().find(|(words, _)| sentence.contains(words));
    found.map(|(_, promise)| promise)
}

/// The IDs, without their faults, that earlier releases would have given to a failure.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerIds {
    /// Those that are as exact as the present one.
    synonyms: BTreeSet<FailureId>,
    ids: BTreeSet<String>,
    /// The words of its errors.
    errors: BTreeSet<String>,
    /// Those that lack only the last parts of a cause, each with the output that tells the failures behind it apart.
    with_plain_site: BTreeMap<FailureId, CrashCause>,
}

impl FormerIds {
    /// Adds those of one occurrence, which has violated `property`.
    pub(crate) fn add(&mut self, id: &FailureId, property: &str, output: Option<&CrashCause>) {
        self.add_less_exact(id, output);
        for synonym in ids_in_campaigns(id, property) {
            self.add_less_exact(&synonym, output);
            self.synonyms.insert(synonym);
        }

        if let Some(output) = output
            && let Some(former) = id_with_plain_site(id, output)
        {
            for former in ids_in_campaigns(&former, property).into_iter().chain([former]) {
                // An `[[accepted]]` entry has no sentence, so that of an exception would accept each crash after it.
                self.ids.extend(output.survived().is_none().then(|| former.to_string()));
                self.with_plain_site.insert(former, output.clone());
            }
        }
    }

    /// Returns true if a failure in a baseline is this one, under an ID that did not tell it from similar crashes.
    pub(crate) fn include_with_plain_site(&self, known: &SeenFailure) -> bool {
        let examples = known.examples.iter().map(|example| &example.sentence);
        let mut sentences = examples.chain([&known.sentence]);
        let output = self.with_plain_site.get(&FailureId::with_faults(&known.id).0);
        output.is_some_and(|output| sentences.any(|sentence| may_describe(sentence, output)))
    }

    pub(crate) fn synonyms(&self) -> impl Iterator<Item = &FailureId> {
        self.synonyms.iter()
    }

    fn add_less_exact(&mut self, id: &FailureId, output: Option<&CrashCause>) {
        // That was no failure then.
        if id.cause().last().is_some_and(|part| part == UNREADABLE_KEY) {
            return;
        }

        let property = id.property();
        let mut names = Vec::new();
        // A probe blamed the node for its one key.
        names.extend((id.cause() == ["locked-key"]).then(|| "not-serving".to_owned()));
        if id.anomaly().is_some() {
            self.ids
                .insert(id.clone().with_promise(None).with_cause(None).to_string());
            names.extend(name_in_search_of_crash_states(id, output));
        } else if let Some(file) = panic_source_file(id) {
            names.push(file);
        } else if outage::PROPERTIES.contains(&property) || id.is_crash() {
            // The first releases named no cause.
            self.ids.insert(property.to_owned());
            names.extend(id.cause().first().cloned());
            names.extend(output.map(name_in_campaign));
        }
        names.extend(output.filter(|_| id.is_crash()).into_iter().flat_map(names_in_search));

        self.ids.extend(names.iter().map(|name| format!("{property}/{name}")));
        let errors = output.and_then(CrashCause::message);
        self.errors
            .extend(errors.map(|error| stable_words(error, WORDS_SHOWN).join(" ")));
    }

    /// Returns true if a failure in the baseline of an earlier release is the one with this ID. Where its own ID stood
    /// for several failures, its sentences say which of them it was recorded for.
    pub(crate) fn include(&self, known: &SeenFailure, id: &FailureId) -> bool {
        let (known_id, _) = FailureId::with_faults(&known.id);
        if !self.ids.contains(&known_id.to_string()) {
            return false;
        }

        let examples = known.examples.iter().map(|example| &example.sentence);
        let mut sentences = examples.chain([&known.sentence]);
        let has_error = |sentence: &String| {
            let mut places = sentence.match_indices(' ').map(|(index, _)| &sentence[index..]);
            places.any(|rest| self.starts_an_error(rest))
        };
        let has_no_words = known_id.cause().iter().all(|part| part.ends_with("_rs"));
        let quotes_exits = ["): ", ".rs:", "the node exits ("]
            .iter()
            .any(|mark| known.sentence.contains(mark))
            && (id.is_crash() || id.anomaly().is_some());
        match id.promise() {
            Some(promise) => sentences.any(|sentence| promise_in(sentence).is_none_or(|own| own == promise)),
            None if has_no_words && quotes_exits && !self.errors.is_empty() => sentences.any(has_error),
            None => true,
        }
    }

    fn starts_an_error(&self, text: &str) -> bool {
        let words = stable_words(text, WORDS_SHOWN).join(" ");
        self.errors.iter().any(|error| words.starts_with(error))
    }

    /// Returns true if the `failure` of an `[[accepted]]` entry is one of these IDs, or its beginning. `faults` are
    /// those of the failure now.
    pub(crate) fn are_named_by(&self, entry: &str, faults: &str) -> bool {
        let (start, last) = entry.rsplit_once('/').unwrap_or((entry, ""));
        // After a property alone, the last part may just as well be the words of another error.
        let is_faults = match start.contains('/') {
            true => starts_with_fault(last),
            false => is_only_faults(last) && !outage::names_error(last),
        };
        self.ids.contains(entry) || self.ids.contains(start) && (last == faults || is_faults)
    }
}

fn panic_source_file(id: &FailureId) -> Option<String> {
    let site = id.cause().iter().rfind(|site| site.ends_with("_rs"))?;
    site.rsplit('-').next().map(str::to_owned)
}

/// Only a few words marked an error, and only in the last lines.
fn name_in_campaign(output: &CrashCause) -> String {
    let error = output
        .error()
        .filter(|error| output.is_at_end() && outage::names_error(error));
    let words = stable_words(error.unwrap_or_default(), WORDS_SHOWN);
    if words.is_empty() {
        NO_ERROR.to_owned()
    } else {
        words.join("-")
    }
}

/// A search took whatever the node had printed last, and otherwise its own sentence.
fn names_in_search(output: &CrashCause) -> Vec<String> {
    let texts = match (output.error(), output.last_line()) {
        (None, None) => {
            let starts = ["", "exited unexpectedly ", "exited unexpectedly after a restart "];
            let sentences = starts
                .into_iter()
                .cartesian_product(["exit status", "killed by signal"]);
            sentences.map(|(start, status)| format!("{start}{status}")).collect()
        }
        (None, Some(last)) => vec![last.to_owned()],
        (Some(_), last) => Vec::from_iter(
            [output.to_string()]
                .into_iter()
                .chain(last.filter(|_| !output.is_at_end()).map(str::to_owned)),
        ),
    };
    Vec::from_iter(texts.iter().map(|text| stable_words(text, SEARCH_WORDS).join("-")))
}

/// The name had the words of the symptom, and the longer words of its message.
fn name_in_search_of_crash_states(id: &FailureId, output: Option<&CrashCause>) -> Option<String> {
    let symptom = id.cause().first()?.replace('-', " ");
    let message = output.and_then(CrashCause::error).unwrap_or_default();
    let words = message
        .split([' ', ',', ':', '"', '(', ')'])
        .map(|word| word.trim_end_matches('.'));
    let mut words = words.filter(|word| word.len() > 2 && word.chars().all(|c| c.is_ascii_alphabetic() || c == '.'));
    Some(stable_words(&format!("{symptom} {}", words.join(" ")), SEARCH_WORDS).join("-"))
}

/// Returns what follows each name of a fault or of a group of faults with which `part` starts.
fn after_first_fault(part: &str) -> impl Iterator<Item = &str> {
    let names = FaultKind::ALL.into_iter().flat_map(FaultKind::selectors);
    let names = names.chain(["all", "none", "delay", tribunal_nemesis::walk::NAME]);
    let rests = names.filter_map(|name| part.strip_prefix(name));
    rests.filter(|rest| rest.is_empty() || rest.starts_with('-')).unique()
}

/// Returns true if a part of an ID starts with the name of a fault or of a group of faults.
pub(super) fn starts_with_fault(part: &str) -> bool {
    after_first_fault(part).next().is_some()
}

fn is_only_faults(part: &str) -> bool {
    after_first_fault(part).any(|rest| rest.strip_prefix('-').is_none_or(is_only_faults))
}

#[cfg(test)]
pub(crate) mod tests;
