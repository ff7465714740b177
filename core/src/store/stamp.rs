//! Records who made each revision, and when.
//!
//! The leader puts its wall clock into every command. The store keeps the highest of these times,
//! so the times of revisions never decrease, whatever the clocks do. No command depends on them.

use crate::store::auth::Name;
use crate::store::command::{Command, Write};
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many authors are remembered, so that their versions can share one copy of the name.
const KNOWN_MAX: usize = 4_096;

/// The time and the author of a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// When the leader proposed it. 0 if it comes from etcd or from raft-kv 0.2.
    pub time: UnixTime,
    /// `None` for a client with neither a log-in nor a certificate, or if the author is unknown.
    pub author: Option<Arc<Author>>,
}

/// What has caused a revision. Variant order is part of the snapshot format: only append.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Author {
    /// A user or, while authentication is off, the name in a client's certificate.
    User(Name),
    /// The expiry of a lease.
    LeaseExpiry,
}

impl Stamp {
    /// The approximate encoded size in bytes.
    pub(crate) fn size(&self) -> usize {
        12 + if let Some(Author::User(name)) = self.author.as_deref() { name.len() } else { 0 }
    }
}

/// Makes the stamps of a store. Only the times are replicated state.
#[derive(Clone, Debug, Default)]
pub(super) struct Stamps {
    /// The stamp of the command that is being applied, or else of the last one.
    pub(super) current: Stamp,
    /// The time in the last command that had one.
    pub(super) proposed_at: UnixTime,
    known: Arc<BTreeSet<Arc<Author>>>,
}

impl Stamps {
    /// Makes the stamp for the changes of `command`.
    pub(super) fn begin(&mut self, command: &Command) {
        self.current.time = self.current.time.max(command.time);
        if command.time != UnixTime(0) {
            self.proposed_at = command.time;
        }
        let author = match command.write {
            Write::Tick => Some(Author::LeaseExpiry),
            _ => command.caller.name().cloned().map(Author::User),
        };
        if self.current.author.as_deref() != author.as_ref() {
            self.current.author = author.map(|author| self.share(author));
        }
    }

    /// Returns the shared copy of `author`.
    pub(super) fn share(&mut self, author: Author) -> Arc<Author> {
        if let Some(known) = self.known.get(&author) {
            return known.clone();
        }
        if self.known.len() >= KNOWN_MAX {
            self.known = Arc::default();
        }
        let author = Arc::new(author);
        Arc::make_mut(&mut self.known).insert(author.clone());
        author
    }
}
