//! A watch receives nothing from before its start revision.
//!
//! A progress notification says that the watch has received everything up to a revision. If that is before the start
//! revision, its client would resume there and receive changes that it did not ask for.
//!
//! Source: `WatchCreateRequest.start_revision` in etcd's `api/etcdserverpb/rpc.proto`. Evidence: the responses of one
//! watch. For a watch without a start revision, see `timing`.

use super::GuaranteeViolation;
use super::read::{KnownChanges, Response, Watch};

pub(super) fn check_start_revision(watch: &Watch, _: &KnownChanges) -> Option<GuaranteeViolation> {
    let first = watch.first;
    let (revision, what) = watch.responses.iter().find_map(|response| match response {
        Response::Events(events) => {
            let early = events.iter().find(|event| event.revision < first)?;
            Some((early.revision, format!("received {early}")))
        }
        Response::Progress(revision) if *revision < first - 1 => Some((
            *revision,
            format!("received a progress notification for revision {revision}"),
        )),
        _ => None,
    })?;
    Some(GuaranteeViolation::new(
        revision,
        format!("{what}, which is before its start revision"),
    ))
}
