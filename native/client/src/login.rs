//! A client's credentials.

use raft_kv_protocol::api::{Name, Secret};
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

    pub(crate) fn token(&self) -> MutexGuard<'_, Option<Secret>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
