//! The boundary of a cluster. Every call between members crosses it, on the caller's side and on the receiver's.
//!
//! The members of a restored cluster put their [`Roster`] before each call and each response, and use
//! [method names of their own](wire::restored_method). They execute a call, or use a response, only if its roster agrees
//! with theirs. No other member knows those names, whatever its version, so no call is executed in either direction.
//!
//! A cluster that was never restored has no roster, and its calls are those of earlier versions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tribunal_env::{CallError, Env, Method, Transport as _};
use tribunal_history::MemberId;

use super::handler::{HandlerError, unknown_method_message};
use crate::consensus::progress::WatchedCounter;
use crate::consensus::wire;
use crate::folder::{Folder, Roster};

/// The cluster to which a foreign member belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::consensus) enum ForeignCluster {
    NeverRestored,
    Restored,
}

/// A member's way to the others.
pub(in crate::consensus) struct ClusterBoundary<E: Env> {
    env: E,
    own: MemberId,
    /// `None` with a planted defect: the member behaves as if its cluster had never been restored.
    folder: Option<Arc<Folder<E>>>,
    /// The members that rejected the latest call to them, because they belong to another cluster.
    foreign: Mutex<BTreeMap<MemberId, ForeignCluster>>,
    /// The number of such rejections.
    rejections: WatchedCounter<E>,
}

impl<E: Env> ClusterBoundary<E> {
    pub(crate) fn new(env: E, own: MemberId, folder: Option<Arc<Folder<E>>>) -> Self {
        Self {
            env,
            own,
            folder,
            foreign: Mutex::default(),
            rejections: WatchedCounter::new(0),
        }
    }

    /// Calls another member. One of another cluster refuses the call.
    pub(crate) async fn call(
        &self,
        to: MemberId,
        method: Method,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, CallError> {
        let roster = self.roster();
        let (method, body) = match &roster {
            Some(roster) => (wire::restored_method(method), wire::prepend(&**roster, &body)),
            None => (method, body),
        };
        let response = self.env.transport().call(to, method, body, within).await;

        let foreign = match &response {
            Err(CallError::Refused(why)) if *why == foreign_caller_message(to) => Some(ForeignCluster::Restored),
            Err(CallError::Refused(why)) if roster.is_some() && *why == unknown_method_message(method) => {
                Some(ForeignCluster::NeverRestored)
            }
            _ => None,
        };
        self.note_outcome(to, foreign);

        match roster {
            // The call was executed, so it must not count as refused.
            Some(_) => self
                .check_roster(method, response?)
                .await
                .map_err(|error| CallError::TimedOut(error.to_string())),
            None => response,
        }
    }

    /// Executes another member's call with `execute`, unless the caller belongs to another cluster.
    pub(crate) async fn receive<'a, F>(
        &self,
        method: &'a str,
        body: Bytes,
        execute: impl FnOnce(&'a str, Bytes) -> F,
    ) -> Result<Bytes, HandlerError>
    where
        F: Future<Output = Result<Bytes, HandlerError>>,
    {
        let restored_method = method.strip_prefix(wire::RESTORED_PREFIX);
        let body = match restored_method {
            Some(_) => self.check_roster(method, body).await?,
            // A node that asks to join belongs to no cluster yet.
            None if method != wire::JOIN && self.is_restored() => return Err(self.foreign_caller_error()),
            None => body,
        };

        let response = execute(restored_method.unwrap_or(method), body).await?;
        Ok(match restored_method.and_then(|_| self.roster()) {
            Some(roster) => wire::prepend(&*roster, &response),
            None => response,
        })
    }

    /// Returns true if this member belongs to a restored cluster.
    pub(crate) fn is_restored(&self) -> bool {
        self.roster().is_some()
    }

    /// Returns the members that rejected the latest call to them, because they belong to another cluster.
    pub(crate) fn foreign_members(&self) -> BTreeMap<MemberId, ForeignCluster> {
        self.lock_foreign().clone()
    }

    pub(crate) fn rejections(&self) -> &WatchedCounter<E> {
        &self.rejections
    }

    /// Compares the roster before a message with this member's, and returns the message.
    async fn check_roster(&self, method: &str, bytes: Bytes) -> Result<Bytes, HandlerError> {
        let refused = |error: &dyn std::error::Error| HandlerError::Refused(error.to_string());
        let (roster, message) = wire::split_first::<Roster>(method, &bytes).map_err(|error| refused(&error))?;
        let is_accepted = match &self.folder {
            Some(folder) => folder.accept_roster(&roster).await.map_err(|error| refused(&error))?,
            None => false,
        };

        if is_accepted {
            Ok(message)
        } else if self.is_restored() {
            Err(self.foreign_caller_error())
        } else {
            // The response of an earlier version.
            Err(HandlerError::Refused(unknown_method_message(method)))
        }
    }

    fn note_outcome(&self, member: MemberId, foreign: Option<ForeignCluster>) {
        match foreign {
            Some(cluster) => {
                self.lock_foreign().insert(member, cluster);
                self.rejections.increment();
            }
            None => {
                self.lock_foreign().remove(&member);
            }
        }
    }

    fn foreign_caller_error(&self) -> HandlerError {
        HandlerError::Refused(foreign_caller_message(self.own))
    }

    fn roster(&self) -> Option<Arc<Roster>> {
        self.folder.as_ref()?.roster()
    }

    fn lock_foreign(&self) -> MutexGuard<'_, BTreeMap<MemberId, ForeignCluster>> {
        self.foreign.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error with which a restored member rejects a call. The caller recognizes it, so it must not change.
fn foreign_caller_message(receiver: MemberId) -> String {
    format!("member {receiver} belongs to a cluster that was restored from a snapshot, and the caller does not")
}
