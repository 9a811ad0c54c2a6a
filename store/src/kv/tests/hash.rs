//! The hash by which members are compared.

use super::*;

/// The hash depends on the readable history, not on how much compacted memory was freed.
#[test]
fn hash_is_independent_of_compaction_progress() {
    let mut one = filled();
    let mut other = filled();
    let newest = one.revision().0;
    assert_eq!(one.hash(0), one.hash(newest));
    for (kv, physical) in [(&mut one, false), (&mut other, true)] {
        let request = CompactionRequest {
            revision: newest - 1,
            physical,
        };
        apply(kv, command::Request::Compact(request));
    }
    assert_eq!(one.hash(0), other.hash(0));
    assert_eq!(one.hash(newest - 1), other.hash(newest - 1));
    assert_eq!(one.hash(newest - 2), Err(KvError::Compacted));
    assert_eq!(one.hash(newest + 1), Err(KvError::FutureRevision));
}

#[test]
fn later_write_does_not_change_hash_of_earlier_revision() {
    let mut one = filled();
    let mut other = filled();
    let before = one.revision().0;
    do_put(&mut one, put("z", "1"));
    do_put(&mut other, put("z", "2"));
    assert_eq!(one.hash(before), other.hash(before));
    let [one, other] = [one, other].map(|kv| kv.hash(0).expect("the newest can be read"));
    assert!(one.hash != other.hash && one.revision == other.revision);
}
