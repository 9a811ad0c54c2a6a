//! Classifies and describes the failures of connections to peers.

use std::time::Duration;

use tonic::{ConnectError, Status};

/// A failure to connect to a member, to probe it, or to join through it.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("{url}: {reason}")]
    Failed { url: String, reason: String },
    #[error("{url} did not respond within {within:?}")]
    TimedOut { url: String, within: Duration },
    #[error("{0}")]
    Greeting(String),
    #[error("{0}")]
    MalformedResponse(String),
}

impl LinkError {
    pub(super) fn failed(url: &str, reason: impl ToString) -> Self {
        Self::Failed {
            url: url.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// Replaces the errors that etcd's peer port causes with an explanation. Depending on its version, etcd
/// responds in HTTP/1, whose first bytes look like an oversized HTTP/2 frame, or it does not know the service.
pub(super) fn explain_etcd_peer_error(error: String) -> String {
    let symptoms = ["FRAME_SIZE_ERROR", "frame with invalid size", "unknown service"];
    if symptoms.iter().any(|symptom| error.contains(symptom)) {
        return "this looks like an etcd member, and a cluster cannot mix etcd with this store; migrate with a snapshot \
                instead (`tribunal snapshot restore`)"
            .to_owned();
    }
    error
}

/// Returns true if tonic found the connection closed before it wrote the request, and could not open another.
pub(super) fn was_never_sent(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        if cause.is::<ConnectError>() {
            return true;
        }
        source = cause.source();
    }
    false
}

/// Formats an error with its causes: tonic's own text says only "transport error".
pub(super) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
