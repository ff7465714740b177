//! Decides what an archiver uploads and reports, and when. It does no I/O.

use crate::archive::catalog::Timeline;
use crate::archive::envelope::CONTENT_BYTES;
use crate::archive::follow::FollowOptions;
use crate::archive::full::Saved;
use crate::archive::name::Kind;
use raft_kv_consensus::LogSize;
use raft_kv_log::archive::changes_leases_or_users;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::api::{BackupRecord, LogPage, Point, Segment};
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::UnixTime;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The least time between two segments that are not full. Each upload costs money.
const UPLOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Entries that change nothing, such as ticks and renewals, wait for up to this long.
const IDLE_UPLOAD_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// The most memory of the entries that wait for the bucket. Beyond it the archiver stops reading.
const BACKLOG_BYTES_MAX: usize = 128 << 20;

/// The cluster is told of progress this often, and sooner after this many bytes, because nodes keep
/// their logs from there on.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);
const RECORD_BYTES: usize = 1 << 20;

/// It is told this often that the archive is still current.
const IDLE_RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// A full backup is due when the segments since the last are this many times larger, and have at
/// least these bytes. That bounds the time of a restore.
const LOG_FACTOR: u64 = 4;
const LOG_BYTES_MIN: u64 = 1 << 30;

/// The next object to store.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Upload {
    Segment(Segment),
    /// An object without content.
    Marker(Kind),
}

/// A page of the log that is not stored yet. One without entries is a gap up to its end.
#[derive(Debug)]
struct Page {
    segment: Segment,
    bytes: usize,
    /// Whether a restore would miss it.
    matters: bool,
    /// The pages before it have all writes from before this time.
    earlier_as_of: UnixTime,
}

/// The newest full backup.
#[derive(Clone, Copy, Debug)]
struct LastFull {
    saved: Saved,
    /// When it was stored or found, and how old it was then.
    seen: (Instant, Duration),
    /// The stored size of the segments since.
    log_bytes: u64,
}

/// The state of an archiver.
#[derive(Debug)]
pub(super) struct Backlog {
    pages: VecDeque<Page>,
    bytes: usize,
    /// The end of the last page, and of the last one that is stored.
    read: Point,
    uploaded: Point,
    /// All writes from before this time have been read.
    read_as_of: UnixTime,
    /// The last entry that matters.
    last_change: Index,
    /// The log is archived without a gap after this entry.
    continuous_from: Index,
    /// The pages up to this entry must be stored at once.
    flush_to: Index,
    /// How many pages the running upload has, and when the last one with any began.
    uploading: usize,
    uploaded_at: Instant,
    last_full: Option<LastFull>,
    /// The cluster's latest hash, and the entry of the last one that was stored.
    hash: Option<(Index, u32)>,
    hashed: Index,
    /// The time and the revision of the last report, and the bytes of entries stored since.
    recorded: Option<(Instant, Revision)>,
    unrecorded_bytes: usize,
}

impl Backlog {
    /// Continues `timeline`. If that is empty, starts at `head`, the cluster's state.
    pub(super) fn new(timeline: &Timeline, head: Point, now: Instant) -> Self {
        let full = timeline.complete_fulls().next_back();
        let logged = timeline.segments.iter().map(|segment| segment.end).max();
        let start = logged.or(full.map(|full| full.point)).unwrap_or(head);
        let chain = full.map(|full| timeline.chain(full));
        let chain = chain.filter(|chain| chain.period().end.index >= start.index);
        let last_full = chain.map(|chain| LastFull {
            saved: Saved { point: chain.full.point, bytes: chain.full.bytes() },
            seen: (now, wall_time() - chain.full.created_at),
            log_bytes: chain.segments.iter().map(|segment| segment.object.bytes).sum(),
        });
        let is_unchanged = last_full.filter(|full| full.saved.point.revision == start.revision);
        Self {
            pages: VecDeque::new(),
            bytes: 0,
            read: start,
            uploaded: start,
            read_as_of: UnixTime(0),
            last_change: if is_unchanged.is_some() { Index(0) } else { start.index },
            continuous_from: Index(0),
            flush_to: Index(0),
            uploading: 0,
            uploaded_at: now.checked_sub(UPLOAD_INTERVAL).unwrap_or(now),
            last_full,
            hash: None,
            hashed: timeline.hashes.last_key_value().map_or(Index(0), |((index, _), _)| *index),
            recorded: None,
            unrecorded_bytes: 0,
        }
    }

    pub(super) fn read(&self) -> Point {
        self.read
    }

    pub(super) fn uploaded(&self) -> Point {
        self.uploaded
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BACKLOG_BYTES_MAX
    }

    /// Whether the archive can restore the state after `index`, or a later one.
    pub(super) fn is_restorable(&self, index: Index) -> bool {
        self.last_full.is_some() && self.uploaded.index >= index
    }

    /// Stores the entries up to `index` without delay.
    pub(super) fn flush(&mut self, index: Index) {
        self.flush_to = self.flush_to.max(index);
    }

