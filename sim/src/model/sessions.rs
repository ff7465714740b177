//! The model's deduplication of retried writes (thesis §6.3).

use raft_kv_protocol::api::{AuthChange, Name, Session, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::Response;

/// The sessions that the store must remember.
#[derive(Clone, Debug)]
pub(super) struct Sessions {
    pub(super) limit: usize,
    /// Each session's latest write with its log index, response and user, oldest first.
    latest: Vec<(Session, Index, Response, Option<Name>, Write)>,
    /// The index of the latest write of any evicted session.
    forgotten: Index,
}

impl Default for Sessions {
    fn default() -> Self {
        Self { limit: 100_000, latest: Vec::new(), forgotten: Index(0) }
    }
}

impl Sessions {
    pub(super) fn len(&self) -> usize {
        self.latest.len()
    }

    /// The response to a write that must not be executed, or `None` for a new write.
    pub(super) fn known_response(
        &self,
        session: Session,
        write: &Write,
        user: Option<&Name>,
    ) -> Option<Response> {
        match self.latest.iter().find(|(known, ..)| known.client == session.client) {
            Some((known, _, response, owner, first)) if known.sequence == session.sequence => {
                Some(if owner.as_ref() == user && is_retry(first, write) {
                    response.clone()
                } else {
                    Err(Error::SequencePassed)
                })
            }
            Some((known, ..)) => {
                (known.sequence > session.sequence).then_some(Err(Error::SequencePassed))
            }
            None => (session.opened < self.forgotten).then_some(Err(Error::SessionExpired)),
        }
    }

    /// Records an executed write. A new session beyond the limit evicts the oldest sixteenth, and
    /// whichever have shared an entry with those. The sessions of the present entry stay.
    pub(super) fn record(
        &mut self,
        session: Session,
        write: &Write,
        user: Option<&Name>,
        index: Index,
        response: Response,
    ) {
        let before = self.len();
        self.latest.retain(|(known, ..)| known.client != session.client);
        self.latest.push((session, index, response, user.cloned(), write.clone()));
        if self.len() > before && self.len() > self.limit.max(1) {
            self.forgotten = self.latest[self.len().div_ceil(16) - 1].1.min(index.prev());
            self.latest.retain(|(_, used_at, ..)| *used_at > self.forgotten);
        }
    }
}

/// Attempts to enable authentication differ in their token keys.
pub(crate) fn is_retry(first: &Write, second: &Write) -> bool {
    first == second
        || [first, second].iter().all(|it| matches!(it, Write::Auth(AuthChange::Enable { .. })))
}
