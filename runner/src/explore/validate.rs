//! Checks that steps of the model explain the evidence of nodes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::{Context as _, bail};
use tribunal_exploration::evidence::{Action, Unexplained, ValidationResult, Validator, foreign_nodes, validate};
use tribunal_history::report::RunOutcome;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Finding, Incarnation, text};

use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::{record, run as simulated};
use tribunal_harness::checks::evidence::{RunEvidence, read_folder};
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::report::ReportWithoutHistory;
use tribunal_harness::output::sentence;
use tribunal_harness::support::threads::{lock, on_threads};
use tribunal_harness::support::{grouped, nanos};
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::decide;
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

/// The result for a run: its explained events, or why they could not be checked.
type RunResult = Result<ValidationResult, EvidenceError>;

/// The reason why the evidence of a run could not be compared with the model.
#[derive(Debug, thiserror::Error)]
enum EvidenceError {
    #[error("there is no evidence; only the bundled store records it")]
    NoEvidence,
    #[error("{0} ends in the middle of an event")]
    Truncated(String),
    #[error("the evidence of {0} belongs to another run: no other node knows its member ID")]
    Foreign(tribunal_history::NodeId),
    #[error("the evidence of {0} is incomplete: it ends before the node did")]
    Incomplete(tribunal_history::NodeId),
    /// The run did not start, or its files cannot be read.
    #[error("{0}")]
    Unavailable(String),
}

/// Largest number of unexplained events with a finding of their own, and of runs with a line in the report.
const LISTED_MAX: usize = 20;

/// Checks the evidence of runs against the model, and collects the results.
pub struct Validation<'a> {
    interrupted: &'a AtomicBool,
    on_run: &'a (dyn Fn(&str, &str) + Sync),
    started: jiff::Timestamp,
    began: Instant,
    results: Mutex<BTreeMap<String, RunResult>>,
}

impl<'a> Validation<'a> {
    /// Starts a validation. `on_run` receives the name of each run and a line that describes its result.
    pub fn new(interrupted: &'a AtomicBool, on_run: &'a (dyn Fn(&str, &str) + Sync)) -> Self {
        Self {
            interrupted,
            on_run,
            started: jiff::Timestamp::now(),
            began: Instant::now(),
            results: Mutex::default(),
        }
    }

    /// Validates the runs in these directories. Simulated runs are repeated.
    ///
    /// # Errors
    /// Returns an error if a directory does not exist, or its simulated run cannot be repeated.
    pub fn directories(&self, directories: &[PathBuf]) -> anyhow::Result<()> {
        for dir in directories.iter().take_while(|_| !self.is_interrupted()) {
            let name = dir.display().to_string();
            if !dir.is_dir() {
                bail!("{name} is not a run directory");
            }
            let result = if dir.join(record::PLAN_FILE).exists() {
                let test = record::load_test(dir).with_context(|| format!("{name} cannot be repeated"))?;
                simulate_and_validate(&test, self.interrupted)
            } else {
                validate_evidence_files(dir)
            };
            self.record_result(name, result);
        }
        Ok(())
    }

    /// Simulates and validates seeds, on this number of threads.
    ///
    /// # Errors
    /// Returns an error if the settings are invalid, or are not those of a simulation.
    pub fn seeds(&self, settings: &RunConfig, seeds: RangeInclusive<u64>, threads: usize) -> anyhow::Result<()> {
        let test = |seed| settings.with_seed(seed).test(&Registry::default());
        if !test(*seeds.start())?.has_virtual_time() {
            bail!("seeds can be validated only in simulation");
        }
        let left = Mutex::new(seeds);
        let next = || lock(&left).next().filter(|_| !self.is_interrupted());
        on_threads(threads, || {
            while let Some(seed) = next() {
                let test = test(seed).map_err(|error| EvidenceError::Unavailable(error.to_string()));
                self.record_result(
                    format!("seed {seed}"),
                    test.and_then(|test| simulate_and_validate(&test, self.interrupted)),
                );
            }
        });
        Ok(())
    }

