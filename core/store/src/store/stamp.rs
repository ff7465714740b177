//! Records who made each revision, and when.
//!
//! The leader puts the time on which the voters agree into every command. The store keeps the
//! highest of these times, so the times of revisions never decrease, whatever the clocks do. While
//! that is far ahead of the commands, it counts as [unknown](UnixTime::is_unknown). No command
//! depends on any of these times.

use raft_kv_protocol::api::{Author, Command, Name, Stamp, UNDO_VERSION, Write};
use raft_kv_protocol::time::{CLOCK_TOLERANCE, UnixTime};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Authors that are no longer in use are forgotten only beyond this many.
const KNOWN_MIN: usize = 4_096;

/// The most memory of a known author apart from its name, in bytes.
const AUTHOR_BYTES: usize = 96;

fn heap_bytes(author: &Author) -> usize {
    AUTHOR_BYTES + author.name().map_or(0, |name| name.len())
}

/// Makes the stamps of a store. Only the times are replicated state.
#[derive(Clone, Debug, Default)]
pub(super) struct Stamps {
    /// The stamp of the command that is being applied, or else of the last one.
    pub(super) current: Stamp,
    /// The time in the last command that had one.
    pub(super) proposed_at: UnixTime,
    /// The one copy of each name, which versions and sessions share.
    known: Arc<BTreeSet<Arc<Author>>>,
    /// The memory of `known`.
    pub(super) known_bytes: usize,
    /// How many authors were in use when the others were last forgotten.
    in_use: usize,
}

impl Stamps {
    /// The time of the changes of `command`, in a cluster at this `version`.
    pub(super) fn time_for(&self, command: &Command, version: u32) -> UnixTime {
        let latest = self.current.time;
        let is_ahead = latest - command.time > CLOCK_TOLERANCE && command.time != UnixTime(0);
        if is_ahead && version >= UNDO_VERSION {
            latest.to_unknown()
        } else {
            latest.max(command.time)
        }
    }

    /// Makes the stamp for the changes of `command`, in a cluster at this `version`.
    pub(super) fn begin(&mut self, command: &Command, version: u32) {
        self.current.time = self.time_for(command, version);
        if command.time != UnixTime(0) && command.time != UnixTime::UNKNOWN {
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

    /// The user who sent the command that is being applied.
    pub(super) fn user(&self) -> Option<&Name> {
        self.current.author.as_ref()?.name()
    }

    /// Returns the shared copy of a user's name.
    pub(super) fn share_name(&mut self, name: &Name) -> Name {
        match self.user() {
            Some(current) if current == name => current.clone(),
            _ => self.share(Author::User(name.clone())).name().unwrap_or(name).clone(),
        }
    }

    /// Returns the shared copy of `author`.
    pub(super) fn share(&mut self, author: Author) -> Arc<Author> {
        if let Some(known) = self.known.get(&author) {
            return known.clone();
        }
        if self.known.len() >= KNOWN_MIN.max(2 * self.in_use) {
            let is_used = |author: &&Arc<Author>| {
                Arc::strong_count(author) > 1
                    || author.name().is_some_and(|name| Arc::strong_count(name) > 1)
            };
            self.known = Arc::new(self.known.iter().filter(is_used).cloned().collect());
            self.known_bytes = self.known.iter().map(|author| heap_bytes(author)).sum();
            self.in_use = self.known.len();
        }
        self.known_bytes += heap_bytes(&author);
        let author = Arc::new(author);
        Arc::make_mut(&mut self.known).insert(author.clone());
        author
    }
}
