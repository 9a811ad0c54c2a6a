//! Large operations pause after every slice, and are not affected by what happens during the pauses.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use tribunal_proto::etcdserverpb::{Compare, LeaseGrantRequest, LeaseRevokeRequest};

use super::*;

const SLICES: usize = 6;
const KEYS: usize = SLICES * SLICE + 1;
const LEASE: i64 = 7;

/// A state on which `meanwhile` runs in every pause.
struct Shared<F> {
    kv: Mutex<Kv>,
    meanwhile: F,
    pauses: AtomicUsize,
    offloads: AtomicUsize,
}

impl<F: Fn(&mut Kv) + Send + Sync> Shared<F> {
    fn new(kv: &Kv, meanwhile: F) -> Self {
        Self {
            kv: Mutex::new(kv.clone()),
            meanwhile,
            pauses: AtomicUsize::new(0),
            offloads: AtomicUsize::new(0),
        }
    }

    /// Returns the number of pauses and of offloaded computations.
    fn counts(&self) -> (usize, usize) {
        (
            self.pauses.load(Ordering::Relaxed),
            self.offloads.load(Ordering::Relaxed),
        )
    }
}

impl<F: Fn(&mut Kv) + Send + Sync> StateAccess for &Shared<F> {
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        read(&self.kv.lock().expect("unpoisoned"))
    }

    async fn pause(&self) {
        self.pauses.fetch_add(1, Ordering::Relaxed);
        (self.meanwhile)(&mut self.kv.try_lock().expect("a pause holds no lock"));
    }

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.offloads.fetch_add(1, Ordering::Relaxed);
        work()
    }
}

impl<F: Fn(&mut Kv) + Send + Sync> StateAccessMut for &Shared<F> {
    fn write<R>(&mut self, write: impl FnOnce(&mut Kv) -> R) -> R {
        write(&mut self.kv.lock().expect("unpoisoned"))
    }
}

fn many_keys() -> Kv {
    let mut kv = Kv::new();
    apply(
        &mut kv,
        command::Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl: 5 }),
    );
    for number in 0..KEYS {
        let request = put(&format!("k{number:05}"), &(number * 7_919 % 1_000).to_string());
        do_put(
            &mut kv,
            PutRequest {
                lease: LEASE,
                ..request
            },
        );
    }
    kv
}

fn compact_now(kv: &mut Kv, physical: bool) {
    let revision = kv.revision;
    apply(kv, command::Request::Compact(CompactionRequest { revision, physical }));
}

/// Overwrites, deletes and adds keys that a scan has not reached yet, and compacts their old versions.
fn interfere(kv: &mut Kv) {
    do_put(kv, put(&format!("k{:05}", KEYS - 1), "changed"));
    do_delete(kv, delete(&format!("k{:05}", KEYS - 2), ""));
    do_put(kv, put("k99999", "new"));
    compact_now(kv, true);
}

#[test]
fn large_range_yields_but_reads_single_revision() {
    let kv = many_keys();
    let all = get("k", "l");
    let sorted = RangeRequest {
        sort_target: SortTarget::Value as i32,
        sort_order: SortOrder::Descend as i32,
        limit: 10,
        ..all.clone()
    };
    let keys_only = RangeRequest {
        keys_only: true,
        ..all.clone()
    };
    let count_only = RangeRequest {
        count_only: true,
        ..all.clone()
    };
    let first_page = RangeRequest {
        limit: 10,
        ..all.clone()
    };
    for (request, offloads) in [(all, 1), (sorted, 1), (keys_only, 1), (count_only, 0), (first_page, 0)] {
        let shared = Shared::new(&kv, interfere);
        let mut session = Session::new(&shared);
        let response = run_without_pausing(session.range(&request)).expect("reads");
        assert!(session.is_view_valid());
        assert_eq!(response.count, KEYS as i64);
        assert!(Ok(response) == kv.range(&request), "{request:?}");
        assert_eq!(shared.counts(), (SLICES, offloads), "{request:?}");
    }
}

