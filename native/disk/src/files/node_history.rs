//! Keeps the node's [history](crate::measurements::node_history) in the data directory.
//!
//! Each line of the file is a checksum and the JSON of what has changed in one second. When the
//! file has grown too long, the whole history replaces it as one line.
//!
//! The store must not depend on this file. A corrupt line is skipped, an error only costs history,
//! and a thread of its own does the writing. Lines are not synced, because that would delay the
//! log's fsyncs. They survive a crash of the process, but a power loss can take the last of them.

use crate::background;
use crate::files::durable::{FILE_MODE, create_private};
use crate::files::name::IDENTITY;
use crate::measurements::node_history::SharedNodeHistory;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::telemetry::node_history::{Cursor, NodeEvent, NodeHistory};
use raft_kv_protocol::time::UnixTime;
use rustix::fs::{OFlags, Timespec, Timestamps, UTIME_NOW, futimens};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use tokio::sync::watch;
use tracing::warn;

const NAME: &str = "raft-kv.history";

/// The length at which the file is rewritten. The whole history takes less than half of it.
const BYTES_MAX: u64 = 4 << 20;

/// With less free space than this, the file waits. The last bytes of a disk belong to the log.
const FREE_BYTES_MIN: u64 = 4 * BYTES_MAX;

/// The last line while the file waits. Its modification time then shows how long the node has run.
const PAUSED: &[u8] = b"paused";

const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node that stops waits for the last line. Its disk may be hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread that writes the history.
#[derive(Debug)]
pub struct Recorder {
    /// Takes whether the stop is clean.
    stop: Sender<bool>,
    /// Disconnects when the thread has ended.
    ended: Receiver<()>,
}

impl Recorder {
    /// Restores `history` from the data directory `dir`, and starts to record it there while that
    /// has enough `free_bytes`. On failure, logs a warning and returns `None`.
    pub fn start(
        dir: &Path,
        history: Arc<SharedNodeHistory>,
        free_bytes: watch::Receiver<Option<u64>>,
    ) -> Option<Self> {
        let path = dir.join(NAME);
        let ((stop, stopped), (running, ended)) = (channel(), channel());
        let started = HistoryFile::open(&path, &history).and_then(|file| {
            background::spawn("history", move || {
                let _running: Sender<()> = running;
                record(file, &history, &free_bytes, &stopped);
            })
        });
        started.inspect_err(|error| warn_of(&path, error)).ok().map(|_| Self { stop, ended })
    }

    /// Writes the rest of the history and, if the stop `is_clean`, a record of it.
    pub fn stop(self, is_clean: bool) {
        let _ = self.stop.send(is_clean);
        let _ = self.ended.recv_timeout(STOP_TIMEOUT);
    }
}

fn record(
    mut file: HistoryFile,
    history: &SharedNodeHistory,
    free_bytes: &watch::Receiver<Option<u64>>,
    stop: &Receiver<bool>,
) {
    let mut has_warned = false;
    loop {
        let stop = stop.recv_timeout(WRITE_INTERVAL);
        if stop == Ok(true) {
            history.add_event(wall_time(), NodeEvent::Stopped { is_clean: true });
        }
        let has_room = free_bytes.borrow().is_none_or(|free| free >= FREE_BYTES_MIN);
        let written = if has_room || stop.is_ok() { file.write(history) } else { file.pause() };
        if let Err(error) = written
            && !std::mem::replace(&mut has_warned, true)
        {
            warn_of(&file.path, &error);
        }
        if stop != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

fn warn_of(path: &Path, error: &io::Error) {
    warn!(
        "cannot keep the history of events in {} ({error}); the store is not affected, but check \
         or delete that file",
        path.display()
    );
}

#[derive(Debug)]
struct HistoryFile {
    path: PathBuf,
    file: File,
    /// The device and inode number of the directory.
    directory: (u64, u64),
    /// How much of the history the file has.
    cursor: Cursor,
    is_paused: bool,
}

impl HistoryFile {
    /// Opens or creates the file, and restores `history` from its intact lines.
    fn open(path: &Path, history: &SharedNodeHistory) -> io::Result<Self> {
        let file = open_for_appending(path)?;
        // The file can exceed its limit by one line.
        let lines = BufReader::new((&file).take(2 * BYTES_MAX)).split(b'\n');
        let modified = UnixTime(file.metadata()?.mtime().unsigned_abs().saturating_mul(1_000_000));
        let cursor = history.restore(lines.map_while(Result::ok).filter_map(|line| {
            let is_paused = line == PAUSED;
            decode(&line).or(is_paused.then(|| NodeHistory { now: modified, ..Default::default() }))
        }));
        let directory = directory_of(path)?;
        Ok(Self { path: path.to_owned(), file, directory, cursor, is_paused: false })
    }

    /// Appends what has changed. A line is written even if nothing has, to show that the node runs.
    fn write(&mut self, history: &SharedNodeHistory) -> io::Result<()> {
        self.is_paused = false;
        let metadata = self.file.metadata()?;
        if metadata.len() >= BYTES_MAX || metadata.nlink() == 0 {
            return self.rewrite(history);
        }
        let update = history.since(Some(self.cursor));
        self.file.write_all(&encode(&update))?;
        self.cursor = update.cursor;
        Ok(())
    }

    /// Shows that the node runs, without taking more space.
    fn pause(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_paused, true) {
            self.file.write_all(&[b"\n", PAUSED].concat())?;
        }
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        Ok(futimens(&self.file, &Timestamps { last_access: now, last_modification: now })?)
    }

    fn rewrite(&mut self, history: &SharedNodeHistory) -> io::Result<()> {
        // A directory that was replaced or emptied is no longer this node's.
        if directory_of(&self.path)? != self.directory
            || !self.path.with_file_name(IDENTITY).exists()
        {
            return Err(io::Error::other("the data directory is gone"));
        }
        let all = history.since(None);
        let temporary = self.path.with_added_extension("tmp");
        let mut file = create_private(&temporary)?;
        file.write_all(&encode(&all))?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        (self.file, self.cursor) = (file, all.cursor);
        Ok(())
    }
}

fn directory_of(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path.with_file_name(".")).map(|metadata| (metadata.dev(), metadata.ino()))
}

