//! Prepares a client's request to turn authentication on.
//!
//! The key that signs tokens must be unknown to every client, so the node replaces the one in the
//! request. It also keeps authentication off while root would have no way to log in.

use crate::replica::state::State;
use raft_kv_protocol::api::{AuthChange, ROOT, Secret, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Request;

/// What a node needs to turn authentication on, for [`Input::Login`](super::Input::Login).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginSetup {
    /// Random bytes from the operating system. The core's own generator is predictable.
    pub token_key: Secret,
    /// Whether authentication may be turned on while root has no password, as it may where a
    /// client's certificate can name a user.
    pub allows_root_without_password: bool,
}

/// The driver's latest [`LoginSetup`]. Without any, requests pass unchanged, which suits only a
/// driver whose clients cannot log in.
#[derive(Clone, Debug, Default)]
pub(super) struct Authentication {
    setup: Option<LoginSetup>,
    /// Whether its key is unused.
    is_fresh: bool,
}

impl Authentication {
    pub(super) fn set(&mut self, setup: LoginSetup) {
        self.setup = Some(setup);
        self.is_fresh = true;
    }

    pub(super) fn needs_key(&self) -> bool {
        !self.is_fresh
    }

    /// Gives `request` the node's key, if it turns authentication on.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if that would lock root out.
    pub(super) fn prepare(&mut self, state: &State, request: &mut Request) -> Result<(), Error> {
        let Request::Write { write: Write::Auth(AuthChange::Enable { token_key }), .. } = request
        else {
            return Ok(());
        };
        let Some(setup) = &self.setup else { return Ok(()) };
        let auth = state.store.auth();
        let lacks_password = auth.user(ROOT).is_some_and(|root| root.password_hash.is_none());
        if lacks_password && !setup.allows_root_without_password && !auth.is_enabled() {
            let reason = "root could not log in, because it has no password and the node takes no \
                          certificates; run raft-cli user passwd root first";
            return Err(Error::Invalid { reason: reason.to_owned() });
        }
        *token_key = setup.token_key.clone();
        self.is_fresh = false;
        Ok(())
    }
}
