//! Sends a snapshot from a temporary file, so that a slow follower holds no memory and no write.
//!
//! A thread encodes a clone of the store into the file as fast as the disk allows, drops the clone,
//! and then reads the chunks that Raft asks for. If the disk has no space for the file, it encodes
//! each chunk from the clone instead. Writes then have to keep to the follower's pace, so it gives
//! up if they wait for a follower that has stopped.

use crate::background;
use crate::clones::CloneHandle;
use crate::files::data::corruption_in;
use crate::files::durable::create_private;
use crate::log::spares::delete_chunk;
use crate::log::writer::WriterHandle;
use crate::transfer::backup::check_room;
use raft_kv_consensus::ChunkRequest;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::Fetched;
use raft_kv_replica::storage::CloneHolder;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use tracing::warn;

/// How many requests may wait for the thread. Raft repeats those that are dropped.
const REQUESTS_MAX: usize = 64;

/// How often the thread checks that its clone does not hold up the log, or its file fill the disk.
const CLONE_POLL_INTERVAL: Duration = Duration::from_millis(10);
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A snapshot that followers are receiving. Dropping this deletes its file.
#[derive(Debug)]
pub struct Outgoing(SyncSender<ChunkRequest>);

impl Outgoing {
    /// Starts the thread, which passes chunks of up to `chunk_bytes` to `report`.
    ///
    /// # Errors
    /// The operating system cannot create another thread.
    pub fn start(
        snapshot: Snapshot,
        chunk_bytes: usize,
        writer: &WriterHandle,
        report: impl Fn(Fetched) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, receiver) = sync_channel(REQUESTS_MAX);
        let handle = writer.clones.handle(CloneHolder::Transfer(snapshot.meta.last));
        let path = writer.dir.new_spool();
        let shortages = (writer.shortages.clone(), writer.shortages.load(Ordering::Relaxed));
        let report_corruption = handle.corruption_reporter();
        background::spawn("send", move || {
            let last = snapshot.meta.last;
            let mut transfer =
                Transfer { path, receiver, waiting: BTreeMap::new(), report, shortages };
            let ended = transfer.run(snapshot, chunk_bytes, handle);
            if let Err(Stop::Failed(error)) = ended {
                warn!("a snapshot transfer starts again ({error}); check the disk and its space");
                report_corruption(&error);
                (transfer.report)(Fetched::SpoolLost(last));
            }
            remove(&transfer.path);
        })?;
        Ok(Self(sender))
    }

    /// Asks for a chunk. Never blocks.
    pub fn request(&self, request: ChunkRequest) {
        let _ = self.0.try_send(request);
    }
}

/// Why a transfer's thread ends.
enum Stop {
    Discarded,
    Failed(io::Error),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

struct Transfer<F> {
    path: PathBuf,
    receiver: Receiver<ChunkRequest>,
    /// Each follower's latest request. Raft no longer waits for the earlier ones.
    waiting: BTreeMap<NodeId, ChunkRequest>,
    report: F,
    /// The writer's count of writes that have found the disk full, and its value at the start.
    shortages: (Arc<AtomicU64>, u64),
}

/// The file, with the end and the checksum of each chunk. A follower would reject a corrupt file
/// only after its last chunk, and would then be sent the same file again.
struct Spooled {
    file: File,
    chunks: Vec<(u64, u32)>,
}

impl<F: Fn(Fetched)> Transfer<F> {
    fn run(
        &mut self,
        snapshot: Snapshot,
        chunk_bytes: usize,
        handle: CloneHandle,
    ) -> Result<(), Stop> {
        let bytes = snapshot.store.footprint().retained_bytes();
        let mut encoder = Encoder::new(snapshot, chunk_bytes);
        let spooled = match self.write(&mut encoder, bytes, &handle) {
            Ok(spooled) => spooled,
            Err(Stop::Discarded) => return Ok(()),
            Err(Stop::Failed(error)) if corruption_in(&error).is_some() => return Err(error.into()),
            Err(Stop::Failed(error)) => {
                let _ = fs::remove_file(&self.path);
                while !handle.holds_up_writes() {
                    self.receive(CLONE_POLL_INTERVAL)?;
                    self.answer(|offset| {
                        let chunk = encoder.chunk(offset).map_err(io::Error::other)?;
                        handle.advance(chunk.as_ref().map_or(0, |(bytes, _)| bytes.len()));
                        Ok(chunk)
                    })?;
                }
                return Err(error.into());
            }
        };
        drop((encoder, handle));
        loop {
            self.answer(|offset| spooled.read(offset).map(Some))?;
            self.check_space(0)?;
            self.receive(FILE_POLL_INTERVAL)?;
        }
    }

