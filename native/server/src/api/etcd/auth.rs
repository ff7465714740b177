//! The Auth service.

use super::backend::{Answer, Backend};
use super::{convert, errors};
use crate::api::auth::Remote;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_kv_backup::etcd_messages::{permission, permission_message};
use raft_kv_etcd_api::etcdserverpb::{self as pb, auth_server::Auth};
use raft_kv_net::password;
use raft_kv_protocol::api::{AuthChange, AuthInfo, AuthQuery, Caller, Read, Secret, Write};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::wire::Credentials;
use std::net::IpAddr;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Auth for Backend {
    async fn auth_enable(
        &self,
        _: Request<pb::AuthEnableRequest>,
    ) -> Answer<pb::AuthEnableResponse> {
        let header = self.change_auth(AuthChange::Enable { token_key: Secret::default() }).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        _: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let header = self.change_auth(AuthChange::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        _: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        // Anyone may ask. The store itself answers only an administrator or a node.
        let mut as_node = self.clone();
        as_node.context.caller = Caller::Node;
        let AuthInfo::Status { enabled, revision, .. } = as_node.query(AuthQuery::Status).await?
        else {
            return Err(errors::unexpected_reply());
        };
        let header = self.current_header();
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision: revision }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let remote = Remote::of(request.extensions()).clone();
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let credentials =
            Credentials::Password { user: name.as_str().into(), password: Secret::new(password) };
        let has_no_password =
            || self.api.auth.users().user(&name).is_some_and(|user| user.password_hash.is_none());
        match self.api.auth.log_in(&credentials, &remote).await {
            Ok((_, token)) => {
                let token = String::from_utf8_lossy(token.expose()).into_owned();
                Ok(Response::new(pb::AuthenticateResponse { header: self.current_header(), token }))
            }
            Err(Error::Auth { reason: AuthError::LoginFailed }) if has_no_password() => {
                Err(Status::unknown(
                    "auth: authentication failed, password was given for no password user",
                ))
            }
            Err(error) => Err(errors::status(error)),
        }
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Answer<pb::AuthUserAddResponse> {
        let ip = Remote::of(request.extensions()).ip;
        let pb::AuthUserAddRequest { name, password, options, hashed_password } =
            request.into_inner();
        let password = (!options.is_some_and(|it| it.no_password)).then_some(password);
        // etcd ignores a hash here, so that a user with only a hash gets the empty password.
        let password_hash = match password {
            Some(password) if password.is_empty() && !hashed_password.is_empty() => {
                Some(self.take_hash(&hashed_password).await?)
            }
            password => self.hash_password(ip, password).await?,
        };
        let header =
            self.change_auth(AuthChange::AddUser { user: name.into(), password_hash }).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Answer<pb::AuthUserGetResponse> {
        let roles = self.names(AuthQuery::User(request.into_inner().name.into())).await?;
        Ok(Response::new(pb::AuthUserGetResponse { header: self.current_header(), roles }))
    }

    async fn user_list(
        &self,
        _: Request<pb::AuthUserListRequest>,
    ) -> Answer<pb::AuthUserListResponse> {
        let users = self.names(AuthQuery::Users).await?;
        Ok(Response::new(pb::AuthUserListResponse { header: self.current_header(), users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let user = request.into_inner().name.into();
        let header = self.change_auth(AuthChange::DeleteUser { user }).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let ip = Remote::of(request.extensions()).ip;
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } =
            request.into_inner();
        let password = Some(password).filter(|password| !password.is_empty());
        let password_hash = match password {
            None if !hashed_password.is_empty() => Some(self.take_hash(&hashed_password).await?),
            password => self.hash_password(ip, password).await?,
        };
        let header =
            self.change_auth(AuthChange::SetPassword { user: name.into(), password_hash }).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let pb::AuthUserGrantRoleRequest { user, role } = request.into_inner();
        let change = AuthChange::GrantRole { user: user.into(), role: role.into() };
        let header = self.change_auth(change).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let pb::AuthUserRevokeRoleRequest { name, role } = request.into_inner();
        let change = AuthChange::RevokeRole { user: name.into(), role: role.into() };
        let header = self.change_auth(change).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Answer<pb::AuthRoleAddResponse> {
        let role = request.into_inner().name.into();
        let header = self.change_auth(AuthChange::AddRole { role }).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Answer<pb::AuthRoleGetResponse> {
        let query = AuthQuery::Role(request.into_inner().role.into());
        let AuthInfo::Permissions(permissions) = self.query(query).await? else {
            return Err(errors::unexpected_reply());
        };
        let perm = permissions.into_iter().map(permission_message).collect();
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.current_header(), perm }))
    }

    async fn role_list(
        &self,
        _: Request<pb::AuthRoleListRequest>,
    ) -> Answer<pb::AuthRoleListResponse> {
        let roles = self.names(AuthQuery::Roles).await?;
        Ok(Response::new(pb::AuthRoleListResponse { header: self.current_header(), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let role = request.into_inner().role.into();
        let header = self.change_auth(AuthChange::DeleteRole { role }).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let Some(permission) = perm.as_ref().and_then(permission) else {
            self.require_root().await?;
            return Err(errors::invalid("permission not given"));
        };
        let change = AuthChange::GrantPermission { role: name.into(), permission };
        let header = self.change_auth(change).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let keys = convert::key_range(convert::copied(&key), &range_end);
        let change = AuthChange::RevokePermission { role: role.into(), keys };
        let header = self.change_auth(change).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

impl Backend {
    async fn change_auth(&self, change: AuthChange) -> Result<Option<pb::ResponseHeader>, Status> {
        Ok(self.header(self.call(Write::Auth(change)).await?))
    }

    async fn query(&self, query: AuthQuery) -> Result<AuthInfo, Status> {
        self.call(Read::Auth(query)).await
    }

    async fn names(&self, query: AuthQuery) -> Result<Vec<String>, Status> {
        match self.query(query).await? {
            AuthInfo::Names(names) => Ok(names.iter().map(ToString::to_string).collect()),
            _ => Err(errors::unexpected_reply()),
        }
    }

    /// Decodes a `hashedPassword`, but only for a caller who may set one.
    async fn take_hash(&self, encoded: &str) -> Result<Secret, Status> {
        self.require_root().await?;
        let hash = STANDARD.decode(encoded).ok().map(Secret::new);
        hash.filter(password::is_usable).ok_or_else(|| {
            let cost = password::BCRYPT_COSTS.end();
            Status::invalid_argument(format!(
                "hashedPassword must be a bcrypt hash in base64, with a cost of at most {cost}"
            ))
        })
    }

    /// Hashes a new password, but only for a caller who may set one.
    async fn hash_password(
        &self,
        ip: IpAddr,
        password: Option<String>,
    ) -> Result<Option<Secret>, Status> {
        self.require_root().await?;
        let Some(password) = password else { return Ok(None) };
        let has_nul = password.contains('\0');
        let hash = self.api.auth.hash_password(ip, Secret::new(password)).await;
        hash.map(Some).map_err(|error| match error {
            Error::Invalid { .. } if !has_nul => {
                Status::unknown("bcrypt: password length exceeds 72 bytes")
            }
            error => errors::status(error),
        })
    }
}
