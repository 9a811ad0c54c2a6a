//! Starts the nodes on the saved state of a finding.

use std::path::Path;

use super::execute::ClusterExecutor;
use super::finding::CrashFinding;
use super::history::build_history;
use super::recording::CrashKind;
use super::saved::{SavedState, load};
use super::search;
use super::shared::{SharedSearchState, WORKERS_DIR};
use tribunal_harness::support::threads::lock;

/// Number of recoveries from a saved state that must all succeed, since some states fail only sometimes.
const RECOVERIES: u32 = 5;

/// Recovers from the state in the directory of a finding.
pub(super) async fn recover_saved_state(shared: &SharedSearchState, directory: &Path) -> anyhow::Result<()> {
    let loaded = load(directory, shared.test.spec.cluster.nodes);
    let (record, mut recovery) =
        loaded.map_err(|error| anyhow::anyhow!("cannot start {}: {error:#}", directory.display()))?;
    let executor = ClusterExecutor::open(shared, record.variation, shared.dir.join(WORKERS_DIR).join("0"))?;
    let Some(fresh) = search::prepare_initial_files(&executor).await? else {
        return Ok(());
    };

    // The system file's own `files` have the paths and addresses of the earlier run.
    for (node, files) in &mut recovery.files {
        for path in executor.cluster.provided_files(*node) {
            files.replace_from(&fresh[node], &path);
        }
    }

    for _ in 0..RECOVERIES {
        executor.kept_client.take();
        let Some(execution) = executor.recover(&recovery, executor.spec.checks.liveness_bound).await? else {
            break;
        };
        let mut results = lock(&shared.results);
        *results.tried.entry(CrashKind::Workload).or_default() += 1;
        results.witnesses += 1;
        results.history = build_history(&recovery.before, &execution.steps);

        if let Some(symptom) = execution.symptom {
            let mut finding = CrashFinding::new(
                symptom,
                "after a crash",
                &record.cause,
                &record.explanation,
                results.history.clone(),
            );
            finding.saved = Some(SavedState::new(
                recovery,
                executor.setup(),
                &record.cause,
                &record.explanation,
            ));
            finding.logs = executor.log_tails();
            results.failed += 1;
            results.findings.push(finding);
            break;
        }
    }
    Ok(())
}
