//! Snapshots and the entries that they replace.

use super::tests::{Cluster, position, voters};
use tribunal_history::evidence::SnapshotOrigin;
use tribunal_history::{Evidence, LogIndex, Revision};

#[test]
fn a_purge_needs_a_snapshot() {
    let snapshot = |last| Evidence::Snapshot {
        origin: SnapshotOrigin::Built,
        last,
        digest: 1,
        revision: Revision(1),
        configured: Some(LogIndex(0)),
        configuration: voters(&[1, 2, 3]),
    };
    let mut cluster = Cluster::founded();
    cluster.say(2, snapshot(position(1, 1)));
    cluster.say(2, Evidence::Purge { upto: position(1, 1) });
    cluster.is_healthy();
    cluster.say(3, snapshot(position(0, 0)));
    cluster.say(3, Evidence::Purge { upto: position(1, 1) });
    assert_eq!(cluster.broken(), ["committed-kept"]);
}

#[test]
fn snapshots_of_one_index_are_equal() {
    let mut cluster = Cluster::founded();
    for (node, digest) in [(1, 1), (2, 2)] {
        cluster.say(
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
    assert_eq!(cluster.broken(), ["applied-agree"]);
}

#[test]
fn a_snapshot_has_the_revision_that_its_last_entry_led_to() {
    for (revision, expected) in [(1, &[][..]), (2, &["applied-agree"][..])] {
        let mut cluster = Cluster::founded();
        cluster.say(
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
        assert_eq!(cluster.broken(), expected, "revision {revision}");
    }
}
