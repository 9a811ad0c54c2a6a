//! Snapshots and the entries that they replace.

use super::tests::{Cluster, position, voters};
use tribunal_history::evidence::SnapshotOrigin;
use tribunal_history::{Evidence, LogIndex, Revision};

#[test]
fn detects_log_purge_beyond_snapshot() {
    let snapshot = |last| Evidence::Snapshot {
        origin: SnapshotOrigin::Built,
        last,
        digest: 1,
        revision: Revision(1),
        configured: Some(LogIndex(0)),
        configuration: voters(&[1, 2, 3]),
    };
    let mut cluster = Cluster::bootstrapped();
    cluster.emit(2, snapshot(position(1, 1)));
    cluster.emit(2, Evidence::Purge { upto: position(1, 1) });
    cluster.assert_healthy();
    cluster.emit(3, snapshot(position(0, 0)));
    cluster.emit(3, Evidence::Purge { upto: position(1, 1) });
    assert_eq!(cluster.violated_properties(), ["committed-kept"]);
}

#[test]
fn detects_different_snapshots_at_same_index() {
    let mut cluster = Cluster::bootstrapped();
    for (node, digest) in [(1, 1), (2, 2)] {
        cluster.emit(
            node,
            Evidence::Snapshot {
                origin: SnapshotOrigin::Built,
                last: position(1, 1),
                digest,
                revision: Revision(1),
                configured: Some(LogIndex(0)),
                configuration: voters(&[1, 2, 3]),
            },
        );
    }
    assert_eq!(cluster.violated_properties(), ["applied-agree"]);
}

#[test]
fn snapshot_revision_must_match_its_last_entry() {
    for (revision, expected) in [(1, &[][..]), (2, &["applied-agree"][..])] {
        let mut cluster = Cluster::bootstrapped();
        cluster.emit(
            2,
            Evidence::Snapshot {
                origin: SnapshotOrigin::Loaded,
                last: position(1, 1),
                digest: 1,
                revision: Revision(revision),
                configured: Some(LogIndex(0)),
                configuration: voters(&[1, 2, 3]),
            },
        );
        assert_eq!(cluster.violated_properties(), expected, "revision {revision}");
    }
}
