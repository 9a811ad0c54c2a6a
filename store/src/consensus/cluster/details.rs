//! The names and client URLs of the members.
//!
//! Members exchange them when they meet, and publish them in the log, so that a member that is down keeps its name
//! while the others restart. Earlier versions ignore those entries, and leave them out of their snapshots. So each
//! member also publishes the details of others that its own state lacks.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

use openraft_rt::AsyncRuntime as _;
use tribunal_env::Env;
use tribunal_proto::etcdserverpb::Member;
use tribunal_proto::peer::{Command, command};

use crate::auth::Caller;
use crate::consensus::node::Node;
use crate::consensus::types::Proposal;
use crate::consensus::wire::MemberDetails;
use crate::service::{ApiError, Consensus as _, Context, MemberState};

impl<E: Env> Node<E> {
    /// The info that this member sends about itself.
    pub(in crate::consensus) fn own_details(&self) -> MemberDetails {
        MemberDetails {
            member: self.inner.own.0,
            name: self.inner.settings.name.clone(),
            client_urls: self.inner.settings.client_urls.clone(),
        }
    }

    /// Keeps the info that another member sent about itself.
    pub(in crate::consensus) fn store_member_details(&self, details: MemberDetails, level: u32) {
        self.known_details().insert(details.member, (details, level));
        self.promote_provisional_alarm();
    }

    pub(in crate::consensus) fn forget_member_details(&self, member: u64) {
        self.known_details().remove(&member);
    }

    /// Returns whether all of these members have sent their info.
    pub(in crate::consensus) fn has_details_of_all<'a>(&self, mut members: impl Iterator<Item = &'a u64>) -> bool {
        let known_details = self.known_details();
        members.all(|member| known_details.contains_key(member))
    }

    pub(in crate::consensus) fn known_details(&self) -> MutexGuard<'_, BTreeMap<u64, (MemberDetails, u32)>> {
        self.inner.known_details.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what a member has told this one, or else what the log says about it.
    pub(in crate::consensus) fn details_of(&self, member: u64) -> Option<MemberDetails> {
        if member == self.id().0 {
            return Some(self.own_details());
        }
        let received = self.known_details().get(&member).map(|(details, _)| details.clone());
        received.or_else(|| self.inner.machine.published_details(member))
    }

    /// Keeps the details in the log up to date. Never returns.
    pub(crate) async fn publish_details(&self) -> ! {
        // Its own come first, since the others have not had the time to publish theirs yet.
        let mut members = vec![self.id().0];
        loop {
            for member in members {
                if let Err(error) = self.publish_if_missing(member).await {
                    tracing::debug!(%error, "cannot publish a member's name yet");
                }
            }
            E::Runtime::sleep(self.inner.settings.election).await;
            members = self.members().iter().map(|member| member.id.0).collect();
        }
    }

    async fn publish_if_missing(&self, member: u64) -> Result<(), ApiError> {
        let Some(details) = self.details_of(member) else {
            return Ok(());
        };
        // Only a member itself replaces its details, because what the others have heard may be outdated.
        let published = self.inner.machine.published_details(member);
        let is_missing = published.is_none_or(|published| member == self.id().0 && published != details);
        if !is_missing || self.state() != MemberState::Serving {
            return Ok(());
        }

        let proposal = Proposal::new(&Command {
            operation: 0,
            caller: Caller::Member.number(),
            request: Some(command::Request::Publish(Member {
                id: member,
                name: details.name,
                client_ur_ls: details.client_urls,
                ..Member::default()
            })),
        });
        let context = Context::default();
        self.replicate(context, &proposal, self.deadline(context))
            .await
            .map(drop)
    }
}
