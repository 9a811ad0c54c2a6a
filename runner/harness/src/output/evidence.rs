//! Stores what real nodes have printed and sent, without their secrets.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use tribunal_history::file::replace;
use tribunal_history::{Finding, NodeId};
use tribunal_world_process::network::{Capture, Payloads};

use super::RunError;
use crate::checks::replica_dumps::{DUMP_FILE, NodeDumps};

const TRAFFIC_FILE: &str = "traffic.pcap";

/// The limits of that file: its size, and the number of findings that it covers.
const TRAFFIC_BYTES_MAX: usize = 32 << 20;
const TRAFFIC_FINDINGS_MAX: usize = 20;

/// The time that it covers before and after a violation, and each of its operations.
const TRAFFIC_BEFORE_NS: u64 = 5_000_000_000;
const TRAFFIC_AFTER_NS: u64 = 500_000_000;

/// Writes the contents of each node into its `directory`, if they differ.
pub fn save_dumps(dumps: &NodeDumps, directory: impl Fn(NodeId) -> PathBuf) -> Result<(), RunError> {
    dumps.differing_dumps().try_for_each(|(node, text)| {
        let path = directory(node).join(DUMP_FILE);
        std::fs::create_dir_all(directory(node))
            .and_then(|()| replace(&path, tribunal_secrets::hide(&text).as_bytes()))
            .map_err(RunError::write(path))
    })
}

/// Writes the packets around the findings into the run directory, if there are any.
pub(crate) fn save_traffic(capture: &Capture, findings: &[Finding], dir: &Path) -> Result<(), RunError> {
    let times_ns = findings.iter().take(TRAFFIC_FINDINGS_MAX).flat_map(|finding| {
        let operations = finding.operations.iter();
        let ends = operations.map(|one| one.completed_ns.unwrap_or(one.invoked_ns));
        ends.chain([finding.time_ns])
    });
    let periods = times_ns
        .sorted()
        .map(|ns| ns.saturating_sub(TRAFFIC_BEFORE_NS)..=ns.saturating_add(TRAFFIC_AFTER_NS))
        .coalesce(|earlier, later| match later.start() <= earlier.end() {
            true => Ok(*earlier.start()..=*later.end()),
            false => Err((earlier, later)),
        });

    // A secret can be split between packets, or compressed like the headers of gRPC, so no search would find it.
    let payloads = match tribunal_secrets::has_marks() {
        true => Payloads::Omitted,
        false => Payloads::Kept,
    };
    let path = dir.join(TRAFFIC_FILE);
    match capture.to_pcap(&periods.collect_vec(), payloads, TRAFFIC_BYTES_MAX) {
        Some(bytes) => replace(&path, &bytes).map_err(RunError::write(path)),
        None => Ok(()),
    }
}
