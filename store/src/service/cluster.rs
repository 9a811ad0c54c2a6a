//! Members of the cluster.

use tribunal_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};

use super::consensus::{ChangedMembers, Consensus, Context, MemberChange, MemberInfo};
use super::error::ApiError;
use super::header;

/// etcd's service `Cluster`.
#[derive(Clone, Debug)]
pub struct ClusterService<C> {
    consensus: C,
}

impl<C: Consensus> ClusterService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self { consensus }
    }

    /// Returns the members known to this one; a linearizable request returns the current ones.
    ///
    /// # Errors
    /// There is no leader for a linearizable request, or no response in time.
    pub async fn member_list(
        &self,
        context: Context,
        request: MemberListRequest,
    ) -> Result<MemberListResponse, ApiError> {
        if request.linearizable {
            self.consensus.read_barrier(context).await?;
        }
        self.consensus.with_state(|kv| kv.auth().check_known(context.caller))?;
        let members = self.consensus.members().into_iter().map(member_to_proto).collect();
        Ok(MemberListResponse {
            header: Some(header::without_revision(&self.consensus)),
            members,
        })
    }

    /// Adds a member. The response contains its id. The new member must start with `--initial-cluster-state existing`.
    ///
    /// # Errors
    /// The URLs are invalid or those of another member; there are too many learners, or too few healthy members; see
    /// also [`Consensus::change_members`].
    pub async fn member_add(&self, context: Context, request: MemberAddRequest) -> Result<MemberAddResponse, ApiError> {
        let change = MemberChange::Add {
            peer_urls: validate_urls(request.peer_ur_ls)?,
            learner: request.is_learner,
        };
        let changed = self.change_members(context, change).await?;
        let members: Vec<Member> = changed.members.into_iter().map(member_to_proto).collect();
        let added = members.iter().find(|member| Some(member.id) == changed.added);
        Ok(MemberAddResponse {
            header: Some(header::without_revision(&self.consensus)),
            member: added.cloned(),
            members,
        })
    }

    /// Removes a member permanently: it stops, and neither it nor its data can come back.
    ///
    /// # Errors
    /// The member does not exist; the remaining ones would have no quorum; see also [`Consensus::change_members`].
    pub async fn member_remove(
        &self,
        context: Context,
        request: MemberRemoveRequest,
    ) -> Result<MemberRemoveResponse, ApiError> {
        let changed = self
            .change_members(context, MemberChange::Remove { member: request.id })
            .await?;
        Ok(MemberRemoveResponse {
            header: Some(header::without_revision(&self.consensus)),
            members: changed.members.into_iter().map(member_to_proto).collect(),
        })
    }

    /// Changes the peer URLs of a member.
    ///
    /// # Errors
    /// The member does not exist; the URLs are invalid or those of another one; see also [`Consensus::change_members`].
    pub async fn member_update(
        &self,
        context: Context,
        request: MemberUpdateRequest,
    ) -> Result<MemberUpdateResponse, ApiError> {
        let change = MemberChange::Update {
            member: request.id,
            peer_urls: validate_urls(request.peer_ur_ls)?,
        };
        let changed = self.change_members(context, change).await?;
        Ok(MemberUpdateResponse {
            header: Some(header::without_revision(&self.consensus)),
            members: changed.members.into_iter().map(member_to_proto).collect(),
        })
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// The member does not exist, already votes, or is far behind; see also [`Consensus::change_members`].
    pub async fn member_promote(
        &self,
        context: Context,
        request: MemberPromoteRequest,
    ) -> Result<MemberPromoteResponse, ApiError> {
        let change = MemberChange::Promote { member: request.id };
        let changed = self.change_members(context, change).await?;
        Ok(MemberPromoteResponse {
            header: Some(header::without_revision(&self.consensus)),
            members: changed.members.into_iter().map(member_to_proto).collect(),
        })
    }

    async fn change_members(&self, context: Context, change: MemberChange) -> Result<ChangedMembers, ApiError> {
        if self.consensus.status().is_learner {
            return Err(ApiError::not_supported_for_learner());
        }
        self.consensus.with_state(|kv| kv.auth().check_admin(context.caller))?;
        self.consensus.change_members(context, change).await
    }
}

fn member_to_proto(info: MemberInfo) -> Member {
    Member {
        id: info.id.0,
        name: info.name,
        peer_ur_ls: info.peer_urls,
        client_ur_ls: info.client_urls,
        is_learner: info.is_learner,
    }
}

/// Limits on the number and length of a member's URLs: a host name has at most 253 bytes. Every membership change
/// contains all URLs.
const URLS_MAX: usize = 32;
const URL_BYTES_MAX: usize = 300;

/// Checks URLs like etcd's `types.NewURLs`: each has a scheme, a host and a port; at least one is needed.
fn validate_urls(urls: Vec<String>) -> Result<Vec<String>, ApiError> {
    let is_right = |url: &String| {
        if url.len() > URL_BYTES_MAX {
            return false;
        }
        let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        let address = rest.and_then(|rest| rest.rsplit_once(':'));
        address.is_some_and(|(host, port)| {
            let is_host = !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']);
            is_host && port.parse::<u16>().is_ok()
        })
    };
    if urls.is_empty() || urls.len() > URLS_MAX || !urls.iter().all(is_right) {
        return Err(ApiError::bad_member_urls());
    }
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_url_requires_host_and_port() {
        for (url, is_right) in [
            ("http://127.0.0.1:2380", true),
            ("http://[::1]:2380", true),
            ("http://host:1", true),
            ("https://host:1", true),
            ("unix://host:1", false),
            ("http://host", false),
            ("http://:2380", false),
            ("http://host:2380/path", false),
            ("http://host:99999", false),
            ("host:2380", false),
            ("", false),
        ] {
            assert_eq!(validate_urls(vec![url.to_owned()]).is_ok(), is_right, "{url:?}");
        }
        let long = |host: usize| format!("http://{}:2380", "h".repeat(host));
        assert!(validate_urls(vec![long(253); URLS_MAX]).is_ok());
        assert!(validate_urls(vec![long(300)]).is_err());
        assert!(validate_urls(vec![long(1); URLS_MAX + 1]).is_err());
        assert_eq!(validate_urls(vec![]), Err(ApiError::bad_member_urls()));
    }
}
