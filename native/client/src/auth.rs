//! Users, roles and permissions.

use crate::client::Client;
use crate::error::ClientError;
use raft_kv_protocol::api::{AuthChange, AuthInfo, AuthQuery, Read, Write};
#[cfg(feature = "passwords")]
use {crate::Error, crate::Secret, raft_kv_net::password, tokio::task::spawn_blocking};

impl Client {
    /// Changes users, roles or permissions. With the feature `passwords`, `add_user` and
    /// `set_password` hash a password for the changes that need one.
    ///
    /// # Errors
    /// [`Error::Auth`](crate::Error::Auth) if the change is impossible, or if authentication is on
    /// and the client is not an administrator.
    pub async fn change_auth(&self, change: AuthChange) -> Result<(), ClientError> {
        self.request(Write::Auth(change).into()).await.map(drop)
    }

    /// Asks about users or roles.
    ///
    /// # Errors
    /// [`Error::Auth`](crate::Error::Auth) if the user or role does not exist, or the client may
    /// not see it.
    pub async fn query_auth(&self, query: AuthQuery) -> Result<AuthInfo, ClientError> {
        self.call(Read::Auth(query)).await
    }
}

#[cfg(feature = "passwords")]
impl Client {
    /// Adds a user. One without a password can log in only by client certificate.
    ///
    /// # Errors
    /// As [`Client::change_auth`], or [`Error::Invalid`] if the password exceeds 72 bytes.
    pub async fn add_user(&self, user: &str, password: Option<Secret>) -> Result<(), ClientError> {
        let password_hash = self.hash(password).await?;
        self.change_auth(AuthChange::AddUser { user: user.into(), password_hash }).await
    }

    /// Replaces or removes a user's password, which ends that user's log-ins by password.
    ///
    /// # Errors
    /// As [`Client::add_user`].
    pub async fn set_password(
        &self,
        user: &str,
        password: Option<Secret>,
    ) -> Result<(), ClientError> {
        let password_hash = self.hash(password).await?;
        self.change_auth(AuthChange::SetPassword { user: user.into(), password_hash }).await
    }

    /// Hashes a password with the cost that the cluster asks for.
    async fn hash(&self, password: Option<Secret>) -> Result<Option<Secret>, ClientError> {
        let Some(password) = password else { return Ok(None) };
        let bcrypt_cost = match self.query_auth(AuthQuery::Status).await? {
            AuthInfo::Status { bcrypt_cost, .. } => bcrypt_cost,
            _ => None,
        };
        let hashing = spawn_blocking(move || password::hash(&password, bcrypt_cost));
        Ok(Some(hashing.await.map_err(|_| Error::Overloaded { retry_after_ms: 1_000 })??))
    }
}
