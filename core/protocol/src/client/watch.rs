//! Watches that move between nodes without losing or repeating a change.

use crate::api::{KeyChange, Read, Txn, Watch, WatchEvent, WatchResponse};
use crate::error::Error;
use crate::request::Request;
use crate::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// Joins the responses of one watch into whole revisions, and knows the first revision that it has
/// not delivered.
#[derive(Clone, Debug)]
pub struct WatchCursor {
    /// Its `from_revision` follows the deliveries.
    watch: Watch,
    /// Whether the current node has created the watch, and has not ended it.
    is_created: bool,
    /// The changes received so far of a revision that may continue.
    held: Vec<Arc<KeyChange>>,
}

impl WatchCursor {
    /// Starts at the watch's `from_revision`, or else after the revision at which a node first
    /// creates it.
    pub fn new(watch: Watch) -> Self {
        Self { watch, is_created: false, held: Vec::new() }
    }

    /// Returns the watch to create, at the first node or any later one. The responses to an earlier
    /// one must no longer be passed in.
    pub fn resume(&mut self) -> Watch {
        (self.is_created, self.held) = (false, Vec::new());
        self.watch.clone()
    }

    /// Handles a response for this watch or its whole stream, and returns the changes of the
    /// revisions that it completes.
    ///
    /// # Errors
    ///
    /// The reason why the node has ended the watch. If it [is retriable](Error::is_retriable), the
    /// watch can resume at another node.
    pub fn accept(&mut self, response: WatchResponse) -> Result<Vec<Arc<KeyChange>>, Error> {
        let next = &mut self.watch.from_revision;
        match response.event {
            WatchEvent::Created { .. } => {
                self.is_created = true;
                next.get_or_insert(response.revision.next());
            }
            WatchEvent::Changes { changes, partial, .. } => return Ok(self.join(changes, partial)),
            // Without this, an idle watch would resume at a revision that may be compacted by then.
            WatchEvent::Progress { .. } if self.is_created && self.held.is_empty() => {
                *next = Some(response.revision.next()).max(*next);
            }
            WatchEvent::Compacted { compact_revision, .. } => {
                self.is_created = false;
                return Err(Error::Compacted { compact_revision });
            }
            WatchEvent::Rejected { error, .. } | WatchEvent::Ended { error, .. } => {
                self.is_created = false;
                return Err(error);
            }
            WatchEvent::Progress { .. } | WatchEvent::Canceled { .. } => {}
        }
        Ok(Vec::new())
    }

    fn join(&mut self, changes: Vec<Arc<KeyChange>>, partial: bool) -> Vec<Arc<KeyChange>> {
        let revision = |change: &Arc<KeyChange>| change.item.mod_revision;
        self.held.extend(changes);
        let open = self.held.last().filter(|_| partial).map(revision);
        let complete = self.held.partition_point(|change| Some(revision(change)) != open);
        let Some(last) = self.held[..complete].last() else { return Vec::new() };
        self.watch.from_revision = Some(revision(last).next());
        let incomplete = self.held.split_off(complete);
        std::mem::replace(&mut self.held, incomplete)
    }
}

/// Tests whether the node behind a connection with watches is up to date.
///
/// An idle watch looks the same as one whose node is paused or cut off from the leader. A
/// linearizable read tells them apart.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    timeout: Duration,
    deadline: Instant,
    is_unanswered: bool,
}

/// What the driver of a [`Probe`] must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    /// Send [`Probe::request`] once, and request a progress report for each watch.
    Send,
    /// Resume the watches at another node.
    MoveOn,
}

impl Probe {
    /// The time between a successful probe and the next one.
    const INTERVAL: Duration = Duration::from_millis(500);

    /// Starts probing a new connection, whose node gets `timeout` for each response.
    pub fn new(now: Instant, timeout: Duration) -> Self {
        Self { timeout, deadline: now, is_unanswered: false }
    }

    /// A linearizable read that returns the store's revision, and needs no permission on any key.
    pub fn request() -> Request {
        Read::Txn(Txn::default()).into()
    }

