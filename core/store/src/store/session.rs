//! Client sessions, which make retries idempotent: a write sent twice takes effect once (thesis
//! §6.3).
//!
//! A client opens a session by choosing a random [`ClientId`] and setting `opened` to the commit
//! index from the node's `Welcome` frame. It numbers its writes and has one in flight at a time.
//! The session table caches each session's latest sequence number and response, and answers a retry
//! from that cache. It also keeps a digest of the write, and rejects another write that reuses the
//! sequence number.
//!
//! The table is bounded. When it is full, a batch of the least recently used sessions (by log
//! index) is evicted. A write from an unknown session is accepted only if the session was opened no
//! earlier than the last use of every evicted session. Otherwise it could be a retry from an
//! evicted session, and is rejected. Opening a session therefore needs no log entry, and eviction
//! never causes a write to be applied twice.

use crate::collections::cow_map::{CowMap, Place};
use crate::store::digest::Digest;
use crate::store::failure::Failure;
use raft_kv_protocol::api::{Name, Outcome, Session};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, Index, Sequence};
use raft_kv_protocol::raft::internal::injected::{Bug, injected};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A full table evicts one in this many sessions.
const EVICTION_DIVISOR: usize = 16;

/// The session table. It is replicated state, and part of every snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Sessions {
    by_client: CowMap<ClientId, CachedResponse>,
    /// The highest `last_used` of any evicted session.
    evicted_up_to: Index,
}

/// A session's latest write and its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CachedResponse {
    /// The write's log index.
    pub(crate) last_used: Index,
    pub(crate) sequence: Sequence,
    pub(crate) digest: Digest,
    pub(crate) result: Result<Outcome, Failure>,
    /// The user who sent the write. Nobody else gets its result.
    pub(crate) user: Option<Name>,
}

impl Sessions {
    /// Returns the result of a write that must not be executed, with the index at which that result
    /// arose: the cached one for a retry, or an error. For a new write at `index`, it returns
    /// the place for [`Sessions::record`] instead.
    #[inline(always)]
    pub(crate) fn cached(
        &self,
        session: &Session,
        user: Option<&Name>,
        digest: Digest,
        index: Index,
    ) -> Result<(Index, Result<Outcome, Error>), Option<Place>> {
        let found = self.by_client.locate(&session.client);
        let cached = match found {
            Some((_, known)) => match session.sequence.cmp(&known.sequence) {
                Ordering::Equal if known.user.as_ref() == user && known.digest == digest => {
                    Some((known.last_used, known.result.map_err(Error::from)))
                }
                Ordering::Equal | Ordering::Less => Some((index, Err(Error::SequencePassed))),
                Ordering::Greater => None,
            },
            None if session.opened < self.evicted_up_to => {
                Some((index, Err(Error::SessionExpired)))
            }
            None => None,
        };
        let cached = cached.filter(|_| !injected(Bug::AppliesTwice));
        cached.ok_or(found.map(|(place, _)| place))
    }

    /// Caches the response to a session's newest write. Evicts sessions if there are more than
    /// `limit`.
    #[inline]
    pub(crate) fn record(
        &mut self,
        (client, place): (ClientId, Option<Place>),
        response: CachedResponse,
        limit: usize,
    ) {
        let index = response.last_used;
        let is_new = self.by_client.insert_at(place, &client, |_, _| response).is_none();
        if is_new && self.len() > limit.max(1) {
            self.evict_oldest(index);
        }
    }

    /// Evicts the least recently used sessions. Evicting a batch amortizes the full scan, and saves
    /// a second index ordered by last use.
    ///
    /// The sessions of the entry at `index` stay, because further commands may share that entry.
    fn evict_oldest(&mut self, index: Index) {
        let mut uses: Vec<Index> =
            self.by_client.iter().map(|(_, known)| known.last_used).collect();
        let last_evicted = (uses.len() - 1) / EVICTION_DIVISOR;
        self.evicted_up_to = index.prev().min(*uses.select_nth_unstable(last_evicted).1);
        let old: Vec<ClientId> = self
            .by_client
            .iter()
            .filter(|(_, known)| known.last_used <= self.evicted_up_to)
            .map(|(client, _)| *client)
            .collect();
        for client in old {
            self.by_client.remove(&client);
        }
    }

    /// The sequence number and log index of each session's latest write, in client ID order.
    pub fn latest_writes(&self) -> impl Iterator<Item = (ClientId, Sequence, Index)> {
        self.by_client.iter().map(|(client, known)| (*client, known.sequence, known.last_used))
    }

    /// The number of sessions.
    pub fn len(&self) -> usize {
        self.by_client.len()
    }

    /// Whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }
}

/// Snapshot support.
impl Sessions {
    /// Creates an empty table whose evicted sessions were last used at or before `evicted_up_to`.
    pub(crate) fn new(evicted_up_to: Index) -> Self {
        Self { evicted_up_to, ..Self::default() }
    }

    /// The highest `last_used` of any evicted session.
    pub(crate) fn evicted_up_to(&self) -> Index {
        self.evicted_up_to
    }

    /// Iterates over the sessions after `client` (all if `None`), in client ID order.
    pub(crate) fn after(
        &self,
        client: Option<ClientId>,
    ) -> impl Iterator<Item = (ClientId, &CachedResponse)> {
        let sessions = self.by_client.iter_after(client.as_ref());
        sessions.map(|(client, known)| (*client, known))
    }

    pub(crate) fn by_client(&self) -> &CowMap<ClientId, CachedResponse> {
        &self.by_client
    }

    /// Adds, replaces or removes a session, as a journal says.
    pub(crate) fn restore(&mut self, client: ClientId, response: Option<CachedResponse>) {
        match response {
            Some(response) => self.by_client.insert(client, response),
            None => self.by_client.remove(&client),
        };
    }

    /// Appends a session. Returns `false` if `client` is out of order, or if the session should
    /// have been evicted.
    pub(crate) fn push(&mut self, client: ClientId, response: CachedResponse) -> bool {
        let follows = self.by_client.last().is_none_or(|(last, _)| *last < client);
        let belongs = follows && response.last_used > self.evicted_up_to;
        if belongs {
            self.by_client.insert(client, response);
        }
        belongs
    }
}