    /// Writes the file, which takes about `bytes`.
    fn write(
        &mut self,
        encoder: &mut Encoder,
        bytes: u64,
        handle: &CloneHandle,
    ) -> Result<Spooled, Stop> {
        self.check_space(bytes)?;
        let mut file = create_private(&self.path)?;
        let mut chunks = Vec::new();
        let mut end = 0;
        loop {
            self.receive(Duration::ZERO)?;
            let Some((chunk, is_last)) = encoder.chunk(end).map_err(io::Error::other)? else {
                continue;
            };
            self.check_space(0)?;
            file.write_all(&chunk)?;
            // The file need not be durable, but a large write-back would delay the log's fsyncs.
            if !handle.advance(chunk.len()) && chunks.len() % 2 == 1 {
                file.sync_data()?;
            }
            end += chunk.len() as u64;
            chunks.push((end, crc32fast::hash(&chunk)));
            if is_last {
                return Ok(Spooled { file, chunks });
            }
        }
    }

    /// Fails unless the disk can spare `bytes` more. The node's own snapshot and log go first.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        if self.shortages.0.load(Ordering::Relaxed) > self.shortages.1 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        check_room(&self.path, bytes)
    }

    /// Takes the new requests. If none is waiting, waits for one up to `timeout`.
    fn receive(&mut self, timeout: Duration) -> Result<(), Stop> {
        loop {
            let timeout = if self.waiting.is_empty() { timeout } else { Duration::ZERO };
            match self.receiver.recv_timeout(timeout) {
                Ok(request) => _ = self.waiting.insert(request.to, request),
                Err(RecvTimeoutError::Timeout) => return Ok(()),
                Err(RecvTimeoutError::Disconnected) => return Err(Stop::Discarded),
            }
        }
    }

    /// Answers the requests for which `read` has the chunk, and whether that is the last.
    fn answer(
        &mut self,
        mut read: impl FnMut(u64) -> io::Result<Option<(Vec<u8>, bool)>>,
    ) -> io::Result<()> {
        for (node, request) in std::mem::take(&mut self.waiting) {
            match read(request.offset)? {
                Some((data, done)) => {
                    (self.report)(Fetched::Chunk { request, data: data.into(), done });
                }
                None => _ = self.waiting.insert(node, request),
            }
        }
        Ok(())
    }
}

impl Spooled {
    /// The rest of the chunk that contains `offset`, and whether it is the last.
    fn read(&self, offset: u64) -> io::Result<(Vec<u8>, bool)> {
        let number = self.chunks.partition_point(|(end, _)| *end <= offset);
        let Some(&(end, crc)) = self.chunks.get(number) else { return Ok((Vec::new(), true)) };
        let start = self.chunks[..number].last().map_or(0, |(end, _)| *end);
        let mut bytes = vec![0; (end - start) as usize];
        self.file.read_exact_at(&mut bytes, start)?;
        if crc32fast::hash(&bytes) != crc {
            return Err(io::Error::other("its temporary file is corrupt"));
        }
        bytes.drain(..(offset - start) as usize);
        Ok((bytes, number + 1 == self.chunks.len()))
    }
}

/// Deletes a large file in steps, which delays the log's fsyncs less.
fn remove(path: &Path) {
    while delete_chunk(path).unwrap_or(false) {}
    let _ = fs::remove_file(path);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_is_read_from_any_offset_unless_it_is_corrupt() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"abcde").unwrap();
        let chunks = vec![(3, crc32fast::hash(b"abc")), (5, crc32fast::hash(b"de"))];
        let spooled = Spooled { file, chunks };
        let read = |offset| spooled.read(offset).unwrap();
        assert_eq!([read(1), read(3)], [(b"bc".to_vec(), false), (b"de".to_vec(), true)]);
        assert_eq!(read(u64::MAX), (Vec::new(), true));
        spooled.file.write_all_at(b"x", 0).unwrap();
        assert!(spooled.read(1).is_err());
    }
}
