//! Encodes a backup of a running node, for a client that may read slowly.

use crate::storage::capacity::free_and_total_bytes;
use crate::storage::datadir::create_private;
use crate::storage::pacing::Allowance;
use crate::storage::values::ValueFiles;
use crate::storage::writer::WriterHandle;
use raft_kv_backup::{Backup, Chunk, Format, Source};
use raft_kv_core::id::ClusterId;
use raft_kv_core::wal::{SEGMENT_BYTES, Snapshot};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

/// The size of the chunks that are read from the temporary file.
const CHUNK_BYTES: u64 = 64 << 10;

/// While the file is written, the client gets a chunk after this much, so that it does not time
/// out.
const SEND_INTERVAL_BYTES: usize = 64 << 20;

/// A clone of the applied state. The log may wait until it is streamed or dropped.
#[derive(Debug)]
pub struct StateClone {
    pub(crate) snapshot: Snapshot,
    allowance: Allowance,
    spool: PathBuf,
    values: Arc<ValueFiles>,
}

/// Removes the temporary file when it is dropped. It has a name so that it counts as the node's
/// own, and does not lower the capacity.
struct Spool(PathBuf);

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Fails unless the temporary `file` can grow by `bytes`, and leave room for a segment of the log.
pub(super) fn check_room(file: &Path, bytes: u64) -> io::Result<()> {
    match file.parent().and_then(free_and_total_bytes) {
        Some((free, _)) if free < bytes.saturating_add(SEGMENT_BYTES) => {
            Err(io::ErrorKind::StorageFull.into())
        }
        _ => Ok(()),
    }
}

impl StateClone {
    pub(crate) fn new(snapshot: Snapshot, writer: &WriterHandle) -> Self {
        let allowance = writer.pacer.register(&snapshot.store);
        Self { snapshot, allowance, spool: writer.dir.new_spool(), values: writer.values.clone() }
    }

    /// Passes the backup to `send`, which returns a chunk that the client has not taken within a
    /// short time. Once the clone is costly, the rest goes through a temporary file in the data
    /// directory, so that the client holds neither memory nor the log.
    ///
    /// # Errors
    /// That of `send` or of the file, or a value is [corrupt](super::values::corruption_in).
    pub(crate) fn stream(
        self,
        cluster: ClusterId,
        format: Format,
        send: impl Fn(Chunk) -> io::Result<Option<Chunk>>,
    ) -> io::Result<()> {
        let values = self.values.clone();
        self.encode(cluster, format, send).inspect_err(|error| values.report_if_corrupt(error))
    }

    fn encode(
        self,
        cluster: ClusterId,
        format: Format,
        send: impl Fn(Chunk) -> io::Result<Option<Chunk>>,
    ) -> io::Result<()> {
        let Self { snapshot, allowance, spool, .. } = self;
        // Each byte is measured first, and encoded later.
        let advance = |bytes| _ = allowance.advance(bytes / 2);
        let backup = Backup::new(Source::Cluster, cluster, snapshot);
        if let Some(warning) = format.warning(&backup) {
            warn!("in the snapshot, {warning}");
        }
        let (mut chunks, mut unsent) =
            (format.encode(&backup, advance).map_err(io::Error::other)?, None);
        while unsent.is_none() || !allowance.is_costly() {
            if unsent.is_none() {
                unsent = chunks.next().transpose().map_err(io::Error::other)?;
                unsent.iter().for_each(|(bytes, _)| advance(bytes.len()));
            }
            let Some(chunk) = unsent else { return Ok(()) };
            unsent = send(chunk)?;
        }
        let spool = Spool(spool);
        let file = create_private(&spool.0)?;
        let (total, mut read) = (chunks.remaining_bytes(), 0);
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
        drop((backup, allowance));
        while send_next()? {}
        Ok(())
    }
}
