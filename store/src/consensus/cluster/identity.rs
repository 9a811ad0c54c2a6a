//! Ids of members and clusters: 64-bit hashes of their configuration, as in etcd, so that all members compute the same
//! ids and none is 1, 2 or 3.

use tribunal_history::MemberId;
use xxhash_rust::xxh3::xxh3_64;

/// A member as configured in the initial cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The member's name.
    pub name: String,
    /// URLs for other members.
    pub peer_urls: Vec<String>,
}

/// The ids of a member and its cluster, which never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: u64,
    /// The member.
    pub member: MemberId,
}

impl Identity {
    /// The identity of the member at `index` of an initial cluster.
    ///
    /// # Panics
    /// If there is no such index.
    pub fn of_founder(peers: &[Peer], index: usize, token: &str) -> Self {
        Self {
            cluster: cluster_id(peers, token),
            member: member_id(&peers[index], token),
        }
    }
}

/// Returns the id of a member: a hash of its name, its peer URLs and the cluster's token.
pub fn member_id(peer: &Peer, token: &str) -> MemberId {
    let mut urls = peer.peer_urls.clone();
    urls.sort();
    MemberId(hash(&[peer.name.as_str(), &urls.join(","), token]))
}

/// Returns the id of a member that joins: a hash of its peer URLs, the cluster's token, and the term and index of the
/// entry whose membership it was added to. `attempt` gives another id if one is taken.
pub(in crate::consensus) fn joining_member_id(
    peer_urls: &[String],
    token: &str,
    entry: (u64, u64),
    attempt: u64,
) -> MemberId {
    let mut urls = peer_urls.to_vec();
    urls.sort();
    let position = format!("{}-{}-{attempt}", entry.0, entry.1);
    MemberId(hash(&["joined", &urls.join(","), token, &position]))
}

/// Returns the id of a cluster: a hash of its members' ids and its token.
pub fn cluster_id(peers: &[Peer], token: &str) -> u64 {
    let mut members: Vec<_> = peers.iter().map(|peer| member_id(peer, token).to_string()).collect();
    members.sort();
    hash(&[&members.join(","), token])
}

/// Hashes `parts`. Never returns zero, which means "none" in etcd's API.
fn hash(parts: &[&str]) -> u64 {
    xxh3_64(parts.join("\0").as_bytes()).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(name: &str) -> Peer {
        Peer {
            name: name.to_owned(),
            peer_urls: vec![format!("http://127.0.0.1:1/{name}"), "http://127.0.0.1:2".to_owned()],
        }
    }

    #[test]
    fn member_and_cluster_ids_ignore_configuration_order() {
        let mut turned = peer("a");
        turned.peer_urls.reverse();
        assert_eq!(member_id(&peer("a"), "t"), member_id(&turned, "t"));
        assert_ne!(member_id(&peer("a"), "t"), member_id(&peer("b"), "t"));
        assert_ne!(member_id(&peer("a"), "t"), member_id(&peer("a"), "u"));
        assert_eq!(
            cluster_id(&[peer("a"), peer("b")], "t"),
            cluster_id(&[peer("b"), peer("a")], "t")
        );
    }

    #[test]
    fn rejoining_member_gets_new_id() {
        let urls = peer("a").peer_urls;
        let first = joining_member_id(&urls, "t", (1, 7), 0);
        assert_eq!(first, joining_member_id(&urls, "t", (1, 7), 0));
        for other in [
            joining_member_id(&urls, "t", (1, 8), 0),
            joining_member_id(&urls, "t", (2, 7), 0),
            joining_member_id(&urls, "t", (1, 7), 1),
        ] {
            assert_ne!(first, other);
        }
    }
}
