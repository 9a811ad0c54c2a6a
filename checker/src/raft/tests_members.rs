//! Acknowledgements during membership changes.

use super::tests::{Cluster, voters};
use tribunal_history::{Evidence, LogIndex, Term};

/// Creates a cluster that n4 has joined. n1 leads. `holders` have entry 3 too, and entry 4, with which n5 joins; n1
/// commits both at once, and appends entry 5, which removes n4.
fn cluster_replacing_n4_with_n5(holders: &[u16]) -> Cluster {
    let mut cluster = Cluster::bootstrapped();
    for node in [4, 5] {
        cluster.boot(node, None, None);
        cluster.persist(node, 0, 1, 1);
    }
    for node in 1..=4 {
        emit_configuration(&mut cluster, node, 2, &[1, 2, 3, 4]);
        cluster.persist(node, 2, 2, 1);
    }
    cluster.commit(1, 2, 1);
    cluster.persist(5, 2, 2, 1);
    for node in holders {
        emit_configuration(&mut cluster, *node, 4, &[1, 2, 3, 4, 5]);
        cluster.persist(*node, 3, 4, 1);
    }
    cluster.commit(1, 4, 1);
    emit_configuration(&mut cluster, 1, 5, &[1, 2, 3, 5]);
    cluster
}

/// Three of the five voters that n1 counted have entry 3, but these are no majority of the voters before or after.
#[test]
fn ack_quorum_uses_configuration_at_commit_time() {
    let mut cluster = cluster_replacing_n4_with_n5(&[1, 4, 5]);
    cluster.assert_healthy();
    cluster.ack(1, 3, 1, 7);
    cluster.assert_healthy();
}

#[test]
fn detects_entry_without_quorum_in_any_configuration() {
    let mut cluster = cluster_replacing_n4_with_n5(&[1, 5]);
    cluster.ack(1, 3, 1, 7);
    assert_eq!(
        cluster.violated_properties(),
        ["committed-on-quorum", "acknowledged-on-quorum"]
    );
}

fn emit_configuration(cluster: &mut Cluster, node: u16, index: u64, nodes: &[u16]) {
    cluster.emit(
        node,
        Evidence::Configured {
            index: LogIndex(index),
            term: Term(1),
            configuration: voters(nodes),
        },
    );
}
