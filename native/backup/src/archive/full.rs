//! Stores and loads full backups. Joined, the parts of one are an ordinary backup file.

use crate::archive::Archive;
use crate::archive::catalog::Full;
use crate::archive::envelope::CONTENT_BYTES;
use crate::archive::failure::Failure;
use crate::archive::name::{Kind, TimelineId};
use crate::error::{BackupError, ErrorKind};
use crate::progress::Progress;
use crate::scratch::Scratch;
use futures_util::StreamExt as _;
use object_store::PutPayload;
use raft_kv_client::{BackupChunk, Client};
use raft_kv_log::archive::BackupHeader;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{Decoder, SnapshotError};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::api::{Lineage, Point};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::pin::pin;
use tokio::task::spawn_blocking;

/// A full backup that has been stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Saved {
    /// Its state.
    pub point: Point,
    /// Its stored size.
    pub bytes: u64,
}

/// A full backup in a temporary file, compressed and encrypted. The node is done with it, so a slow
/// bucket costs the node nothing.
pub(crate) struct Spool {
    pub(crate) saved: Saved,
    file: File,
    /// The name, the offset and the length of each part.
    parts: Vec<(String, u64, usize)>,
}

impl Spool {
    /// The name and the bytes of each part, in order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Result<(&str, PutPayload), BackupError>> {
        self.parts.iter().map(|(name, offset, length)| {
            let mut bytes = vec![0; *length];
            self.file.read_exact_at(&mut bytes, *offset).map_err(spool_error)?;
            Ok((name.as_str(), bytes.into()))
        })
    }
}

/// Creates a file without a name, which only this process can read.
pub(crate) fn new_spool_file() -> Result<File, BackupError> {
    tempfile::tempfile().map_err(spool_error)
}

pub(crate) fn spill_error(error: io::Error) -> BackupError {
    ErrorKind::Storage.because(error.to_string())
}

fn spool_error(error: io::Error) -> BackupError {
    ErrorKind::Storage.because(format!(
        "cannot keep the backup in a temporary file ({error}); set TMPDIR to a directory with \
         room for it"
    ))
}

/// Passes the snapshot in a backup file to a decoder, in pieces of any size.
struct Loader {
    header: Vec<u8>,
    loaded_bytes: u64,
    decoder: Decoder,
}

impl Loader {
    fn new(decoder: Decoder) -> Self {
        Self { header: Vec::new(), loaded_bytes: 0, decoder }
    }

    fn header(&self) -> Option<BackupHeader> {
        BackupHeader::decode(self.header.first_chunk()?)
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let (header, rest) =
            bytes.split_at(bytes.len().min(BackupHeader::BYTES - self.header.len()));
        self.header.extend_from_slice(header);
        let left = self.header().map_or(0, |it| it.snapshot_bytes) - self.loaded_bytes;
        let snapshot = &rest[..left.min(rest.len() as u64) as usize];
        self.loaded_bytes += snapshot.len() as u64;
        // The decoder copies its input, which is cheaper in pieces that fit into the CPU cache.
        snapshot.chunks(256 << 10).try_for_each(|chunk| self.decoder.push(chunk))
    }

    fn finish(self) -> Result<(BackupHeader, Snapshot), SnapshotError> {
        Ok((self.header().ok_or(SnapshotError::NotASnapshot)?, self.decoder.finish()?))
    }
}

impl Archive {
    /// Adds one full backup to the archive, which is created if necessary. It includes every write
    /// that was acknowledged before this call.
    ///
    /// # Errors
    /// The cluster or the bucket fails, or the archive belongs to another cluster.
    pub async fn save(&self, client: &Client, progress: &Progress) -> Result<Saved, BackupError> {
        let (lineage, timeline) = self.join(client, None).await?;
        let spool = self.download(client, lineage, timeline.id, progress).await?;
        let mut done = 0;
        for part in spool.parts() {
            let (name, bytes) = part?;
            done += bytes.content_length() as u64;
            self.bucket.put(name, bytes).await?;
            progress.bytes("Uploading", done, spool.saved.bytes);
        }
        Ok(spool.saved)
    }

    /// Downloads a backup of the cluster of `lineage`, and verifies its checksum.
    pub(crate) async fn download(
        &self,
        client: &Client,
        lineage: Lineage,
        timeline: TimelineId,
        progress: &Progress,
    ) -> Result<Spool, BackupError> {
        let unusable = |reason: &str| {
            ErrorKind::Corrupt.because(format!("the node's backup {reason}; try again"))
        };
        let (mut file, created_at) = (new_spool_file()?, wall_time());
        let mut download = client.backup().await?;
        let mut chunk = download.next().await?;
        let BackupChunk { point, .. } = chunk;
        if chunk.lineage != lineage {
            return Err(unusable("comes from another cluster"));
        }
        let total = chunk.remaining_bytes.saturating_add(chunk.data.len() as u64);
        let count = total.div_ceil(CONTENT_BYTES as u64).try_into().unwrap_or(u32::MAX);
        let mut loader = Loader::new(Decoder::verifying());
        let (mut parts, mut content, mut bytes) = (Vec::new(), Vec::new(), 0);
        loop {
            loader.push(&chunk.data).map_err(|_| unusable("is corrupt"))?;
            content.extend_from_slice(&chunk.data);
            let is_last = chunk.remaining_bytes == 0;
            while content.len() >= CONTENT_BYTES || (is_last && !content.is_empty()) {
                let rest = content.split_off(content.len().min(CONTENT_BYTES));
                let number = parts.len() as u32 + 1;
                let stem = timeline.stem(Kind::Part { point, created_at, number, count });
                let (name, sealed) = self.seal(stem, std::mem::replace(&mut content, rest)).await;
                file.write_all(&sealed).map_err(spool_error)?;
                parts.push((name, bytes, sealed.len()));
                bytes += sealed.len() as u64;
            }
            progress.bytes("Downloading", total.saturating_sub(chunk.remaining_bytes), total);
            if is_last {
                break;
            }
            chunk = download.next().await?;
        }
        if loader.finish().is_err() || parts.len() != count as usize {
            return Err(unusable("is corrupt"));
        }
        Ok(Spool { saved: Saved { point, bytes }, file, parts })
    }

    /// Compresses and encrypts on another thread. Returns the object's name and bytes.
    pub(crate) async fn seal(&self, stem: String, content: Vec<u8>) -> (String, Vec<u8>) {
        let keys = self.keys.clone();
        spawn_blocking(move || keys.seal(&stem, &content)).await.expect("sealing does not panic")
    }

    /// Loads a complete full backup.
    pub(crate) async fn load(
        &self,
        full: &Full,
        progress: &Progress,
    ) -> Result<(BackupHeader, Snapshot), Failure> {
        let (mut loader, mut done) = (Loader::new(Decoder::default()), 0);
        let mut scratch = Scratch::new(None);
        let mut contents = pin!(self.read_all(full.parts.values()));
        let unsupported = || BackupError::unsupported(&self.bucket.url);
        while let Some((part, content)) = contents.next().await {
            // The checksum has matched, so this is not corruption.
            loader.push(&content?).map_err(|_| unsupported())?;
            if let Some(store) = loader.decoder.store_mut() {
                scratch.spill(store).map_err(spill_error)?;
            }
            done += part.bytes;
            progress.bytes("Loading the full backup", done, full.bytes());
        }
        let (header, snapshot) = loader.finish().map_err(|_| unsupported())?;
        if snapshot.point() != full.point {
            return Err(Failure::of(&full.parts[&1], "has another state than its name says"));
        }
        Ok((header, snapshot))
    }
}
