//! Users and roles. Changes go through the log; passwords do not.
//!
//! Source: etcd, `server/etcdserver/api/v3rpc/auth.go` and `server/etcdserver/v3_server.go`.

use tribunal_proto::authpb::{Permission, permission};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::peer::auth_change::{Change, Enable};
use tribunal_proto::peer::{AuthChange, command, command_reply::Response};

use super::consensus::{Consensus, Context};
use super::error::ApiError;
use super::{KvService, header};
use crate::auth::Caller;

/// etcd's service `Auth`, without passwords and tokens.
#[derive(Clone, Debug)]
pub struct AuthService<C> {
    consensus: C,
}

impl<C: Consensus> AuthService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self { consensus }
    }

    /// Returns the header of a response without data from the state.
    pub fn header(&self) -> pb::ResponseHeader {
        header::with_current_revision(&self.consensus)
    }

    /// Enables authentication. `key` signs the tokens.
    ///
    /// # Errors
    /// There is no user `root` with the role `root`; see also [`Consensus::propose`].
    pub async fn enable(&self, context: Context, key: Vec<u8>) -> Result<pb::AuthEnableResponse, ApiError> {
        let header = self.change(context, Change::Enable(Enable { key: key.into() })).await?;
        Ok(pb::AuthEnableResponse { header })
    }

    /// Makes a change, and returns the header of the response.
    ///
    /// # Errors
    /// The user lacks the permission; the change is refused; it is the first one, and a member's version does not
    /// support users; see also [`Consensus::propose`].
    pub async fn change(&self, context: Context, change: Change) -> Result<Option<pb::ResponseHeader>, ApiError> {
        if self.consensus.with_state(|kv| !kv.auth().has_changed()) {
            self.consensus.can_have_users(context).await?;
        }
        let change = AuthChange { change: Some(change) };
        let kv = KvService::new(self.consensus.clone());
        match kv.propose(context, command::Request::Auth(change)).await? {
            Response::Auth(mut changed) => {
                header::fill_member_fields(&self.consensus, &mut changed.header);
                Ok(changed.header)
            }
            other => Err(super::kv::unexpected_response_error(&other)),
        }
    }

    /// Returns whether authentication is enabled.
    ///
    /// # Errors
    /// There is no leader, or no response in time.
    pub async fn status(&self, context: Context) -> Result<pb::AuthStatusResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let (enabled, auth_revision) = self
            .consensus
            .with_state(|kv| (kv.auth().is_enabled(), kv.auth().revision()));
        Ok(pb::AuthStatusResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            enabled,
            auth_revision,
        })
    }

    /// Returns the roles of a user, to that user and to administrators.
    ///
    /// # Errors
    /// The user does not exist, or the caller lacks the permission; there is no response in time.
    pub async fn user_get(
        &self,
        context: Context,
        request: pb::AuthUserGetRequest,
    ) -> Result<pb::AuthUserGetResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let roles = self.consensus.with_state(|kv| {
            let found = kv.auth().user(&request.name);
            if found.is_none_or(|(number, _)| context.caller != Caller::User(number)) {
                kv.auth().check_admin(context.caller)?;
            }
            let roles = found.map(|(_, user)| user.roles.clone());
            roles.ok_or_else(ApiError::user_not_found)
        })?;
        Ok(pb::AuthUserGetResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            roles,
        })
    }

    /// Returns the names of all users.
    ///
    /// # Errors
    /// The user lacks the permission; there is no response in time.
    pub async fn user_list(&self, context: Context) -> Result<pb::AuthUserListResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let users = self.consensus.with_state(|kv| {
            kv.auth().check_admin(context.caller)?;
            Ok::<_, ApiError>(kv.auth().users().cloned().collect())
        })?;
        Ok(pb::AuthUserListResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            users,
        })
    }

    /// Returns the permissions of a role, to users who have it and to administrators.
    ///
    /// # Errors
    /// The role does not exist, or the caller lacks the permission; there is no response in time.
    pub async fn role_get(
        &self,
        context: Context,
        request: pb::AuthRoleGetRequest,
    ) -> Result<pb::AuthRoleGetResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let perm = self.consensus.with_state(|kv| {
            if !kv.auth().has_role(context.caller, &request.role) {
                kv.auth().check_admin(context.caller)?;
            }
            let role = kv.auth().role(&request.role).ok_or_else(ApiError::role_not_found)?;
            Ok::<_, ApiError>(if request.role == "root" {
                vec![root_permission()]
            } else {
                role.key_permission.clone()
            })
        })?;
        Ok(pb::AuthRoleGetResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            perm,
        })
    }

    /// Returns the names of all roles.
    ///
    /// # Errors
    /// The user lacks the permission; there is no response in time.
    pub async fn role_list(&self, context: Context) -> Result<pb::AuthRoleListResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let roles = self.consensus.with_state(|kv| {
            kv.auth().check_admin(context.caller)?;
            Ok::<_, ApiError>(kv.auth().roles().cloned().collect())
        })?;
        Ok(pb::AuthRoleListResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            roles,
        })
    }
}

/// Returns the permission of the role `root`, as etcd shows it.
fn root_permission() -> Permission {
    Permission {
        perm_type: permission::Type::Readwrite as i32,
        key: Vec::new().into(),
        range_end: vec![0].into(),
    }
}
