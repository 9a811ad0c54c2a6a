//! Atomic: the changes of one revision arrive together, in one response or in the fragments of one.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Atomic". Evidence: the events of one
//! watch, and any write, read or other watch that shows a change of the same revision.

use super::read::{Heard, Known, Watch};
use super::{Broken, change, missed};

pub(super) fn check(watch: &Watch, known: &Known) -> Option<Broken> {
    let mut last = None;
    for heard in &watch.heard {
        let Heard::Events(events) = heard else { continue };
        let first = events.first().map(|event| event.revision);
        if let Some(revision) = first.filter(|_| first == last) {
            return Some(Broken::new(format!("was told of revision {revision} in two responses")));
        }
        last = events.last().map(|event| event.revision);
    }
    let told = |revision| watch.events().find(|event| event.revision == revision);
    missed(watch, known).find_map(|(revision, key, fact)| {
        let other = told(revision)?;
        let one = change(&other.key, other.value.as_ref());
        let another = change(key, fact.value.as_ref());
        let what = format!("was told of one part of revision {revision} ({one}) and not of another ({another})");
        Some(Broken::shown_by(fact.shown_by, what))
    })
}