    /// Returns the report of all runs. `defect` names the bug that was planted in them.
    pub fn report(&self, defect: Option<&str>) -> ReportWithoutHistory {
        let results = lock(&self.results);
        let mut all = ValidationResult::default();
        for validated in results.values().flatten() {
            all.add(validated);
        }
        let mut properties = vec![
            conformance_property(&results, &all, self.is_interrupted()),
            step_coverage_property(&all),
        ];
        if results.len() <= LISTED_MAX {
            properties.extend(results.iter().map(|(name, result)| run_property(name, result)));
        }
        let findings = results.iter().filter_map(|(name, result)| {
            let first = result.as_ref().ok()?.first.as_ref()?;
            Some(unexplained_event_finding(name, first))
        });
        let interrupted = self.is_interrupted() && all.unexplained == 0;
        ReportWithoutHistory {
            dir: None,
            name: "explore",
            workload: "evidence of runs".to_owned(),
            system: "the bundled store".to_owned(),
            nodes: 0,
            defect: defect.map(str::to_owned),
            started: self.started,
            took: self.began.elapsed(),
            headline: match decide(&properties, interrupted) {
                RunOutcome::Interrupted => format!("interrupted; {}", sentence(properties[0].note())),
                _ => sentence(properties[0].note()),
            },
            properties,
            findings: findings.take(LISTED_MAX).collect(),
            operations: Vec::new(),
            traces: Vec::new(),
            interrupted,
        }
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::SeqCst)
    }

    /// Records the result of a run, unless it was cut short.
    fn record_result(&self, name: String, result: RunResult) {
        if !self.is_interrupted() {
            (self.on_run)(&name, &summary_line(&result));
            lock(&self.results).insert(name, result);
        }
    }
}

/// Simulates a run, and explains its events as they occur.
fn simulate_and_validate(test: &Test, interrupted: &AtomicBool) -> RunResult {
    let validator: Arc<Mutex<Validator>> = Arc::default();
    let heard = Arc::clone(&validator);
    let ended = simulated::run_with_observer(
        test,
        interrupted,
        Box::new(move |recorded, is_trusted| {
            if let tribunal_simulation::Host::Node(node) = recorded.place {
                let at = nanos(recorded.at);
                let incarnation = Incarnation(recorded.incarnation);
                lock(&heard).observe(node, incarnation, at, &recorded.stamped, is_trusted);
            }
        }),
    );
    let validated = lock(&validator).validated().clone();
    // A fault that could not be undone does not invalidate the evidence of the nodes.
    match ended.seen.harness_errors.first() {
        Some(error) if !ended.seen.started => Err(EvidenceError::Unavailable(error.clone())),
        _ => Ok(validated),
    }
}

/// Explains the evidence that the nodes of a run on processes left.
fn validate_evidence_files(dir: &Path) -> RunResult {
    let folder = dir.join("evidence");
    if !folder.is_dir() {
        return Err(EvidenceError::NoEvidence);
    }
    let RunEvidence { lives, cut } = read_folder(&folder).map_err(EvidenceError::Unavailable)?;
    if let Some(name) = cut.first() {
        return Err(EvidenceError::Truncated(name.clone()));
    }
    let lives: Vec<_> = lives
        .iter()
        .map(|log| (log.node, log.incarnation, log.events.as_slice()))
        .collect();
    if let Some(node) = foreign_nodes(&lives).first() {
        return Err(EvidenceError::Foreign(*node));
    }
    let validated = validate(&lives);
    match validated.incomplete.first() {
        Some(node) => Err(EvidenceError::Incomplete(*node)),
        None => Ok(validated),
    }
}

/// Describes how many actions of the model were taken, and which were not.
fn describe_coverage(validated: &ValidationResult) -> String {
    let never: Vec<&str> = Action::ALL
        .iter()
        .filter(|action| !validated.actions.contains_key(action))
        .map(|action| action.name())
        .collect();
    let all = Action::ALL.len();
    match never.as_slice() {
        [] => format!("all {all} actions of the model were taken"),
        never => format!(
            "{} of {all} actions of the model were taken (missing: {})",
            all - never.len(),
            never.join(", ")
        ),
    }
}

