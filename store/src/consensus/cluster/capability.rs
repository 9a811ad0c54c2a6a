//! Capability levels, for clusters in which some members run an earlier version.
//!
//! An entry that a member does not know changes nothing there, so its state would no longer be that of the others. The
//! first entry of a new kind therefore waits until every member has reported that it knows the kind. Members report it
//! when they meet, which happens after each start. While the state holds the effect of such an entry,
//! no member is asked again.
//!
//! A snapshot is written in the oldest format that can hold its state. Every member treats a logged transaction that it
//! cannot decode as a failed request.
//!
//! The leader checks the permission for a membership change itself. An older member does not forward the caller, so the
//! leader relies on that member's check.

use tribunal_env::Env;

use crate::consensus::node::Node;
use crate::service::{ApiError, Code, Consensus as _, Context};

/// Size of the largest command that fits into the 16 MiB messages of earlier versions, together with a full batch.
pub(in crate::consensus) const SMALL_ENTRY_BYTES_MAX: usize = 14 << 20;

/// A kind of log entry that earlier versions cannot apply.
pub(in crate::consensus) struct Feature {
    /// The level from which a member applies it. The earliest versions report no level, which counts as 0.
    pub level: u32,
    name: &'static str,
}

/// Changes of users and roles.
pub(in crate::consensus) const USERS: Feature = Feature {
    level: 1,
    name: "users",
};

/// Alarms in the log.
pub(in crate::consensus) const ALARMS: Feature = Feature {
    level: 2,
    name: "raised alarms",
};

/// Commands larger than [`SMALL_ENTRY_BYTES_MAX`]. This depends on the transport, so only real processes report it.
pub(in crate::consensus) const LARGE_ENTRIES: Feature = Feature {
    level: 3,
    name: "requests over 14 MiB",
};

impl<E: Env> Node<E> {
    /// Returns true if every member is known to support a feature.
    pub(in crate::consensus) fn all_members_support(&self, feature: &Feature) -> bool {
        self.member_below_capability_level(feature.level).is_none()
    }

    /// Waits until every member is known to support a feature. A member that does not answer may run any version, and
    /// one that was just upgraded may not have reported its level yet.
    pub(in crate::consensus) async fn await_feature(&self, context: Context, feature: Feature) -> Result<(), ApiError> {
        let now = self.now();
        // Before the client's deadline, so that it learns the reason.
        let latest = now + self.deadline(context).saturating_sub(now) * 3 / 4;
        loop {
            let Some((name, level)) = self.member_below_capability_level(feature.level) else {
                return Ok(());
            };
            if self.pause_before_retry(latest).await {
                continue;
            }
            let feature = feature.name;
            let why = match level {
                Some(_) => format!("member {name} runs a version without {feature}: upgrade it first"),
                None => format!("member {name} may run a version without {feature}: start it first, or remove it"),
            };
            return Err(ApiError::new(Code::FailedPrecondition, why));
        }
    }

    /// Returns another member below a level, with its own level if it has reported one. Members that have reported one
    /// come first.
    fn member_below_capability_level(&self, wanted: u32) -> Option<(String, Option<u32>)> {
        let members = self.members().into_iter().filter(|member| member.id != self.id());
        let known_details = self.known_details();
        let levels = members.map(|member| {
            let level = known_details.get(&member.id.0).map(|(_, level)| *level);
            let name = if member.name.is_empty() {
                member.id.to_string()
            } else {
                member.name
            };
            (name, level)
        });
        let lacking = levels.filter(|(_, level)| level.is_none_or(|level| level < wanted));
        lacking.max_by_key(|(_, level)| level.is_some())
    }
}
