//! Moves the cursors of synced and lagging watches, and sends what they find.

use crate::fair::{Demand, Holder};
use crate::store::Store;
use crate::store::accounts::Accounts;
use crate::store::version::Position;
use crate::store::watch::draft::Draft;
use crate::store::watch::index::check_work;
use crate::store::watch::stream::{LargeRevision, Stream};
use crate::store::watch::{Responses, WatcherId, Watchers, report_progress};
use raft_kv_protocol::api::{Item, WatchEvent, WatchId};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Revision, Ticket};

/// The work of a turn or a response, apart from its changes.
const FIXED_WORK: usize = 8;

/// Once the shared cursor is late by this many dispatches, it stops serving the changes that have
/// more than [`CROWD_MAX`] watches. Those watches then lag, and take fair turns.
const LATE_DISPATCHES_MAX: usize = 32;

/// See [`LATE_DISPATCHES_MAX`].
const CROWD_MAX: usize = 16;

fn size_of_all(changes: &[Draft]) -> usize {
    changes.iter().map(Draft::size).sum()
}

/// Removes the changes from `revision` on, and returns their size.
fn truncate(changes: &mut Vec<Draft>, revision: Revision) -> usize {
    let kept = changes.partition_point(|change| change.revision() < revision);
    changes.drain(kept..).map(|change| change.size()).sum()
}

impl Stream {
    /// What a response with these changes needs, if it is not going to wait.
    fn demand(&self, ticket: Ticket, changes: &[Draft]) -> Demand {
        let bytes = size_of_all(changes) + 2 * (1 + changes.len()) * Item::OVERHEAD_BYTES;
        let holder = Holder::Changes(ticket);
        let flow = self.flow;
        Demand { holder, flow, bytes, revision_bytes: 0, may_wait: false }
    }

    /// Continues to measure a large revision.
    fn measure(
        &mut self,
        from: Position,
        mut bytes: usize,
        store: &Store,
        limits: &Limits,
        length_of: impl Fn(&Draft) -> usize,
    ) {
        let end = Position::after(from.revision);
        let watcher = self.watchers.get_mut(&self.turn).expect("a lagging watch exists");
        let (next, work) = watcher.find_changes(store, from..end, limits, |_, change| {
            bytes = bytes.saturating_add(length_of(&change));
            end
        });
        self.turn_work = FIXED_WORK + work;
        self.large = Some(if next < end {
            LargeRevision::Measuring { next, bytes }
        } else {
            LargeRevision::Measured { bytes }
        });
    }

    /// Collects the next changes before `end` for the watch whose turn it is. Returns them with the
    /// position after them, or `None` if a revision has to be measured first.
    fn collect(
        &mut self,
        end: Position,
        store: &Store,
        limits: &Limits,
    ) -> Option<(Vec<Draft>, Position)> {
        let watcher = self.watchers.get_mut(&self.turn).expect("a lagging watch exists");
        let end = if self.large.is_some() { Position::after(watcher.next.revision) } else { end };
        let mut changes = Vec::new();
        let mut bytes = 0;
        let (next, work) =
            watcher.find_changes(store, watcher.next..end, limits, |position, change| {
                bytes += change.size();
                changes.push(change);
                if self.unacknowledged_bytes + bytes >= limits.watch_window_bytes {
                    position
                } else if self.response_bytes_max.is_some_and(|max| bytes >= max) {
                    Position::after(position.revision)
                } else {
                    end
                }
            });
        self.turn_work = FIXED_WORK + work;
        if self.large.is_some() || truncate(&mut changes, next.revision) == 0 {
            Some((changes, next))
        } else if next.revision > watcher.next.revision {
            Some((changes, Position::start_of(next.revision)))
        } else {
            self.large = Some(LargeRevision::Measuring { next: watcher.next, bytes: 0 });
            None
        }
    }