fn describe_unexplained(first: &Unexplained) -> String {
    format!(
        "{} reported a step that the model does not allow (event {} of incarnation {}): {}, but {}",
        first.node, first.place, first.incarnation, first.said, first.expected
    )
}

/// Describes the result for a run in one line.
fn summary_line(result: &RunResult) -> String {
    match result {
        Err(why) => format!("not checked: {why}"),
        Ok(validated) => match &validated.first {
            Some(first) => describe_unexplained(first),
            None => format!(
                "{} events explained; {}",
                grouped(validated.events),
                describe_coverage(validated)
            ),
        },
    }
}

fn run_property(name: &str, result: &RunResult) -> Assessed {
    let assessment = match result {
        Err(_) => Assessment::undecided(summary_line(result)),
        Ok(validated) if validated.unexplained > 0 => Assessment::violated(summary_line(result)),
        Ok(validated) => Assessment::from_observation_count(validated.events, summary_line(result)),
    };
    let id = format!("explained-in-{name}").replace(['/', ' '], "-");
    BuiltInProperty::EvidenceExplained.property_with_name(&id, &format!("Evidence of {name}"), assessment)
}

fn conformance_property(
    results: &BTreeMap<String, RunResult>,
    all: &ValidationResult,
    is_interrupted: bool,
) -> Assessed {
    let unknown = results
        .iter()
        .find_map(|(name, result)| Some((name, result.as_ref().err()?)));
    let first = results
        .iter()
        .find_map(|(name, result)| Some((name, result.as_ref().ok()?.first.as_ref()?)));
    let assessment = match (first, unknown) {
        (Some((name, first)), _) => Assessment::violated(format!("{name}: {}", describe_unexplained(first))),
        (None, Some((name, why))) => Assessment::undecided(format!("{name} was not checked: {why}")),
        (None, None) if is_interrupted => {
            Assessment::undecided(format!("interrupted after {}", plural(results.len(), "run")))
        }
        (None, None) if all.events == 0 => Assessment::untested("no node recorded any event".to_owned()),
        (None, None) => {
            let runs = results.len();
            let lost = match all.perhaps {
                0 => String::new(),
                perhaps => format!("; {} of them assume events that were lost in a crash", grouped(perhaps)),
            };
            let events = grouped(all.events);
            let of = if runs == 1 {
                "one run".to_owned()
            } else {
                format!("{} runs", grouped(runs as u64))
            };
            Assessment::from_observation_count(
                all.events,
                format!("the model explains all {events} events of {of}{lost}"),
            )
        }
    };
    BuiltInProperty::EvidenceExplained.property(assessment)
}

fn step_coverage_property(all: &ValidationResult) -> Assessed {
    let is_all = Action::ALL.iter().all(|action| all.actions.contains_key(action));
    let counts: Vec<String> = all
        .actions
        .iter()
        .map(|(action, count)| format!("{action} {}", grouped(*count)))
        .collect();
    BuiltInProperty::ModelCoverage.property_with_name(
        "actions-taken",
        "Every action of the model was taken",
        Assessment::from_observation_count(
            if is_all { all.events } else { 0 },
            format!("{}; {}", describe_coverage(all), counts.join(", ")),
        ),
    )
}

