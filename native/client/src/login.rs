//! Logs a connection in.

use super::{ClientError, Connection, describe, unreachable};
use futures_util::SinkExt;
use raft_core::error::{AuthError, Error};
use raft_core::store::auth::{Name, Secret};
use raft_core::wire::{Credentials, Frame};
use raft_net::websocket::{self, Encoding, next_frame};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The credentials with which a client logs in on every new connection. Clones share the token of
/// the latest log-in, and the password is sent only when a node refuses that token.
#[derive(Clone, Debug)]
pub struct Login {
    password: Option<(Name, Secret)>,
    token: Arc<Mutex<Option<Secret>>>,
}

impl Login {
    /// Logs in as `user`. While authentication is off, the client goes on without a log-in.
    pub fn with_password(user: &str, password: Secret) -> Self {
        Self { password: Some((user.into(), password)), token: Arc::default() }
    }

    /// Logs in with a token, for as long as it is valid.
    pub fn with_token(token: Secret) -> Self {
        Self { password: None, token: Arc::new(Mutex::new(Some(token))) }
    }

    /// The user and the password, unless this logs in with a token.
    pub fn password(&self) -> Option<&(Name, Secret)> {
        self.password.as_ref()
    }

    fn token(&self) -> MutexGuard<'_, Option<Secret>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection {
    /// Logs in, unless authentication is off or the node has no users yet. If such a node later
    /// asks for a log-in, the caller must connect again.
    pub(super) async fn log_in(&mut self, address: &str, login: &Login) -> Result<(), ClientError> {
        let token = login.token().clone().map(Credentials::Token);
        let password = login.password.clone();
        let password = password.map(|(user, password)| Credentials::Password { user, password });
        let mut result = Ok(());
        for credentials in token.into_iter().chain(password) {
            let response = self.present(credentials).await;
            result = match response.map_err(|reason| unreachable(address, reason))? {
                Ok(token) => {
                    *login.token() = Some(token);
                    return Ok(());
                }
                Err(Error::Auth { reason: AuthError::NotEnabled } | Error::Incomplete) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        result
    }

    async fn present(&mut self, credentials: Credentials) -> Result<Result<Secret, Error>, String> {
        let frame = websocket::encode(&Frame::LogIn(credentials), Encoding::Binary);
        self.socket.send(frame).await.map_err(|error| error.to_string())?;
        match next_frame(&mut self.socket).await.map_err(describe)?.0 {
            Frame::LoggedIn(result) => Ok(result),
            Frame::Goodbye(error) => Err(error.to_string()),
            _ => Err("unexpected response to a log-in".to_owned()),
        }
    }
}
