//! Conversion of a state to an etcd database and back.

use std::assert_matches;

use super::*;
use crate::kv::{Export, ExportInterrupted, ImportError, RaftMetadata};

fn export(kv: &mut Kv) -> Vec<u8> {
    let mut frozen = kv.freeze();
    let mut export = Export::default();
    while let Some(part) = frozen.next(kv) {
        export.add(part);
    }
    export.finish(&RaftMetadata::default()).collect::<Vec<_>>().concat()
}

/// Exports the live state, and calls `between` after each slice.
fn export_in_slices(kv: &mut Kv, mut between: impl FnMut(&mut Kv)) -> Result<Vec<u8>, ExportInterrupted> {
    let mut layout = kv.begin_export();
    while !layout.measure_slice(kv)? {
        between(kv);
    }

    let mut pages = layout.finish(&RaftMetadata::default());
    let mut file = Vec::new();
    while (file.len() as u64) < pages.size_bytes() {
        while !pages.read_slice(kv)? {
            between(kv);
        }
        file.extend(pages.next_part().expect("its entries are read"));
    }
    assert_eq!(pages.next_part(), None);
    Ok(file)
}

fn compact(kv: &mut Kv, revision: i64) {
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    apply(kv, command::Request::Compact(request));
}

/// Returns a state whose keys are not in the order of their revisions, with overwrites, deletes and some large values.
fn scattered_state(keys: usize) -> Kv {
    let mut kv = Kv::new();
    for round in 0..keys * 3 / 2 {
        let key = format!("k{:05}", round * 7_919 % keys);
        let length = if round % 500 == 0 { 9_000 } else { round % 40 };
        do_put(&mut kv, put(&key, &"v".repeat(length)));
        if round % 97 == 0 {
            do_delete(&mut kv, delete(&key[..5], &format!("{}:", &key[..5])));
        }
    }
    kv
}

#[test]
fn export_in_slices_ignores_later_writes_and_compactions() {
    for keys in [0, 1, 256, 257, 3_000] {
        let state = scattered_state(keys);
        let newest = state.revision().0;
        for compacted in [None, Some(2), Some(3), Some(newest / 2), Some(newest)] {
            let mut kv = state.clone();
            if let Some(revision) = compacted {
                compact(&mut kv, revision);
            }
            let expected = export(&mut kv);

            let mut slices = 0;
            let file = export_in_slices(&mut kv, |kv| {
                slices += 1;
                do_put(kv, put(&format!("k{:05}", slices * 131 % 4_000), "later"));
                do_delete(
                    kv,
                    delete(&format!("k{:03}", slices % 30), &format!("k{:03}1", slices % 30)),
                );
                compact(kv, kv.revision().0);
                while kv.reclaim() == ReclaimProgress::Part {}
            });

            assert!(file == Ok(expected), "{keys} keys, compacted at {compacted:?}");
            assert!(slices >= keys / 256, "{slices} slices for {keys} keys");
        }
    }
}

#[test]
fn export_in_slices_fails_if_the_state_is_replaced() {
    let file = export_in_slices(&mut scattered_state(600), |kv| *kv = kv.clone());
    assert_eq!(file, Err(ExportInterrupted));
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
            compact(&mut kv, 300);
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
    assert_matches!(error, ImportError::Database(_), "{error}");
}
