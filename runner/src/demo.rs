//! The runs of `tribunal demo`.

use std::path::Path;
use std::time::Duration;

use tribunal_harness::config::RunConfig;
use tribunal_harness::config::settings::values::PerNode;

/// The bug that is planted by default.
pub const DEFAULT_DEFECT: &str = "ack-before-quorum";

/// Returns the usual run, and one for a machine on which the nodes are too slow to keep a leader.
pub fn runs(defect: &str, runs_dir: &Path) -> [RunConfig; 2] {
    let seconds = |count| Some(Duration::from_secs(count));

    // The seed is fixed, so every user gets the same faults. A client of a partitioned leader hangs at its first read.
    // With many clients and three such partitions, some write before that, which shows a lost write.
    let usual = RunConfig {
        name: "demo".to_owned(),
        runs_dir: runs_dir.to_owned(),
        defect: vec![defect.to_owned()],
        seed: Some(1),
        concurrency: Some(PerNode::each(12)),
        nemesis: (defect == DEFAULT_DEFECT).then(|| "isolate".to_owned()),
        time_limit: seconds(15),
        ..RunConfig::default()
    };
    let slow = RunConfig {
        time_limit: seconds(90),
        fail_fast: true,
        election_timeout: seconds(2),
        nemesis_interval: seconds(12),
        op_timeout: seconds(2),
        rate: Some(60.0),
        ..usual.clone()
    };
    [usual, slow]
}
