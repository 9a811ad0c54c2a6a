//! The result of a test as a batch keeps it, and its line in `runs.jsonl`.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tribunal_history::campaign::{CampaignPlan, CampaignRun, Failure};
use tribunal_history::crash::CrashCause;
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Record as _};

use super::plan::sanitize_name;
use super::stored;
use tribunal_harness::backend::Test;
use tribunal_harness::output::{self, Course, RenderedTest};
use tribunal_harness::verdict::{Assessed, FailureId, StoredAssessment, TestFailure};

/// A [`CampaignRun`] whose properties are not yet rendered.
#[derive(Clone, Debug)]
pub(crate) struct RunRecord {
    pub case: usize,
    pub seed: u64,
    pub system: String,
    pub outcome: RunOutcome,
    pub headline: String,
    pub properties: Vec<Assessed>,
    pub failures: Vec<Failure>,
    pub ok: u64,
    pub took_ms: u64,
    pub command: String,
    pub dir: Option<String>,
    pub course: Course,
    /// The output behind the cause of each failure. `None` for the run of an earlier release, whose IDs are less exact.
    pub outputs: Option<BTreeMap<FailureId, CrashCause>>,
}

/// What a line has beside the [`CampaignRun`].
#[derive(Deserialize)]
struct Line {
    results: Option<LineResults>,
}

#[derive(Serialize, Deserialize)]
struct LineResults {
    properties: Vec<StoredAssessment>,
    outputs: BTreeMap<FailureId, CrashCause>,
    course: Course,
}

impl RunRecord {
    /// Returns the record of a test. `faults` gives the last part of each failure's ID.
    pub(crate) fn new(test: RenderedTest, command: String, faults: impl Fn(&TestFailure) -> String) -> Self {
        let full_id = |failure: &TestFailure| format!("{}/{}", failure.id, faults(failure));
        let listed = |failure: &TestFailure| {
            let finding = failure.finding.and_then(|index| test.report.findings.get(index));
            let property = finding.map_or(failure.id.property(), |finding| &finding.property);
            let sentence = finding.map(|finding| finding.full_sentence().to_string()).or_else(|| {
                let violated = test
                    .properties
                    .iter()
                    .find(|one| one.id() == property && one.is_failure());
                violated.map(|one| tribunal_reports::failure(&output::property(one)))
            });
            let clearer = test
                .failures
                .iter()
                .find(|other| Some(&other.id) == failure.after.as_ref());
            Failure {
                id: full_id(failure),
                property: property.to_owned(),
                class: failure.class,
                sentence: sentence.unwrap_or_default(),
                after: clearer.map(full_id),
            }
        };
        let failures = test.failures.iter().map(listed).collect();
        let outputs = test.failures.into_iter().filter_map(|one| Some((one.id, one.output?)));

        Self {
            case: 0,
            seed: test.report.run.seed.unwrap_or_default(),
            system: test.report.run.system,
            outcome: test.report.verdict.outcome,
            headline: test.report.verdict.headline,
            properties: test.properties,
            failures,
            ok: test.report.operations.iter().map(|count| count.ok).sum(),
            took_ms: 0,
            command,
            dir: None,
            course: test.course,
            outputs: Some(outputs.collect()),
        }
    }

    /// Returns the record of a test, whose IDs end with the faults that were requested.
    pub(crate) fn of_test(test: &Test, rendered: RenderedTest) -> Self {
        Self::with_faults(test, rendered, |_| sanitize_name(&test.spec.record.fault_list))
    }

    pub(crate) fn with_faults(test: &Test, rendered: RenderedTest, faults: impl Fn(&TestFailure) -> String) -> Self {
        let mut run = Self::new(rendered, test.command(), faults);
        // Baselines and `[[accepted]]` know a file without a `name` by its directory.
        if let Some(file) = test.backend.system_file().filter(|file| file.name != run.system) {
            run.system = format!("{}/{}", file.name, run.system);
        }
        run
    }

    /// Creates the record of a run without a report.
    pub(crate) fn of_harness_error(why: &str) -> Self {
        Self {
            case: 0,
            seed: 0,
            system: String::new(),
            outcome: RunOutcome::HarnessError,
            headline: why.to_owned(),
            properties: Vec::new(),
            failures: vec![Failure {
                id: "harness".to_owned(),
                property: "harness".to_owned(),
                class: PropertyClass::Harness,
                sentence: why.to_owned(),
                after: None,
            }],
            ok: 0,
            took_ms: 0,
            command: String::new(),
            dir: None,
            course: Course::default(),
            outputs: Some(BTreeMap::new()),
        }
    }

    /// Returns true if the test has said whether the system is correct, as far as it got.
    pub(crate) fn has_verdict(&self) -> bool {
        matches!(
            self.outcome,
            RunOutcome::Pass | RunOutcome::Violation | RunOutcome::InsufficientCoverage
        )
    }

    pub(crate) fn to_campaign_run(&self) -> CampaignRun {
        CampaignRun {
            case: self.case,
            seed: self.seed,
            system: self.system.clone(),
            outcome: self.outcome,
            headline: self.headline.clone(),
            properties: self.properties.iter().map(output::property).collect(),
            failures: self.failures.clone(),
            ok: self.ok,
            took_ms: self.took_ms,
            command: self.command.clone(),
            dir: self.dir.clone(),
        }
    }

    pub(super) fn to_line(&self) -> serde_json::Value {
        let mut line = self.to_campaign_run().to_value();
        if let Some(outputs) = &self.outputs {
            let results = LineResults {
                properties: self.properties.iter().map(Assessed::to_stored).collect(),
                outputs: outputs.clone(),
                course: self.course.clone(),
            };
            line["results"] = serde_json::to_value(results).expect("it has only string keys");
        }
        line
    }

    /// Combines a run with the rest of its line. Returns `None` if that is damaged.
    pub(super) fn from_line(run: CampaignRun, line: &str) -> Option<Self> {
        let Some(results) = serde_json::from_str::<Line>(line).ok()?.results else {
            return Some(stored::read_run(&run));
        };
        let properties = Assessed::restore(&run.properties, results.properties)?;
        Some(Self {
            outputs: Some(results.outputs),
            ..Self::with_results(run, properties, results.course)
        })
    }

    pub(super) fn with_results(run: CampaignRun, properties: Vec<Assessed>, course: Course) -> Self {
        Self {
            case: run.case,
            seed: run.seed,
            system: run.system,
            outcome: run.outcome,
            headline: run.headline,
            properties,
            failures: run.failures,
            ok: run.ok,
            took_ms: run.took_ms,
            command: run.command,
            dir: run.dir,
            course,
            outputs: None,
        }
    }
}

impl Serialize for RunRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_line().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RunRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let line = serde_json::Value::deserialize(deserializer)?.to_string();
        let run = CampaignRun::from_json(&line).map_err(D::Error::custom)?;
        Self::from_line(run, &line).ok_or_else(|| D::Error::custom("its `results` do not match its properties"))
    }
}

/// Removes the directories of the cases that have kept no run.
pub(crate) fn remove_empty_case_dirs(runs_dir: &Path, plan: &CampaignPlan) {
    for case in &plan.cases {
        // The link to the newest run means nothing among seeds, and copies of the directory would duplicate it.
        let _ = std::fs::remove_file(runs_dir.join(&case.name).join("latest"));
        let _ = std::fs::remove_dir(runs_dir.join(&case.name));
    }

    // Succeeds only if the directory is empty.
    let _ = std::fs::remove_dir(runs_dir);
}
