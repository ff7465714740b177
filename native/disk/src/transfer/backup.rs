//! Encodes a backup of a running node, for a client that may read slowly.

use crate::clones::CloneHandle;
use crate::files::durable::create_private;
use crate::log::writer::WriterHandle;
use crate::space::measure_volume;
use raft_kv_backup::{Backup, Chunk, Format, Source};
use raft_kv_consensus::Entry;
use raft_kv_log::wal::{ReplayError, Snapshot};
use raft_kv_protocol::id::{ClusterId, Ticket};
use raft_kv_replica::storage::CloneHolder;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use tracing::warn;

/// The size of the chunks that are read from the temporary file.
const CHUNK_BYTES: u64 = 64 << 10;

/// While the file is written, the client gets a chunk after this much, so that it does not time
/// out.
const SEND_INTERVAL_BYTES: usize = 64 << 20;

/// A clone of the applied state. The log may wait until it is streamed or dropped.
#[derive(Debug)]
pub struct StateClone {
    pub snapshot: Snapshot,
    /// The entries after the clone's last one, if its user has asked for them.
    tail: Vec<Entry>,
    handle: CloneHandle,
    spool: PathBuf,
}

/// Removes the temporary file when it is dropped. It has a name so that it counts as the node's
/// own, and does not lower the capacity.
struct Spool(PathBuf);

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Fails unless the temporary `file` can grow by `bytes`, and leave room for the log.
pub(crate) fn check_room(file: &Path, bytes: u64) -> io::Result<()> {
    let volume = file.parent().and_then(measure_volume);
    let has_room = volume.is_none_or(|volume| volume.has_room_for_temporary(bytes));
    if has_room { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

impl StateClone {
    /// Takes the `snapshot` that the replica has registered for the backup with this `id`.
    pub fn new(id: Ticket, snapshot: Snapshot, tail: Vec<Entry>, writer: &WriterHandle) -> Self {
        let handle = writer.clones.handle(CloneHolder::Backup(id));
        Self { snapshot, tail, handle, spool: writer.dir.new_spool() }
    }

    /// Applies the end of the log, which is not known to be committed. This may read values.
    ///
    /// # Errors
    /// An entry is of another version, or compares a corrupt value.
    pub fn apply_tail(mut self) -> Result<Self, ReplayError> {
        std::mem::take(&mut self.tail).iter().try_for_each(|entry| self.snapshot.apply(entry))?;
        Ok(self)
    }

    /// Passes the backup to `send`, which returns a chunk that the client has not taken within a
    /// short time. Once the clone is costly, the rest goes through a temporary file in the data
    /// directory, so that the client holds neither memory nor the log. If the disk has no room for
    /// that, writes have to keep to the client's pace.
    ///
    /// # Errors
    /// That of `send` or of the file, or a value is
    /// [corrupt](crate::files::data::corruption_in).
    pub fn stream(
        self,
        cluster: ClusterId,
        format: Format,
        may_be_stale: bool,
        send: impl Fn(Chunk) -> io::Result<Option<Chunk>>,
    ) -> io::Result<()> {
        let report_corruption = self.handle.corruption_reporter();
        self.encode(cluster, format, may_be_stale, send).inspect_err(report_corruption)
    }

    fn encode(
        self,
        cluster: ClusterId,
        format: Format,
        may_be_stale: bool,
        send: impl Fn(Chunk) -> io::Result<Option<Chunk>>,
    ) -> io::Result<()> {
        let Self { snapshot, handle, spool, .. } = self;
        // Each byte is measured first, and encoded later.
        let advance = |bytes| _ = handle.advance(bytes / 2);
        let backup = Backup { may_be_stale, ..Backup::new(Source::Cluster, cluster, snapshot) };
        if let Some(warning) = format.warning(&backup) {
            warn!("in the snapshot, {warning}");
        }
        let mut chunks = format.encode(&backup, advance).map_err(io::Error::other)?;
        let mut unsent = None;
        loop {
            if unsent.is_some() && handle.is_costly() {
                match check_room(&spool, chunks.remaining_bytes()) {
                    Ok(()) => break,
                    Err(error) if handle.holds_up_writes() => return Err(error),
                    Err(_) => {}
                }
            }
            if unsent.is_none() {
                unsent = chunks.next().transpose().map_err(io::Error::other)?;
                unsent.iter().for_each(|(bytes, _)| advance(bytes.len()));
            }
            let Some(chunk) = unsent else { return Ok(()) };
            unsent = send(chunk)?;
        }
        let spool = Spool(spool);
        let file = create_private(&spool.0)?;
        let total = chunks.remaining_bytes();
        let mut read = 0;
        // Returns whether there is more to send.
        let mut send_next = || {
            unsent = unsent.take().map_or(Ok(None), &send)?;
            if unsent.is_none() && read < total {
                let mut bytes = vec![0; (total - read).min(CHUNK_BYTES) as usize];
                file.read_exact_at(&mut bytes, read)?;
                read += bytes.len() as u64;
                unsent = Some((bytes, total - read));
            }
            io::Result::Ok(unsent.is_some())
        };
        let mut written = 0;
        for chunk in chunks {
            let (bytes, remaining) = chunk.map_err(io::Error::other)?;
            check_room(&spool.0, remaining)?;
            (&file).write_all(&bytes)?;
            advance(bytes.len());
            written += bytes.len();
            if written >= SEND_INTERVAL_BYTES {
                written = 0;
                send_next()?;
            }
        }
        drop((backup, handle));
        while send_next()? {}
        Ok(())
    }
}
