//! Conversion of a state to an etcd database and back.

use super::*;
use crate::kv::{Export, ImportError, RaftMetadata};

fn export(kv: &mut Kv) -> Vec<u8> {
    let mut frozen = kv.freeze();
    let mut export = Export::default();
    while let Some(part) = frozen.next(kv) {
        export.add(part);
    }
    export.finish(&RaftMetadata::default()).collect::<Vec<_>>().concat()
}

/// Reads the state at every readable revision.
fn readable(kv: &Kv) -> Vec<Result<RangeResponse, KvError>> {
    let read = |revision| {
        kv.range(&RangeRequest {
            revision,
            ..get("\0", "\0")
        })
    };
    (kv.compacted().max(1)..=kv.revision().0).map(read).collect()
}

#[test]
fn state_round_trips_through_etcd_database() {
    let mut kv = Kv::new();
    for round in 0..600 {
        do_put(&mut kv, put(&format!("k{}", round % 7), &"v".repeat(round)));
        if round % 11 == 0 {
            do_delete(&mut kv, delete("k2", "k5"));
        }
        if round == 400 {
            let request = CompactionRequest {
                revision: 300,
                physical: false,
            };
            apply(&mut kv, command::Request::Compact(request));
        }
    }
    let restored = Kv::from_etcd(&export(&mut kv)[..]).expect("it was just written");
    assert_eq!(restored.revision(), kv.revision());
    assert_eq!(restored.compacted(), kv.compacted());
    assert!(readable(&restored) == readable(&kv), "another state is read");
    assert_eq!(restored.hash(0), kv.hash(0));
}

#[test]
fn empty_state_round_trips_through_etcd_database() {
    let restored = Kv::from_etcd(&export(&mut Kv::new())[..]).expect("it was just written");
    assert_eq!(restored, Kv::new());
}

#[test]
fn import_rejects_invalid_database() {
    let error = Kv::from_etcd(&b"not a database"[..]).expect_err("it is text");
    assert!(matches!(error, ImportError::Database(_)), "{error}");
}
