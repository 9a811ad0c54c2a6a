//! Reads the events of a stream's watches from the state, in slices.

use std::collections::BTreeMap;

use tribunal_proto::mvccpb::Event;

use super::{AuthVersion, Watch};
use crate::kv::{Kv, SLICE};
use crate::service::consensus::Consensus;

/// Number of events collected at a time, unless one revision has more.
const EVENTS_MAX: usize = 1_000;

/// Bytes of values collected at a time, unless one revision has more.
const BYTES_MAX: usize = 1 << 20;

/// Units of work for making one event.
const EVENT_UNITS: usize = 2;

/// The result of reading changes.
pub(super) enum ReadOutcome {
    /// The first revision does not exist yet.
    Nothing,
    /// The watches' permissions must be checked again first.
    UsersChanged,
    /// The first revision is before this compacted one.
    Compacted(i64),
    /// All events up to this revision, by watch.
    Events(i64, BTreeMap<i64, Vec<Event>>),
}

/// Reads whole revisions from `first` on, at most up to `last`. `find` reports the watches of a key and returns the
/// work that it did.
pub(super) async fn read_events(
    consensus: &impl Consensus,
    watches: &BTreeMap<i64, Watch>,
    users: AuthVersion,
    (first, last): (i64, i64),
    find: impl Fn(&[u8], &mut dyn FnMut(i64)) -> usize,
) -> ReadOutcome {
    let begin = |kv: &Kv| match kv.revision().0 {
        newest if newest < first => Err(ReadOutcome::Nothing),
        _ if AuthVersion::from_kv(kv) != users => Err(ReadOutcome::UsersChanged),
        _ if first < kv.compacted() => Err(ReadOutcome::Compacted(kv.compacted())),
        newest => Ok((kv.view(), last.min(newest))),
    };
    'read: loop {
        let (view, last) = match consensus.with_state(begin) {
            Ok(begun) => begun,
            Err(result) => return result,
        };
        let mut events: BTreeMap<i64, Vec<Event>> = BTreeMap::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut next = (first, 0);
        let mut revision = first;
        loop {
            let slice = consensus.with_state(|kv| {
                if !kv.owns_view(&view) {
                    return SliceOutcome::Replaced;
                }
                let mut work = 0;
                for change in kv.changes_from(next).take_while(|change| change.main <= last) {
                    if change.main > revision && (count >= EVENTS_MAX || bytes >= BYTES_MAX) {
                        return SliceOutcome::Done(revision);
                    }
                    if work >= SLICE {
                        next = (change.main, change.sub);
                        return SliceOutcome::Paused;
                    }
                    revision = change.main;
                    let before = count;
                    let examined = find(&change.key, &mut |id| {
                        let watch = &watches[&id];
                        let event = (watch.next <= change.main).then(|| kv.event(change, watch.with_previous));
                        if let Some(event) = event.filter(|event| watch.passes_filters(event)) {
                            bytes += event
                                .kv
                                .iter()
                                .chain(&event.prev_kv)
                                .map(|kv| kv.value.len())
                                .sum::<usize>();
                            count += 1;
                            events.entry(id).or_default().push(event);
                        }
                    });
                    work += 1 + examined + EVENT_UNITS * (count - before);
                }
                SliceOutcome::Done(last)
            });
            match slice {
                SliceOutcome::Done(to) => return ReadOutcome::Events(to, events),
                SliceOutcome::Paused => consensus.yield_now().await,
                SliceOutcome::Replaced => continue 'read,
            }
        }
    }
}

/// The result of one slice.
enum SliceOutcome {
    /// Everything up to this revision is read.
    Done(i64),
    Paused,
    /// A snapshot has replaced the state.
    Replaced,
}
