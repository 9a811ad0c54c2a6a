//! `--isolation all`: runs a test at each isolation level, and counts the anomalies of each.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tribunal_checker::{Consistency, Options};
use tribunal_clients::{ClientError, Isolation};
use tribunal_history::phantom::Phantom;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Outcome, Report, file, jsonl};
use tribunal_reports::SERVER_PROPERTY;
use tribunal_reports::isolation::{IsolationTable, LevelResult, Sighting};

use tribunal_harness::backend::Test;
use tribunal_harness::config::settings::draw_seed;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::RunError;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::output::{RenderedTest, sentence};
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::BuiltInProperty;

/// The default duration of each level. It grows on a slow link.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// The number of findings that are counted. Weak levels have many of a few classes, which must not hide the others.
const FINDINGS_MAX: usize = 5_000;

/// The tests of one table.
#[derive(Debug)]
pub struct IsolationTests {
    /// One test for each level that the server supports, from the weakest to the strongest.
    pub tests: Vec<Test>,
    /// The reason for each level that is left out.
    pub skipped: Vec<String>,
}

/// Returns a test for each level if the settings have `--isolation all`.
///
/// # Errors
/// Returns an error if the settings do not fit together, or if the server supports no level.
pub fn isolation_tests(settings: &RunConfig, registry: &Registry) -> anyhow::Result<Option<IsolationTests>> {
    if settings.isolation.is_none() || settings.isolation_level().is_some() {
        return Ok(None);
    }
    let has_transactions = settings
        .workload
        .as_deref()
        .is_none_or(|name| ["append", "rw-register"].contains(&name));
    ensure!(
        has_transactions,
        "--isolation all needs the workload append or rw-register"
    );
    let mut config = settings.with_seed(settings.seed.map_or_else(draw_seed, Ok)?);
    config.workload.get_or_insert_with(|| "append".to_owned());
    config.time_limit.get_or_insert(TIME_LIMIT);
    config.nemesis.get_or_insert_with(|| "none".to_owned());
    let mut tests = Vec::new();
    let mut skipped = Vec::new();
    for level in Isolation::ALL {
        config.isolation = Some(level.name().to_owned());
        let test = config.test(registry).and_then(|test| match test.spec.system.slowdown {
            slowdown @ 2.. if settings.time_limit.is_none() => {
                let mut longer = config.clone();
                longer.time_limit = Some(TIME_LIMIT * slowdown);
                longer.test(registry)
            }
            _ => Ok(test),
        });
        match test {
            Ok(test) => tests.push(test),
            Err(error) if matches!(error.downcast_ref(), Some(ClientError::UnsupportedLevel(_))) => {
                skipped.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    ensure!(!tests.is_empty(), "{}", skipped.join("; "));
    Ok(Some(IsolationTests { tests, skipped }))
}

/// Adds the column of a test's finished run to a table. It checks the history again as serializable, which also
/// finds the anomalies that the level allows.
///
/// # Errors
/// Returns an error if the history cannot be read or checked.
pub fn add_isolation_result(
    test: &Test,
    table: &mut IsolationTable,
    report: &Report,
    dir: &Path,
) -> anyhow::Result<()> {
    let checks = &test.spec.checks;
    let options = Options {
        consistency: Some(Consistency::Serializable),
        findings_max: FINDINGS_MAX,
        ..checks.options.clone()
    };
    let specification = checks.specification().context("the workload has no built-in check")?;
    let events = jsonl::read(&dir.join("history.jsonl.gz"))?;
    let found = tribunal_checker::check(specification, &events, &options)?.findings;

    let promise = report
        .properties
        .iter()
        .find_map(|property| Consistency::named(&property.id));
    let is_violated = report.verdict.outcome == RunOutcome::Violation;
    let mut anomalies = BTreeMap::new();
    let mut phantoms = BTreeMap::new();
    let of_run = report.findings.iter().map(|finding| (finding, true));
    for (finding, is_of_run) in found.iter().map(|finding| (finding, false)).chain(of_run) {
        let unseen = Sighting {
            count: 0,
            is_forbidden: false,
        };
        let phantom = Phantom::of(finding);
        let sighting = match phantom {
            Some(phantom) => phantoms.entry(phantom).or_insert(unseen),
            None => anomalies.entry(finding.class).or_insert(unseen),
        };

        // Whether a model forbids `internal` depends on the details, which only the run's own check has seen.
        let is_decided = finding.class != AnomalyClass::Internal || phantom.is_some();
        let is_forbidden = is_decided && promise.is_some_and(|model| model.forbids(finding.class));
        sighting.is_forbidden |= is_of_run || is_violated && is_forbidden;
        // The run's own findings are usually among the others.
        sighting.count += usize::from(!is_of_run || sighting.count == 0);
    }

    // The directory of an earlier release has no results, and its system names the server too.
    let results = RenderedTest::load(report.clone(), dir).ok();
    let mut properties = results.iter().flat_map(|results| &results.properties);
    let server = properties.find(|property| property.id() == SERVER_PROPERTY);
    // Empty rows would claim that the levels prevent phantoms.
    let has_ranges = report
        .properties
        .iter()
        .any(|one| BuiltInProperty::Ranges.matches(one) && one.verdict == Outcome::Pass);
    match has_ranges && table.phantoms.len() == table.levels.len() {
        true => table.phantoms.push(phantoms),
        false => table.phantoms.clear(),
    }
    table.levels.push(LevelResult {
        level: test
            .spec
            .config
            .isolation_level()
            .map(Isolation::sql)
            .unwrap_or_default(),
        server: server
            .and_then(Assessed::brief)
            .map_or_else(|| report.run.system.clone(), sentence),
        promise: promise.map(Consistency::name).unwrap_or_default().to_owned(),
        outcome: report.verdict.outcome,
        committed: report.operations.iter().map(|counts| counts.ok).sum(),
        anomalies,
        run: format!(
            "{}/{}",
            test.spec.config.name,
            dir.file_name().unwrap_or_default().display()
        ),
    });
    Ok(())
}

/// Writes the page of a table next to the runs of its tests, of which `test` is one. Returns its path.
///
/// # Errors
/// Returns an error if it cannot be written.
pub fn write_isolation_page(test: &Test, table: &IsolationTable) -> Result<PathBuf, RunError> {
    let dir = RunDir::create(
        &test.spec.config.runs_dir,
        "isolation",
        &test.spec.record.started,
        test.seed(),
    )?;
    let path = dir.path().join("isolation.html");
    file::replace(&path, table.page().as_bytes()).map_err(RunError::write(&path))?;
    Ok(path)
}