fn unexplained_event_finding(name: &str, first: &Unexplained) -> Finding {
    let sentence = format!("{name}: {}", describe_unexplained(first));
    Finding {
        context: text!("The event was recorded at {:.3} s.", first.at_ns as f64 / 1e9),
        time_ns: first.at_ns,
        ..Finding::new("evidence-explained", AnomalyClass::BrokenPromise, sentence)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::evidence::{Chain, Configuration, MAGIC, Stamped, encode};
    use tribunal_history::{Evidence, LogIndex, MemberId, NodeId, Term};

    use super::*;

    /// Returns the evidence of a node in a cluster of two: it is founded, n1 is elected, and n2 follows.
    fn events_of(node: u16, cluster: u64) -> Vec<Evidence> {
        let member = |node: u16| MemberId(cluster + u64::from(node));
        let vote = |committed| Evidence::Vote {
            term: Term(1),
            voted_for: member(1),
            committed,
        };
        let persist = |index, term| Evidence::Persist {
            from: LogIndex(index),
            to: LogIndex(index),
            term: Term(term),
            chain: Chain(u128::from(cluster + index)),
            under: Term(term),
        };
        let founded = Evidence::Configured {
            index: LogIndex(0),
            term: Term(0),
            configuration: Configuration {
                voters: vec![vec![member(1), member(2)]],
                learners: Vec::new(),
            },
        };
        let boot = Evidence::Boot {
            node: NodeId(node),
            member: member(node),
            vote: None,
            last: None,
            purged: None,
        };
        vec![boot, founded, persist(0, 0), vote(false), vote(true), persist(1, 1)]
    }

    fn file(events: &[Evidence]) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        for (index, evidence) in (0..).zip(events) {
            let stamped = Stamped {
                time_ns: 200_000_000 * index,
                evidence: evidence.clone(),
            };
            encode(&stamped, &mut bytes);
        }
        bytes
    }

    /// Validates a run directory with these files of evidence.
    fn validate_files(files: &[(&str, Vec<u8>)]) -> RunResult {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(dir.path().join("evidence")).expect("made");
        for (name, bytes) in files {
            std::fs::write(dir.path().join("evidence").join(name), bytes).expect("written");
        }
        validate_evidence_files(dir.path())
    }

    #[test]
    fn complete_evidence_conforms_to_model() {
        let validated = validate_files(&[
            ("n1-0.bin", file(&events_of(1, 0))),
            ("n2-0.bin", file(&events_of(2, 0))),
        ])
        .expect("it is whole");
        assert_eq!((validated.events, validated.first.clone()), (12, None));
        let taken: Vec<Action> = validated.actions.keys().copied().collect();
        assert_eq!(
            taken,
            [
                Action::Stand,
                Action::Vote,
                Action::Lead,
                Action::Follow,
                Action::Append
            ]
        );
    }

    #[test]
    fn reports_position_of_unexplained_event() {
        let mut events = events_of(2, 0);
        events.push(Evidence::Vote {
            term: Term(1),
            voted_for: MemberId(2),
            committed: true,
        });
        let validated = validate_files(&[("n1-0.bin", file(&events_of(1, 0))), ("n2-0.bin", file(&events))]);
        assert_eq!(
            summary_line(&validated),
            "n2 reported a step that the model does not allow (event 6 of incarnation 0): n2 is the leader of term 1, \
             but it was not a candidate in term 1"
        );

        let whole = validate_files(&[
            ("n1-0.bin", file(&events_of(1, 0))),
            ("n2-0.bin", file(&events_of(2, 0))),
        ]);
        BuiltInProperty::EvidenceExplained.assert_expected_outcomes(
            [whole, validated, Ok(ValidationResult::default())].map(|result| {
                let all = result.as_ref().expect("readable").clone();
                conformance_property(&[("run".to_owned(), result)].into(), &all, false)
            }),
        );
    }

    #[test]
    fn rejects_modified_or_missing_evidence() {
        let [one, two] = [1, 2].map(|node| file(&events_of(node, 0)));
        let why = |files: &[(&str, Vec<u8>)]| validate_files(files).expect_err("nothing is proved").to_string();
        assert_eq!(
            why(&[("n1-0.bin", one.clone()), ("n2-0.bin", two[..two.len() - 3].to_vec())]),
            "n2-0.bin ends in the middle of an event"
        );
        // Only its first events are left, although n1 was elected by its vote.
        assert_eq!(
            why(&[("n1-0.bin", one.clone()), ("n2-0.bin", file(&events_of(2, 0)[..3]))]),
            "the evidence of n2 is incomplete: it ends before the node did"
        );
        assert_eq!(
            why(&[("n1-0.bin", one.clone()), ("n2-0.bin", file(&events_of(2, 7000)))]),
            "the evidence of n1 belongs to another run: no other node knows its member ID"
        );
        assert_eq!(
            why(&[("n1-0.bin", one.clone()), ("n2-1.bin", two)]),
            "n2-0.bin is missing"
        );
        assert!(why(&[("n1-0.bin", b"something else".to_vec())]).contains("n1-0.bin: not a supported evidence file"));
        assert!(why(&[]).contains("no node recorded any evidence"));
    }
}
