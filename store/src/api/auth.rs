//! `etcdserverpb.Auth`. Passwords are hashed and compared by the member that receives them, and are never sent on.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::auth_server::Auth;
use tribunal_proto::peer::auth_change::Change;

use super::adapter::{GrpcAdapter, GrpcResult};
use super::users::Credentials;
use super::{jwt, to_grpc_status};
use crate::auth::Caller;
use crate::service::{ApiError, AuthService, Code, Consensus, Context};

impl<C: Consensus> GrpcAdapter<C, AuthService<C>> {
    /// Makes a change; the response consists of a header only.
    async fn apply_auth_change<R>(
        &self,
        request: Request<R>,
        change: impl FnOnce(R) -> Change,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let (context, request) = self.gate.admit_request(request).await?;
        self.service
            .change(context, change(request))
            .await
            .map_err(self.error_to_status_fn::<R>(context))
    }

    fn credentials(&self) -> Result<Arc<dyn Credentials>, ApiError> {
        let credentials = self.gate.users.settings.credentials.clone();
        credentials.ok_or_else(|| ApiError::unimplemented("authentication"))
    }

    /// Hashes a new password. That is expensive, so the caller must have the right to change passwords.
    async fn hash_password(&self, context: Context, password: String) -> Result<String, ApiError> {
        self.gate.consensus.read_barrier(context).await?;
        self.gate
            .consensus
            .with_state(|kv| kv.auth().check_admin(context.caller))?;
        self.credentials()?.hash(password).await
    }

    async fn verify_password_and_issue_token(
        &self,
        context: Context,
        name: &str,
        password: String,
    ) -> Result<String, ApiError> {
        let consensus = &self.gate.consensus;
        consensus.read_barrier(context).await?;
        let (is_enabled, revision, user) = consensus.with_state(|kv| {
            let user = kv.auth().user(name).map(|(number, user)| (number, user.clone()));
            (kv.auth().is_enabled(), kv.auth().revision(), user)
        });
        if !is_enabled {
            return Err(ApiError::auth_not_enabled());
        }
        let credentials = self.credentials()?;
        if user
            .as_ref()
            .and_then(|(_, user)| user.options)
            .is_some_and(|options| options.no_password)
        {
            return Err(ApiError::new(
                Code::Unknown,
                "auth: authentication failed, password was given for no password user",
            ));
        }
        let hash = user.as_ref().map(|(_, user)| user.password.clone());
        let is_right = credentials.is_right(password, hash).await;
        let Some((number, user)) = user.filter(|_| is_right) else {
            return Err(ApiError::authentication_failed());
        };
        if let Some(key) = &self.gate.users.jwt {
            return jwt::issue_token(key, name, &user.password, revision, credentials.now());
        }
        let mut key = consensus.with_state(|kv| kv.auth().key().clone());
        if key.is_empty() {
            // The state was imported from etcd.
            let own = Context {
                caller: Caller::Member,
                ..context
            };
            self.service.enable(own, credentials.draw_key()).await?;
            consensus.read_barrier(context).await?;
            key = consensus.with_state(|kv| kv.auth().key().clone());
        }
        let users = &self.gate.users;
        Ok(users.issue_token(&key, number, &user.password, credentials.now()))
    }
}

#[tonic::async_trait]
impl<C: Consensus> Auth for GrpcAdapter<C, AuthService<C>> {
    async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> GrpcResult<pb::AuthEnableResponse> {
        let (context, _) = self.gate.admit_request(request).await?;
        let key = self.credentials().map_err(to_grpc_status)?.draw_key();
        let enabled = self.service.enable(context, key).await;
        enabled
            .map(Response::new)
            .map_err(self.error_to_status_fn::<pb::AuthEnableRequest>(context))
    }