    /// Gives a lagging watch its turn. Returns its new position, if it has moved.
    fn take_turn(
        &mut self,
        (ticket, end): (Ticket, Position),
        store: &Store,
        limits: &Limits,
        accounts: &mut dyn Accounts,
        out: &mut Responses,
    ) -> Option<Position> {
        if let Some(LargeRevision::Measuring { next, bytes }) = self.large {
            self.measure(next, bytes, store, limits, |draft| {
                accounts.change_bytes(ticket, &draft.change, draft.cold_bytes())
            });
            return None;
        }
        let (changes, next) = self.collect(end, store, limits)?;
        if let Some(purged) = changes.iter().find(|draft| draft.change.item.is_purged()) {
            let mut later = store.mvcc.history().iter_from(Position::start_of(purged.revision()));
            let watcher = self.watchers.get_mut(&self.turn).expect("a lagging watch exists");
            watcher.erased_at = later.find_map(|change| change.new.erased_at());
            return None;
        }
        let partial = self.large.is_some() && next.sub > 0;
        if changes.is_empty() && (partial || self.large.is_none()) {
            return Some(next);
        }
        let mut demand = self.demand(ticket, &changes);
        if let (Some(LargeRevision::Measured { bytes }), true) = (self.large, partial) {
            demand.revision_bytes = bytes;
        }
        // A response with several revisions is made smaller instead of waiting.
        let revision = Draft::revision;
        demand.may_wait = changes.first().map(revision) == changes.last().map(revision);
        if !accounts.reserve(demand) {
            (self.response_bytes_max, self.awaits_memory) = (Some(0), demand.may_wait);
            return None;
        }
        let bytes = size_of_all(&changes);
        self.response_bytes_max = self.response_bytes_max.map(|max| max.max(2 * bytes));
        self.large = partial.then_some(LargeRevision::Sending);
        self.unacknowledged_bytes += bytes;
        // The search may have stopped within a revision of which this response has nothing.
        let revision = if partial { next.revision } else { next.revision.prev() };
        self.send_changes((ticket, self.turn), changes, (revision, partial), store, out);
        Some(next)
    }

    fn next_lagging(&self) -> Option<WatchId> {
        self.lagging.range(self.turn..).next().or(self.lagging.first()).copied()
    }
}

impl Watchers {
    /// Delivers new changes, lets lagging watches catch up, and sends the progress reports that are
    /// due. The work is bounded by [`Limits::watch_work_max`].
    pub fn dispatch(
        &mut self,
        store: &Store,
        limits: &Limits,
        accounts: &mut dyn Accounts,
        out: &mut Responses,
    ) {
        self.discarded.drain(..).for_each(|stream| accounts.discard(stream));
        self.end_denied(store, out);
        if self.count > 0 {
            self.advance_cursor(store, limits);
        }
        for id in std::mem::take(&mut self.dirty) {
            self.flush(id, store, limits, accounts, out);
            self.await_load(id.0);
        }
        self.catch_up(store, limits, accounts, out);
        // Reports follow the flush, so they never overtake the changes they cover (etcd #15220).
        self.awaiting_progress.retain(|ticket| {
            let stream = self.streams.get_mut(ticket);
            stream.is_some_and(|stream| !report_progress(*ticket, stream, self.cursor, out))
        });
    }

    /// Adds the changes at the shared cursor to the batches of the synced watches.
    fn advance_cursor(&mut self, store: &Store, limits: &Limits) {
        let mut work = 0;
        let mut matches = Vec::new();
        for change in store.mvcc.history().iter_from(self.cursor) {
            let position = change.position();
            // Stopping within a revision makes its watches lag, so that is put off.
            if work >= limits.watch_work_max * if position.sub == 0 { 1 } else { 2 } {
                self.cursor = position;
                self.late_dispatches += 1;
                return;
            }
            work += change.new.work();
            self.index.for_each_candidate(&change.new.key, |id| matches.push(id));
            let is_crowded =
                self.late_dispatches > LATE_DISPATCHES_MAX && matches.len() > CROWD_MAX;
            // Built on demand, without and with the previous item.
            let mut shared = [None, None];
            for (ticket, id) in matches.drain(..) {
                let stream = self.streams.get_mut(&ticket).expect("an indexed watch exists");
                let is_sending_pieces = matches!(stream.large, Some(LargeRevision::Sending));
                let can_send = stream.can_send(limits) && !is_sending_pieces;
                let watcher = stream.watchers.get_mut(&id).expect("an indexed watch exists");
                let keys = &watcher.watch.keys;
                let key = change.new.key.as_bytes();
                let check = check_work(keys, key);
                // A comparison for which this dispatch has no time is left to the watch's own turn.
                let must_lag = is_crowded || (check > 0 && work >= 2 * limits.watch_work_max);
                let is_wanted = !must_lag
                    && watcher.wants(position, change)
                    && (check == 0 || keys.contains(key));
                work += check;
                if must_lag || (is_wanted && (!can_send || change.new.erased_at().is_some())) {
                    // This is not counted, because it took a turn or a request to become synced.
                    self.fall_behind((ticket, id), position.revision, limits);
                    continue;
                }
                work += 1;
                if is_wanted {
                    let with_previous = watcher.wants_previous(position.revision);
                    let shared = shared[usize::from(with_previous)]
                        .get_or_insert_with(|| Draft::of(change, with_previous, &store.values));
                    stream.unacknowledged_bytes += shared.size();
                    self.dirty.extend(watcher.batch.is_empty().then_some((ticket, id)));
                    watcher.batch.push(shared.clone());
                }
            }
        }
        (self.cursor, self.late_dispatches) = (store.mvcc.head(), 0);
    }

