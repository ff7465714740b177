//! Permission checks for the requests that are neither applied from the log nor read from the
//! store.

use crate::error::{ConfChangeError, Error};
use crate::id::Index;
use crate::raft::message::Payload;
use crate::replica::Replica;
use crate::replica::pending::Origin;
use crate::replica::requests::OVERLOADED;
use crate::request::{Applied, Request};
use crate::store::auth::Caller;
use crate::store::command::{Command, Write};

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

    /// Decides on a write that was not permitted when it arrived. The store now has every change
    /// that was acknowledged by then, so a refusal is linearizable without a log entry.
    pub(super) fn recheck_write(&mut self, origin: Origin, command: Command, count_replicas: bool) {
        let Err(reason) = self.store.authorize_write(&command.caller, &command.write) else {
            if self.pending.non_read_count() + self.writes.len() >= self.config.limits.requests_max
            {
                return self.respond(origin, Err(OVERLOADED));
            }
            return self.submit_write_later(origin, command, count_replicas);
        };
        // The caller may have lost the permission after an earlier attempt was executed. Such a
        // retry gets the same response as from `Store::apply`.
        let Command { session, write, caller, .. } = command;
        let session = session.filter(|_| self.store.auth().require_login(&caller).is_ok());
        match session.and_then(|session| self.store.cached_outcome(&session, &caller, &write)) {
            None => self.respond(origin, Err(reason.into())),
            Some(_) if write.needs_history() => self.respond(origin, Err(Error::OutcomeUnknown)),
            Some((index, outcome)) => {
                let txn = if let Write::Txn(txn) = write { Some(txn) } else { None };
                self.complete_write(origin, Applied { index, outcome, replicas: None }, txn);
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