    async fn authenticate(&self, request: Request<pb::AuthenticateRequest>) -> GrpcResult<pb::AuthenticateResponse> {
        // A client that requests a new token may send an expired one.
        let (context, pb::AuthenticateRequest { name, password }) = self.gate.admit_unauthenticated(request)?;
        let token = self
            .verify_password_and_issue_token(context, &name, password)
            .await
            .map_err(|error| {
                self.gate.log_denial("authentication failed", &name, &error.text);
                to_grpc_status(error)
            })?;
        Ok(Response::new(pb::AuthenticateResponse {
            header: Some(self.service.header()),
            token,
        }))
    }

    async fn auth_status(&self, request: Request<pb::AuthStatusRequest>) -> GrpcResult<pb::AuthStatusResponse> {
        let (context, _) = self.gate.admit_request(request).await?;
        self.service
            .status(context)
            .await
            .map(Response::new)
            .map_err(to_grpc_status)
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> GrpcResult<pb::AuthUserAddResponse> {
        let (context, mut request) = self.gate.admit_request(request).await?;
        let to_status = || self.error_to_status_fn::<pb::AuthUserAddRequest>(context);
        let password = std::mem::take(&mut request.password);
        request.hashed_password = if request.options.is_some_and(|options| options.no_password) {
            String::new()
        } else {
            self.hash_password(context, password).await.map_err(to_status())?
        };
        let header = self.service.change(context, Change::UserAdd(request)).await;
        let header = header.map_err(to_status())?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> GrpcResult<pb::AuthUserChangePasswordResponse> {
        let (context, mut request) = self.gate.admit_request(request).await?;
        let to_status = || self.error_to_status_fn::<pb::AuthUserChangePasswordRequest>(context);
        let password = std::mem::take(&mut request.password);
        request.hashed_password = self.hash_password(context, password).await.map_err(to_status())?;
        let header = self.service.change(context, Change::UserChangePassword(request)).await;
        let header = header.map_err(to_status())?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> GrpcResult<pb::AuthUserGetResponse> {
        self.handle_unary(request, AuthService::user_get).await
    }

    async fn user_list(&self, request: Request<pb::AuthUserListRequest>) -> GrpcResult<pb::AuthUserListResponse> {
        self.handle_unary(request, |service, context, _| service.user_list(context))
            .await
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> GrpcResult<pb::AuthRoleGetResponse> {
        self.handle_unary(request, AuthService::role_get).await
    }

    async fn role_list(&self, request: Request<pb::AuthRoleListRequest>) -> GrpcResult<pb::AuthRoleListResponse> {
        self.handle_unary(request, |service, context, _| service.role_list(context))
            .await
    }

    async fn auth_disable(&self, request: Request<pb::AuthDisableRequest>) -> GrpcResult<pb::AuthDisableResponse> {
        let header = self.apply_auth_change(request, Change::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn user_delete(&self, request: Request<pb::AuthUserDeleteRequest>) -> GrpcResult<pb::AuthUserDeleteResponse> {
        let header = self.apply_auth_change(request, Change::UserDelete).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> GrpcResult<pb::AuthUserGrantRoleResponse> {
        let header = self.apply_auth_change(request, Change::UserGrantRole).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> GrpcResult<pb::AuthUserRevokeRoleResponse> {
        let header = self.apply_auth_change(request, Change::UserRevokeRole).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> GrpcResult<pb::AuthRoleAddResponse> {
        let header = self.apply_auth_change(request, Change::RoleAdd).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_delete(&self, request: Request<pb::AuthRoleDeleteRequest>) -> GrpcResult<pb::AuthRoleDeleteResponse> {
        let header = self.apply_auth_change(request, Change::RoleDelete).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> GrpcResult<pb::AuthRoleGrantPermissionResponse> {
        let header = self.apply_auth_change(request, Change::RoleGrantPermission).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> GrpcResult<pb::AuthRoleRevokePermissionResponse> {
        let header = self.apply_auth_change(request, Change::RoleRevokePermission).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}
