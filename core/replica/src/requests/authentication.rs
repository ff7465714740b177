//! Prepares a client's request to turn authentication on.
//!
//! The key that signs tokens must be unknown to every client, so the node replaces the one in the
//! request. It also keeps authentication off while root would have no way to log in.

use crate::state::State;
use raft_kv_protocol::api::{AuthChange, ROOT, Secret, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Request;

/// What a node needs to turn authentication on, for [`Input::Login`](crate::Input::Login).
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
pub(crate) struct Authentication {
    setup: Option<LoginSetup>,
    /// How many requests have been given a key from it.
    uses: u64,
}

impl Authentication {
    pub(crate) fn set(&mut self, setup: LoginSetup) {
        self.setup = Some(setup);
        self.uses = 0;
    }

    pub(crate) fn needs_key(&self) -> bool {
        self.setup.is_none() || self.uses > 0
    }

    /// Gives `request` the node's key, if it turns authentication on.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if that would lock root out.
    pub(crate) fn prepare(&mut self, state: &State, request: &mut Request) -> Result<(), Error> {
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
        // Several such requests can arrive before the driver renews the key, and a token must not
        // outlive the one that has enabled it.
        let mut key = setup.token_key.expose().to_vec();
        key.iter_mut().zip(self.uses.to_le_bytes()).for_each(|(byte, count)| *byte ^= count);
        *token_key = Secret::new(key);
        self.uses += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::elected;

    #[test]
    fn requests_of_one_batch_get_different_keys() {
        let (replica, mut authentication) = (elected(Vec::new()), Authentication::default());
        let token_key = Secret::new("random bytes");
        authentication.set(LoginSetup { token_key, allows_root_without_password: true });
        assert!(!authentication.needs_key());
        let [first, second] = [(); 2].map(|()| {
            let mut request =
                Write::Auth(AuthChange::Enable { token_key: Secret::default() }).into();
            authentication.prepare(&replica.state, &mut request).unwrap();
            request
        });
        assert!(first != second && authentication.needs_key());
    }
}
