//! Resumable: a watch from a revision that is not compacted receives every change from there on.
//!
//! So a client that resumes after the last revision of a broken watch misses nothing. The compacted revision itself can
//! still be read and watched.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Resumable". Evidence: any write, read or
//! other watch that shows a change before the first event.

use super::read::{KnownChanges, Response, Watch};
use super::{GuaranteeViolation, describe_change, missed_changes};

pub(super) fn check_resumable(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    let refused = watch.responses.iter().find_map(|response| match response {
        Response::Compacted(compacted) if *compacted <= watch.first => Some(compacted),
        _ => None,
    });
    if let Some(compacted) = refused {
        return Some(GuaranteeViolation::new(
            *compacted,
            format!(
                "was canceled because of the compaction at revision {compacted}, although it needs no compacted \
             revision"
            ),
        ));
    }
    let invented = |response: &&Response| matches!(response, Response::Compacted(at) if *at > watch.compacted_max);
    if let Some(Response::Compacted(compacted)) = watch.responses.iter().find(invented) {
        return Some(GuaranteeViolation::new(
            *compacted,
            format!(
                "was canceled because of a compaction at revision {compacted}, but no client had requested that \
             compaction"
            ),
        ));
    }
    let first = watch.events().next()?.revision;
    let (revision, key, fact) = missed_changes(watch, known).find(|(revision, ..)| *revision < first)?;
    let what = describe_change(key, fact.value.as_ref());
    let what =
        format!("never received the event at revision {revision} ({what}); its first event was at revision {first}");
    Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what))
}
