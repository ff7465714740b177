//! A client's credentials.

use raft_kv_protocol::api::{Name, Secret};
use raft_kv_protocol::wire::Credentials;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The credentials with which a client logs in on every new connection. Clones share the token of
/// the latest log-in, and the password is sent only when a node refuses that token.
#[derive(Clone, Debug)]
pub struct Login {
    password: Option<(Name, Secret)>,
    /// The secret of [`Credentials::DataDirectory`].
    proof: Option<Secret>,
    token: Arc<Mutex<Option<Secret>>>,
}

impl Login {
    /// Logs in as `user`. While authentication is off, the client goes on without a log-in.
    pub fn with_password(user: &str, password: Secret) -> Self {
        Self { password: Some((user.into(), password)), proof: None, token: Arc::default() }
    }

    /// Logs in with a token, for as long as it is valid.
    pub fn with_token(token: Secret) -> Self {
        Self { password: None, proof: None, token: Arc::new(Mutex::new(Some(token))) }
    }

    /// Logs in as `root` at the node whose data directory [proves](Credentials::DataDirectory) this
    /// secret, and with that node's token at the others.
    pub fn with_data_directory(secret: Secret) -> Self {
        Self { password: None, proof: Some(secret), token: Arc::default() }
    }

    /// What to present, until a node accepts one.
    pub(crate) fn credentials(&self) -> impl Iterator<Item = Credentials> + use<> {
        let token = self.token().clone().map(Credentials::Token);
        let password = self.password.clone();
        let password = password.map(|(user, password)| Credentials::Password { user, password });
        [token, password, self.proof.clone().map(Credentials::DataDirectory)].into_iter().flatten()
    }

    /// The user and the password, unless this logs in with a token.
    pub fn password(&self) -> Option<&(Name, Secret)> {
        self.password.as_ref()
    }

    pub(crate) fn token(&self) -> MutexGuard<'_, Option<Secret>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