    /// Adds the page after [`Backlog::read`], which was requested at `asked_at`. Returns whether
    /// that was all that the node had.
    pub(super) fn on_page(&mut self, page: LogPage, asked_at: UnixTime) -> bool {
        let is_gap = page.segment.is_none();
        let segment = page.segment.unwrap_or(Segment { entries: Vec::new(), end: page.head });
        let end = segment.end;
        if is_gap {
            (self.continuous_from, self.last_full) = (end.index, None);
        }
        if end.index > self.read.index {
            let matters =
                is_gap || end.revision > self.read.revision || changes_leases_or_users(&segment);
            if matters {
                self.last_change = end.index;
            }
            let (bytes, earlier_as_of) = (LogSize::of(&segment.entries).memory(), self.read_as_of);
            self.pages.push_back(Page { segment, bytes, matters, earlier_as_of });
            (self.read, self.bytes) = (end, self.bytes + bytes);
        }
        self.hash = self.hash.max(page.hash);
        let is_current = end.index == page.head.index;
        self.read_as_of =
            if is_current { asked_at } else { self.read_as_of.max(end.time).min(asked_at) };
        is_current && !is_gap
    }

    /// The object to store now, if any. [`Backlog::on_uploaded`] must follow.
    pub(super) fn next_upload(&mut self, now: Instant) -> Option<Upload> {
        // After the last change, one more hash verifies it. Later ones would add nothing.
        let is_new =
            |(index, _): &(Index, u32)| *index > self.hashed && self.hashed < self.last_change;
        if let Some((index, hash)) = self.hash.filter(is_new) {
            if index <= self.uploaded.index {
                self.hashed = index;
                return Some(Upload::Marker(Kind::Hash { index, hash }));
            } else if index >= self.last_change {
                self.flush(index);
            }
        }
        let first = &self.pages.front()?.segment;
        if first.entries.is_empty() {
            self.uploading = 1;
            return Some(Upload::Marker(Kind::Gap { resumed: first.end.index }));
        }
        let matters = self.last_change > self.uploaded.index;
        let interval = if matters { UPLOAD_INTERVAL } else { IDLE_UPLOAD_INTERVAL };
        let is_flushed = self.uploaded.index < self.flush_to;
        if now < self.uploaded_at + interval && self.bytes < CONTENT_BYTES && !is_flushed {
            return None;
        }
        let (mut joined, mut bytes) = (Segment::default(), 0);
        for page in self.pages.iter().take_while(|page| !page.segment.entries.is_empty()) {
            joined.entries.extend_from_slice(&page.segment.entries);
            (joined.end, bytes) = (page.segment.end, bytes + page.bytes);
            self.uploading += 1;
            if bytes >= CONTENT_BYTES {
                break;
            }
        }
        self.uploaded_at = now;
        Some(Upload::Segment(joined))
    }

    /// Notes that the last upload is stored, and takes `stored_bytes`.
    pub(super) fn on_uploaded(&mut self, stored_bytes: u64) {
        for page in self.pages.drain(..std::mem::take(&mut self.uploading)) {
            (self.uploaded, self.bytes) = (page.segment.end, self.bytes - page.bytes);
            self.unrecorded_bytes += page.bytes;
        }
        self.last_full.iter_mut().for_each(|full| full.log_bytes += stored_bytes);
    }

    pub(super) fn is_full_backup_due(&self, options: &FollowOptions, now: Instant) -> bool {
        let Some(LastFull { saved, seen: (at, age), log_bytes }) = self.last_full else {
            return true;
        };
        // Even ticks add up, and only a new full backup lets the retention delete them.
        let interval = match options.full_interval {
            interval if self.last_change > saved.point.index => interval,
            interval => interval.max(options.retention).max(IDLE_UPLOAD_INTERVAL),
        };
        age + (now - at) >= interval || log_bytes >= LOG_BYTES_MIN.max(saved.bytes * LOG_FACTOR)
    }

    /// Notes a stored full backup. It does not count if a gap has followed it meanwhile.
    pub(super) fn on_full_backup(&mut self, saved: Saved, now: Instant) {
        if saved.point.index >= self.continuous_from {
            self.last_full = Some(LastFull { saved, seen: (now, Duration::ZERO), log_bytes: 0 });
        }
    }

    /// The time before which a restore would have every write, if one is possible.
    pub(super) fn stored_as_of(&self) -> Option<UnixTime> {
        let time = self.pages.iter().find(|page| page.matters).map(|page| page.earlier_as_of);
        let time = time.unwrap_or(self.read_as_of);
        (self.is_restorable(self.continuous_from) && time != UnixTime(0)).then_some(time)
    }

    /// The report to send to the cluster now, if any.
    pub(super) fn next_record(&mut self, now: Instant) -> Option<BackupRecord> {
        let Point { index, revision, .. } = self.uploaded;
        let time = self.stored_as_of()?;
        let is_due = self.recorded.is_none_or(|(at, last)| {
            let interval = if revision > last { RECORD_INTERVAL } else { IDLE_RECORD_INTERVAL };
            now >= at + interval || self.unrecorded_bytes >= RECORD_BYTES
        });
        if !is_due {
            return None;
        }
        (self.recorded, self.unrecorded_bytes) = (Some((now, revision)), 0);
        Some(BackupRecord { index, revision, time, is_continuous: true })
    }
}

#[cfg(test)]
mod tests;