    /// Makes a watch lag from `revision` on, and takes those changes out of its batch.
    fn fall_behind(&mut self, (ticket, id): WatcherId, revision: Revision, limits: &Limits) {
        let stream = self.streams.get_mut(&ticket).expect("the watch exists");
        let watcher = stream.watchers.get_mut(&id).expect("the watch exists");
        let start = Position::start_of(revision);
        let taken = truncate(&mut watcher.batch, revision);
        watcher.next = if taken > 0 { start } else { watcher.next.max(start) };
        watcher.is_lagging = true;
        self.index.remove(&watcher.watch.keys, (ticket, id));
        stream.unacknowledged_bytes -= taken;
        stream.lagging.insert(id);
        stream.schedule(ticket, limits, &mut self.runnable);
    }

    /// Sends the whole revisions in a watch's batch, if there is memory for them.
    fn flush(
        &mut self,
        (ticket, id): WatcherId,
        store: &Store,
        limits: &Limits,
        accounts: &mut dyn Accounts,
        out: &mut Responses,
    ) {
        let revision = Draft::revision;
        let open = (self.cursor.sub > 0).then_some(self.cursor.revision);
        if open.is_some() && self.streams[&ticket].watchers[&id].batch.last().map(revision) == open
        {
            self.fall_behind((ticket, id), self.cursor.revision, limits);
        }
        let stream = self.streams.get_mut(&ticket).expect("the watch exists");
        let batch = &stream.watchers[&id].batch;
        let Some(first) = batch.first().map(revision) else { return };
        if !accounts.reserve(stream.demand(ticket, batch)) {
            return self.fall_behind((ticket, id), first, limits);
        }
        let watcher = stream.watchers.get_mut(&id).expect("the watch exists");
        let changes = std::mem::take(&mut watcher.batch);
        let last = changes.last().map_or(first, revision);
        stream.send_changes((ticket, id), changes, (last, false), store, out);
    }

    /// Gives lagging watches their turns, fairly between flows and in rotation within a stream.
    fn catch_up(
        &mut self,
        store: &Store,
        limits: &Limits,
        accounts: &mut dyn Accounts,
        out: &mut Responses,
    ) {
        let mut work = 0;
        while work < limits.watch_work_max
            && let Some((ticket, ())) = self.runnable.pop()
        {
            work += self.serve_stream(ticket, store, limits, accounts, out).unwrap_or(1);
            accounts.release(ticket);
            self.await_load(ticket);
        }
    }

    /// Gives a stream one turn. Returns the work, if it has scanned the history.
    fn serve_stream(
        &mut self,
        ticket: Ticket,
        store: &Store,
        limits: &Limits,
        accounts: &mut dyn Accounts,
        out: &mut Responses,
    ) -> Option<usize> {
        let stream = self.streams.get_mut(&ticket).filter(|stream| stream.can_send(limits))?;
        let id = stream.next_lagging()?;
        let end = Position::after(self.cursor.last_revision());
        stream.turn = id;
        if stream.watchers[&id].is_compacted(store) {
            let erased_at = stream.watchers[&id].erased_at.unwrap_or_default();
            let compact_revision = store.compact_revision().max(erased_at);
            let event = WatchEvent::Compacted { id, compact_revision };
            stream.send(ticket, store.revision(), event, out);
            stream.schedule(ticket, limits, &mut self.runnable);
            self.remove((ticket, id));
            return None;
        }
        if let Some(next) = stream.take_turn((ticket, end), store, limits, accounts, out) {
            let watcher = stream.watchers.get_mut(&id).expect("a lagging watch exists");
            (watcher.next, watcher.is_lagging) = (watcher.next.max(next), next < end);
            if !watcher.is_lagging {
                stream.lagging.remove(&id);
                self.index.insert(&watcher.watch.keys, (ticket, id));
            }
            stream.turn = if stream.large.is_some() { id } else { id.wrapping_add(1) };
        }
        accounts.add_work(stream.flow, stream.turn_work);
        stream.schedule(ticket, limits, &mut self.runnable);
        Some(stream.turn_work)
    }
}