    /// When to call [`Probe::poll`] next.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the action that is due, if any.
    pub fn poll(&mut self, now: Instant) -> Option<ProbeAction> {
        if now < self.deadline {
            return None;
        }
        if self.is_unanswered {
            return Some(ProbeAction::MoveOn);
        }
        (self.is_unanswered, self.deadline) = (true, now + self.timeout);
        Some(ProbeAction::Send)
    }

    /// Handles the response to the read.
    pub fn on_response(&mut self, now: Instant, is_ok: bool) {
        self.is_unanswered = !is_ok;
        self.deadline = if is_ok { now + Self::INTERVAL } else { now };
    }

    /// Extends the timeout when changes or a part of a large message have been transferred,
    /// because the read or its response may be queued behind them.
    pub fn on_transfer(&mut self, now: Instant) {
        if self.is_unanswered {
            self.deadline = now + self.timeout;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Item, KeyRange};
    use crate::id::Revision;

    #[test]
    fn probe_is_repeated_after_a_success_and_leaves_the_node_after_a_failure() {
        for (is_ok, next) in [(true, ProbeAction::Send), (false, ProbeAction::MoveOn)] {
            let mut probe = Probe::new(Instant(0), Duration::from_secs(1));
            assert_eq!(probe.poll(Instant(0)), Some(ProbeAction::Send));
            probe.on_response(Instant(1), is_ok);
            assert_eq!(probe.poll(probe.deadline()), Some(next));
        }
    }

    fn cursor(from: u64) -> WatchCursor {
        let watch = Watch::new(KeyRange::Key("key".into()));
        WatchCursor::new(Watch { from_revision: Some(Revision(from)), ..watch })
    }

    /// Feeds changes at these revisions to `cursor`, and returns the revisions that it delivers.
    fn feed(cursor: &mut WatchCursor, revisions: &[u64], partial: bool) -> Vec<u64> {
        let change = |revision: &u64| {
            let (create_revision, mod_revision) = (Revision(0), Revision(*revision));
            let (key, value, lease) = ("key".into(), None, None);
            let item = Item { key, value, create_revision, mod_revision, version: 0, lease };
            Arc::new(KeyChange { item, previous: None })
        };
        let changes = revisions.iter().map(change).collect();
        let event = WatchEvent::Changes { id: 0, changes, partial };
        let delivered = cursor.accept(WatchResponse { revision: Revision(99), event }).unwrap();
        delivered.iter().map(|change| change.item.mod_revision.0).collect()
    }

    #[test]
    fn partial_revision_is_held_back_and_delivered_once_after_a_resume() {
        let mut cursor = cursor(2);
        assert_eq!(feed(&mut cursor, &[2, 3, 3], true), [2]);
        assert_eq!(feed(&mut cursor, &[3], true), [0; 0]);
        assert_eq!(cursor.resume().from_revision, Some(Revision(3)));
        assert_eq!(feed(&mut cursor, &[3, 3, 3, 3], true), [0; 0]);
        assert_eq!(feed(&mut cursor, &[], false), [3, 3, 3, 3]);
        assert_eq!(cursor.resume().from_revision, Some(Revision(4)));
    }

    #[test]
    fn progress_moves_only_a_created_watch_and_only_forwards() {
        let (progress, created) =
            (WatchEvent::Progress { id: None }, WatchEvent::Created { id: 0 });
        let mut cursor = cursor(5);
        for (event, revision, next) in
            [(&progress, 7, 5), (&created, 7, 5), (&progress, 8, 9), (&progress, 6, 9)]
        {
            let (revision, event) = (Revision(revision), event.clone());
            cursor.accept(WatchResponse { revision, event }).unwrap();
            assert_eq!(cursor.watch.from_revision, Some(Revision(next)));
        }
    }

    #[test]
    fn progress_of_the_stream_does_not_move_a_watch_that_has_ended() {
        let mut cursor = cursor(5);
        let ended = WatchEvent::Ended { id: 0, error: Error::Unavailable };
        for event in [WatchEvent::Created { id: 0 }, ended, WatchEvent::Progress { id: None }] {
            _ = cursor.accept(WatchResponse { revision: Revision(7), event });
        }
        assert_eq!(cursor.resume().from_revision, Some(Revision(5)));
    }
}