fn open_for_appending(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).append(true).create(true).mode(FILE_MODE);
    // Opening a FIFO would block.
    let file =
        options.custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("not a regular file")) }
}

/// The line break comes first, so that a torn line does not take the next one with it.
fn encode(update: &NodeHistory) -> Vec<u8> {
    let json = serde_json::to_string(update).expect("a history always encodes");
    format!("\n{:08x} {json}", crc32fast::hash(json.as_bytes())).into_bytes()
}

fn decode(line: &[u8]) -> Option<NodeHistory> {
    let (checksum, json) = str::from_utf8(line).ok()?.split_once(' ')?;
    let is_intact = u32::from_str_radix(checksum, 16) == Ok(crc32fast::hash(json.as_bytes()));
    serde_json::from_str(json).ok().filter(|_| is_intact)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::NodeId;
    use raft_kv_protocol::telemetry::node_history::Sample;

    const KILLED: NodeEvent = NodeEvent::Stopped { is_clean: false };

    fn lost(node: u64) -> NodeEvent {
        NodeEvent::PeerLost { node: NodeId(node) }
    }

    /// Runs a process that records `events`, one line each. Returns the events that it restored.
    fn run(path: &Path, events: &[NodeEvent]) -> Vec<NodeEvent> {
        let history = SharedNodeHistory::default();
        let mut file = HistoryFile::open(path, &history).unwrap();
        let restored = history.since(None).events.into_iter().map(|record| record.event).collect();
        for event in events {
            history.add_event(wall_time(), event.clone());
            file.write(&history).unwrap();
        }
        restored
    }

    #[test]
    fn each_stop_is_recorded_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        let clean = NodeEvent::Stopped { is_clean: true };
        assert_eq!(run(&path, &[lost(1)]), []);
        assert_eq!(run(&path, &[]), [lost(1), KILLED]);
        run(&path, &[lost(2), clean.clone()]);
        assert_eq!(run(&path, &[]), [lost(1), KILLED, lost(2), clean]);
    }

    #[test]
    fn corruption_to_any_byte_costs_at_most_two_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        let events = [1, 2, 3, 4].map(lost);
        run(&path, &events);
        let intact = fs::read(&path).unwrap();
        for position in 0..intact.len() {
            let mut corrupt = intact.clone();
            corrupt[position] ^= 1;
            fs::write(&path, corrupt).unwrap();
            let mut restored = run(&path, &[]);
            assert_eq!(restored.pop(), Some(KILLED));
            assert!(restored.len() >= 2 && restored.iter().all(|event| events.contains(event)));
            fs::write(&path, &intact[..position]).unwrap();
            run(&path, &[lost(5)]);
            assert!(run(&path, &[]).contains(&lost(5)), "after a cut at {position}");
        }
    }

    #[test]
    fn kill_during_a_pause_is_dated_by_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        let history = SharedNodeHistory::default();
        fs::write(&path, encode(&NodeHistory::default())).unwrap();
        let start = wall_time() - Duration::from_secs(2);
        HistoryFile::open(&path, &SharedNodeHistory::default()).unwrap().pause().unwrap();
        HistoryFile::open(&path, &history).unwrap();
        let stop = history.since(None).events.remove(0);
        assert!(stop.event == KILLED && stop.at >= start, "{stop:?}");
    }

    #[test]
    fn file_is_bounded_and_keeps_the_whole_history_even_if_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        let history = SharedNodeHistory::default();
        fs::write(dir.path().join(IDENTITY), "").unwrap();
        let mut file = HistoryFile::open(&path, &history).unwrap();
        history.add_event(wall_time(), lost(1));
        file.write(&history).unwrap();
        fs::remove_file(&path).unwrap();
        for _ in 0..600 {
            (0..100).for_each(|_| history.add_second(Sample::default()));
            file.write(&history).unwrap();
            assert!(fs::metadata(&path).unwrap().len() < BYTES_MAX + (64 << 10));
        }
        assert_eq!(run(&path, &[]), [lost(1), KILLED]);
    }
}
