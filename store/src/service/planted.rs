//! Planted defects that act where events are sent to a watch.

use tribunal_proto::mvccpb::Event;
use tribunal_proto::mvccpb::event::EventType;

use super::consensus::Consensus;
use crate::defect::Defect;

/// Returns the events of a response, as one response or several.
pub(super) fn split_events_with_defects(consensus: &impl Consensus, mut events: Vec<Event>) -> Vec<Vec<Event>> {
    let key = |event: &Event| event.kv.as_ref().map(|kv| kv.key.clone());
    let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    if consensus.has_defect(Defect::CompactedDeleteMissed) {
        let compacted = consensus.with_state(|kv| kv.compacted());
        events.retain(|event| event.r#type == EventType::Put as i32 || revision(event) != compacted);
    }
    if consensus.has_defect(Defect::EventsCoalesced) {
        let keys: Vec<_> = events.iter().map(key).collect();
        let mut index = 0;
        events.retain(|event| {
            index += 1;
            !keys[index..].contains(&key(event))
        });
    }
    if consensus.has_defect(Defect::EventsByKey) {
        events.sort_by_key(key);
    }
    if consensus.has_defect(Defect::PreviousIsCurrent) {
        for event in &mut events {
            event.prev_kv = event.prev_kv.take().and(event.kv.clone());
        }
    }
    if consensus.has_defect(Defect::DuplicateEvent) {
        let last = events.last().cloned();
        return vec![events, last.into_iter().collect()];
    }
    if consensus.has_defect(Defect::RevisionSplit) {
        return events.into_iter().map(|event| vec![event]).collect();
    }
    vec![events]
}
