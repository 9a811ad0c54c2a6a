//! Bookmarkable: a progress notification arrives after every event up to its revision.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Bookmarkable". Evidence: the responses of
//! one watch, and any write, read or other watch that shows a change up to that revision.

use std::collections::BTreeSet;

use super::read::{KnownChanges, Response, Watch, WatchEvent};
use super::{GuaranteeViolation, describe_change};

pub(super) fn check_progress_notifications(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    let mut received: BTreeSet<(i64, &str)> = BTreeSet::new();
    let mut reached = 0;
    for response in &watch.responses {
        match response {
            Response::Events(events) => {
                if let Some(late) = events.iter().find(|event| event.revision <= reached) {
                    return Some(GuaranteeViolation::new(
                        late.revision,
                        describe_early_progress(reached, late),
                    ));
                }
                received.extend(events.iter().map(|event| (event.revision, event.key.as_str())));
            }
            Response::Progress(revision) if *revision > reached => {
                let mut changes = known.changes_in_range(&watch.range, watch.first.max(reached + 1), *revision);
                let missing = changes.find(|(revision, key, fact)| {
                    watch.passes_filters(fact.value.as_ref()) && !received.contains(&(*revision, *key))
                });
                if let Some((missed, key, fact)) = missing {
                    let what = describe_change(key, fact.value.as_ref());
                    let sentence = match watch
                        .events()
                        .find(|event| (event.revision, event.key.as_str()) == (missed, key))
                    {
                        Some(late) => describe_early_progress(*revision, late),
                        None => format!(
                            "received a progress notification for revision {revision}, but never received the \
                             event at revision {missed} ({what})"
                        ),
                    };
                    return Some(GuaranteeViolation::shown_by(fact.shown_by, missed, sentence));
                }
                reached = *revision;
            }
            _ => {}
        }
    }
    None
}

fn describe_early_progress(reached: i64, late: &WatchEvent) -> String {
    format!("received a progress notification for revision {reached} before it received {late}")
}
