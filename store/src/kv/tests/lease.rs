//! Leases and their attached keys.

use std::assert_matches;

use tribunal_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

use super::*;

fn grant(kv: &mut Kv, id: i64) {
    let request = LeaseGrantRequest { id, ttl: 10 };
    let response = apply(kv, command::Request::LeaseGrant(request));
    assert_matches!(response, command_reply::Response::LeaseGrant(_));
}

fn put_leased(kv: &mut Kv, key: &str, lease: i64) {
    let request = PutRequest { lease, ..put(key, "v") };
    do_put(kv, request);
}

fn keys_of(kv: &Kv, lease: i64) -> Vec<&[u8]> {
    kv.lease_keys(lease).map(|key| &key[..]).collect()
}

#[test]
fn revoking_lease_deletes_its_keys_in_one_revision() {
    let mut kv = Kv::new();
    grant(&mut kv, 1);
    grant(&mut kv, 2);
    for (key, lease) in [
        ("a", 1),
        ("b", 1),
        ("c", 2),
        ("moved", 1),
        ("moved", 2),
        ("freed", 1),
        ("freed", 0),
    ] {
        put_leased(&mut kv, key, lease);
    }
    put_leased(&mut kv, "deleted", 1);
    do_delete(&mut kv, delete("deleted", ""));
    assert_eq!(keys_of(&kv, 1), [b"a", b"b"]);
    let before = kv.revision().0;
    // A decoded copy knows the attached keys too.
    let mut kv = Kv::decode(kv.encode()).expect("it was just written");
    apply(&mut kv, command::Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }));
    assert_eq!(kv.revision().0, before + 1);
    let changed: Vec<&[u8]> = kv
        .changes(before + 1)
        .expect("not compacted")
        .map(|change| &change.key[..])
        .collect();
    assert_eq!(changed, [b"a", b"b"]);
    assert_eq!(keys_of(&kv, 2), [&b"c"[..], b"moved"]);
    assert!(
        kv.version_at(b"freed", before + 1).is_some(),
        "it was freed from its lease"
    );
}

#[test]
fn rejects_unknown_lease() {
    let mut kv = Kv::new();
    let request = PutRequest {
        lease: 7,
        ..put("a", "v")
    };
    assert_eq!(
        refused(&mut kv, command::Request::Put(request)),
        "etcdserver: requested lease not found"
    );
    grant(&mut kv, 7);
    let again = command::Request::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 10 });
    assert_eq!(refused(&mut kv, again), "etcdserver: lease already exists");
    let long = command::Request::LeaseGrant(LeaseGrantRequest { id: 8, ttl: i64::MAX });
    assert_eq!(refused(&mut kv, long), "etcdserver: too large lease TTL");
}

#[test]
fn checkpoint_without_leases_is_backward_compatible() {
    let format = |kv: &Kv| kv.encode()[0][..4].to_vec();
    let mut kv = Kv::new();
    let before = format(&kv);
    grant(&mut kv, 7);
    assert_ne!(format(&kv), before);
    apply(&mut kv, command::Request::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    assert_eq!(format(&kv), before);
}