#[test]
fn small_range_never_yields() {
    let shared = Shared::new(&many_keys(), interfere);
    let response = run_without_pausing(Session::new(&shared).range(&get("k00100", "k00200")));
    assert_eq!((response.expect("reads").count, shared.counts()), (100, (0, 0)));
}

#[test]
fn txn_compares_and_ranges_share_yield_budget() {
    let kv = many_keys();
    let unchanged = Compare {
        key: bytes("k"),
        range_end: bytes("l"),
        target: CompareTarget::Version as i32,
        result: CompareResult::Equal as i32,
        target_union: Some(tribunal_proto::etcdserverpb::compare::TargetUnion::Version(1)),
    };
    // Each range alone fits into a slice.
    let range = op(request_op::Request::RequestRange(get(
        "k",
        &format!("k{:05}", SLICE / 2),
    )));
    let request = TxnRequest {
        compare: vec![unchanged],
        ..success(vec![range; 8])
    };
    let shared = Shared::new(&kv, interfere);
    let response = run_without_pausing(Session::new(&shared).read_txn(&request)).expect("reads");
    assert!(response.succeeded && Ok(response) == kv.read_txn(&request));
    assert_eq!(shared.counts().0, SLICES + 4);
}

#[test]
fn hashing_yields_between_keys_and_between_versions() {
    let mut one_key = Kv::new();
    for number in 0..KEYS {
        do_put(&mut one_key, put("k", &number.to_string()));
    }
    for kv in [many_keys(), one_key] {
        let shared = Shared::new(&kv, interfere);
        assert_eq!(run_without_pausing(Session::new(&shared).hash(0)), kv.hash(0));
        assert!(shared.counts().0 >= SLICES);
    }
}

#[test]
fn read_detects_concurrent_snapshot_install() {
    let shared = Shared::new(&many_keys(), |kv| *kv = Kv::new());
    let mut session = Session::new(&shared);
    let _ = run_without_pausing(session.hash(0));
    assert!(!session.is_view_valid());
}

#[test]
fn a_large_write_is_invisible_until_it_is_complete() {
    let before = many_keys();
    let count = RangeRequest {
        count_only: true,
        ..get("k", "l")
    };
    for request in [
        command::Request::DeleteRange(delete("k", "l")),
        command::Request::Txn(success(vec![op_put("a", ""), op_delete("k", "l")])),
        command::Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }),
    ] {
        let shared = Shared::new(&before, |kv| {
            assert_eq!(kv.range(&count), before.range(&count));
            assert_eq!(kv.changes(before.revision + 1).expect("not compacted").count(), 0);
            assert_eq!(kv.lease_ttl(LEASE), Some(5));
        });
        let command = Command {
            request: Some(request),
            ..Command::default()
        };
        let reply = run_without_pausing(apply_in_slices(&shared, &command));
        assert!(shared.counts().0 > SLICES);

        let mut after = before.clone();
        assert!(reply == after.apply(&command) && (&shared).read(|kv| *kv == after));
        assert_eq!(after.range(&count).expect("reads").count, 0);
        assert_eq!(after.revision, before.revision + 1);
    }
}

#[test]
fn compacted_versions_are_freed_incrementally_after_views_drop() {
    let mut kv = Kv::new();
    for _ in 0..KEYS {
        do_put(&mut kv, put("k", "v"));
    }
    let full = kv.size_bytes();
    let view = kv.view();
    let version_bytes = full / KEYS as u64;
    compact_now(&mut kv, true);
    assert_eq!((kv.reclaim(), kv.size_bytes()), (ReclaimProgress::Blocked, full));

    // A view of the compacted state does not keep what was compacted before it.
    let _later = kv.view();
    drop(view);
    while kv.has_garbage() {
        let before = kv.size_bytes();
        kv.reclaim();
        assert!(before - kv.size_bytes() <= SLICE as u64 * version_bytes);
    }
    assert_eq!(kv.size_bytes(), version_bytes);
}
