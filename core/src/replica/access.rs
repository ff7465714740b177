//! Permission checks for the requests that are neither applied from the log nor read from the
//! store.

use crate::error::{ConfChangeError, Error};
use crate::id::Index;
use crate::raft::message::Payload;
use crate::replica::Replica;
use crate::request::Request;
use crate::store::auth::Caller;
use crate::store::command::Command;

impl Replica {
    /// Checks that `caller` may ask for the status, or change the membership, the leader or the
    /// cluster version.
    pub(super) fn authorize(&self, caller: &Caller, request: &Request) -> Result<(), Error> {
        let auth = self.store.auth();
        match request {
            // The store checks these when it executes them.
            Request::Read { .. } | Request::Write { .. } => Ok(()),
            // The local state decides, so that the status needs no quorum.
            Request::Status => Ok(auth.require_login(caller)?),
            // Any other node only names the leader.
            _ if *caller == Caller::Node || self.raft.leader() != Some(self.config.id) => Ok(()),
            Request::Change { .. } | Request::Transfer { .. } | Request::Finalize { .. } => {
                if self.has_inherited_auth_change() {
                    return Err(Error::Refused { reason: ConfChangeError::TermNotCommitted });
                }
                Ok(auth.require_root(caller)?)
            }
        }
    }

    /// Whether this leader has yet to apply a change to users or roles that an earlier leader may
    /// have acknowledged.
    fn has_inherited_auth_change(&self) -> bool {
        let entries = (self.applied.index.0 + 1..).map_while(|at| self.raft.log().entry(Index(at)));
        entries.take_while(|entry| entry.term < self.raft.term()).any(|entry| {
            let Payload::Command(bytes) = &entry.payload else { return false };
            Command::decode_auth(bytes).is_some()
        })
    }
}
