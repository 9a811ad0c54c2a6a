//! Changes as seen by watchers after a compaction.

use super::*;

fn compact(kv: &mut Kv, revision: i64) {
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    apply(kv, command::Request::Compact(request));
}

fn changes_from(kv: &Kv, from: i64) -> Vec<(i64, bool, Option<Bytes>)> {
    let changes = kv.changes(from).expect("not compacted");
    let events = changes.map(|change| kv.event(change, true));
    let short = events.map(|event| {
        let kv = event.kv.expect("an event has a key");
        (kv.mod_revision, event.r#type == 1, event.prev_kv.map(|kv| kv.value))
    });
    short.collect()
}

/// A watcher that has seen everything before the compacted revision misses nothing, not even a delete at that revision.
#[test]
fn the_compacted_revision_can_still_be_watched() {
    let mut kv = Kv::new();
    do_put(&mut kv, put("k", "1"));
    do_put(&mut kv, put("k", "2"));
    do_delete(&mut kv, delete("k", ""));
    do_put(&mut kv, put("other", "3"));
    compact(&mut kv, 4);
    assert_eq!(changes_from(&kv, 4), [(4, true, None), (5, false, None)]);
    assert!(kv.changes(3).is_err());
    let copy = Kv::decode(kv.encode()).expect("it was just written");
    assert_eq!(changes_from(&copy, 4), changes_from(&kv, 4));
    compact(&mut kv, 5);
    assert_eq!(changes_from(&kv, 5), [(5, false, None)]);
    assert!(!kv.keys.contains_key(&b"k"[..]), "nobody can see the delete any more");
}

#[test]
fn event_includes_previous_value() {
    let mut kv = Kv::new();
    do_put(&mut kv, put("k", "1"));
    do_put(&mut kv, put("k", "2"));
    do_delete(&mut kv, delete("k", ""));
    let before = |value: &str| Some(bytes(value));
    assert_eq!(
        changes_from(&kv, 2),
        [(2, false, None), (3, false, before("1")), (4, true, before("2"))]
    );
}
