//! Users, roles and permissions.

use crate::client::Client;
use crate::error::ClientError;
use raft_core::error::Error;
use raft_core::store::auth::{AuthChange, AuthInfo, AuthQuery, Secret};
use raft_core::store::command::{Read, Write};
use raft_net::password;
use tokio::task::spawn_blocking;

impl Client {
    /// Changes users, roles or permissions. [`Client::add_user`] and [`Client::set_password`] hash
    /// a password for the changes that need one.
    ///
    /// # Errors
    /// [`Error::Auth`] if the change is impossible, or if authentication is on and the client is
    /// not an administrator.
    pub async fn change_auth(&self, change: AuthChange) -> Result<(), ClientError> {
        self.request(Write::Auth(change).into()).await.map(drop)
    }

    /// Adds a user. One without a password can log in only by client certificate.
    ///
    /// # Errors
    /// As [`Client::change_auth`].
    pub async fn add_user(&self, user: &str, password: Option<Secret>) -> Result<(), ClientError> {
        let password_hash = hash(password).await?;
        self.change_auth(AuthChange::AddUser { user: user.into(), password_hash }).await
    }

    /// Replaces or removes a user's password, which ends that user's log-ins by password.
    ///
    /// # Errors
    /// As [`Client::change_auth`].
    pub async fn set_password(
        &self,
        user: &str,
        password: Option<Secret>,
    ) -> Result<(), ClientError> {
        let password_hash = hash(password).await?;
        self.change_auth(AuthChange::SetPassword { user: user.into(), password_hash }).await
    }

    /// Asks about users or roles.
    ///
    /// # Errors
    /// [`Error::Auth`] if the user or role does not exist, or the client may not see it.
    pub async fn query_auth(&self, query: AuthQuery) -> Result<AuthInfo, ClientError> {
        self.call(Read::Auth(query)).await
    }
}

async fn hash(password: Option<Secret>) -> Result<Option<Secret>, Error> {
    let hashing = spawn_blocking(move || password.as_ref().map(password::hash));
    hashing.await.map_err(|_| Error::Overloaded { retry_after_ms: 1_000 })
}
