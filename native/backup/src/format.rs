//! What both formats of backup files share: a multiple of 512 bytes, followed by its SHA-256.

mod bbolt;
mod etcd;
mod raft_kv;

pub(crate) use etcd::consistent_index;

use crate::content::Backup;
use crate::progress::Progress;
use crate::scratch::Scratch;
use aws_lc_rs::digest::{Context, SHA256};
use raft_kv_protocol::id::{Incarnation, Revision};
use raft_kv_store::values::CorruptFile;
use raft_kv_store::{Ancestry, Store};
use std::cell::Cell;
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom};
use std::rc::Rc;

/// The part before the checksum is a multiple of this.
const BLOCK_BYTES: u64 = 512;

const CHECKSUM_BYTES: usize = 32;

/// How much is encoded or read at a time.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// A part of a backup file, and the number of bytes after it.
pub type Chunk = (Vec<u8>, u64);

/// The length of a file without its checksum, and those bytes in pieces of any size.
type Content<'a> = (u64, Box<dyn Iterator<Item = Vec<u8>> + 'a>);

/// Where an encoder notes a value that it cannot read. Its pieces are then useless.
type Failure = Rc<Cell<Option<CorruptFile>>>;

/// The format of a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Our own, which keeps the whole state.
    RaftKv,
    /// That of etcd's snapshots, which etcd can restore too.
    Etcd,
}

impl Format {
    /// Measures the state, and passes the length of each piece to `on_measured`. That visits every
    /// key, and for etcd's format it reads every value too. The result then encodes the state.
    ///
    /// # Errors
    /// A value cannot be read from its file.
    pub fn encode(
        self,
        backup: &Backup,
        on_measured: impl FnMut(usize),
    ) -> Result<Chunks<'_>, CorruptFile> {
        let failure = Failure::default();
        let (length, pieces) = match self {
            Self::RaftKv => raft_kv::encode(backup, &failure, on_measured),
            Self::Etcd => etcd::encode(backup, &failure, on_measured),
        };
        failure.get().map_or(Ok(()), Err)?;
        let (remaining_bytes, hash) = (length + CHECKSUM_BYTES as u64, Context::new(&SHA256));
        Ok(Chunks { pieces, piece: Vec::new(), offset: 0, remaining_bytes, hash, failure })
    }

    /// What a file of this format would lose of `backup`, so that a restore from it is not safe:
    /// the password of root, or that the backup may be stale.
    pub fn loss(self, backup: &Backup) -> Option<String> {
        if self == Self::RaftKv && backup.may_be_stale {
            let loss = "only etcd's format records that the snapshot was taken without a quorum, \
                        so restore it as it is";
            return Some(loss.to_owned());
        }
        self.warning(backup).filter(|_| etcd::locks_out_root(&backup.snapshot.store))
    }

    /// What will not work if etcd restores `backup` from a file of this format.
    pub fn warning(self, backup: &Backup) -> Option<String> {
        match self {
            Self::RaftKv => None,
            Self::Etcd => etcd::warning(&backup.snapshot.store),
        }
    }
}

/// The SHA-256 at the end of a backup file. Displayed in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum(pub [u8; CHECKSUM_BYTES]);

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Why a file cannot be used as a backup.
#[derive(Debug)]
pub(crate) enum FormatError {
    /// The file does not start like a backup. It may be of this other kind.
    NotABackup(Option<String>),
    /// The file is a database of etcd without a checksum, or a truncated snapshot.
    NoChecksum,
    /// A page or a record of etcd's database is invalid, as described.
    Corrupt(String),
    /// The store cannot hold what etcd's database has. The text says why, and what to do.
    Incompatible(String),
    /// The file is shorter or longer than its header says.
    Length {
        /// The file's length in bytes.
        actual: u64,
        /// The length that follows from the header, or the smallest one if that is incomplete.
        expected: u64,
    },
    /// The checksum does not match.
    Checksum,
    /// The checksum matches, but the version or the content is unknown.
    Unsupported,
    /// Reading has failed.
    Io(io::Error),
}

impl From<io::Error> for FormatError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The bytes of a backup file, encoded one chunk at a time. The checksum is the last chunk. After
/// an error, there is no further one.
pub struct Chunks<'a> {
    pieces: Box<dyn Iterator<Item = Vec<u8>> + 'a>,
    /// The current piece, which has been yielded up to `offset`.
    piece: Vec<u8>,
    offset: usize,
    remaining_bytes: u64,
    hash: Context,
    failure: Failure,
}

impl Chunks<'_> {
    /// The number of bytes that have not been yielded yet.
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<Chunk, CorruptFile>;

    fn next(&mut self) -> Option<Self::Item> {
        let content_bytes = self.remaining_bytes.checked_sub(CHECKSUM_BYTES as u64)?;
        let length = content_bytes.min(CHUNK_BYTES as u64) as usize;
        let mut chunk = Vec::with_capacity(length);
        while chunk.len() < length {
            if self.offset == self.piece.len() {
                let piece = self.pieces.next();
                if let Some(corruption) = self.failure.get() {
                    self.remaining_bytes = 0;
                    return Some(Err(corruption));
                }
                self.piece = piece.expect("the content has the measured length");
                self.offset = 0;
            }
            let end = self.piece.len().min(self.offset + length - chunk.len());
            chunk.extend_from_slice(&self.piece[self.offset..end]);
            self.offset = end;
        }
        self.hash.update(&chunk);
        if content_bytes == 0 {
            chunk.extend_from_slice(self.hash.clone().finish().as_ref());
        }
        self.remaining_bytes -= chunk.len() as u64;
        Some(Ok((chunk, self.remaining_bytes)))
    }
}

/// A file whose length and checksum are right.
pub(crate) struct Checked {
    pub(crate) checksum: Checksum,
    format: Format,
    /// The length without the checksum.
    content_bytes: u64,
}

/// Checks the length and the checksum of a file of any format and version, in constant memory.
/// With `allows_no_checksum`, the database from etcd's data directory is accepted too.
///
/// # Errors
/// The file is unreadable, corrupt, or not a backup.
pub(crate) fn verify(
    file: &mut (impl Read + Seek),
    allows_no_checksum: bool,
    progress: &Progress,
) -> Result<Checked, FormatError> {
    let actual = file.seek(SeekFrom::End(0))?;
    let header = raft_kv::read_header(file)?;
    let (format, has_checksum) = match raft_kv::expected_bytes(&header, actual) {
        Some(expected) if expected == actual => (Format::RaftKv, true),
        Some(expected) => return Err(FormatError::Length { actual, expected }),
        None if !bbolt::has_magic(&header) => {
            let mut head = Vec::new();
            file.rewind()?;
            file.take(BLOCK_BYTES).read_to_end(&mut head)?;
            return Err(FormatError::NotABackup(raft_kv_text::describe(&head)));
        }
        None if actual % BLOCK_BYTES == CHECKSUM_BYTES as u64 => (Format::Etcd, true),
        None if actual % BLOCK_BYTES != 0 => {
            return Err(FormatError::Corrupt("it is truncated".to_owned()));
        }
        None if allows_no_checksum => (Format::Etcd, false),
        None => return Err(FormatError::NoChecksum),
    };
    let content_bytes = actual - if has_checksum { CHECKSUM_BYTES as u64 } else { 0 };
    file.rewind()?;
    let mut hash = Context::new(&SHA256);
    read_chunks(file, content_bytes, "Verifying", progress, |chunk| {
        hash.update(chunk);
        Ok(())
    })?;
    let checksum = Checksum(hash.finish().as_ref().try_into().expect("32 bytes"));
    if has_checksum {
        let mut stored = [0; CHECKSUM_BYTES];
        file.read_exact(&mut stored)?;
        if stored != checksum.0 {
            return Err(FormatError::Checksum);
        }
    }
    Ok(Checked { checksum, format, content_bytes })
}

/// Verifies and decodes a file of either format. Its large values go to `scratch`.
///
/// # Errors
/// Any `FormatError`. No input causes a panic.
pub(crate) fn decode(
    file: &mut (impl Read + Seek),
    allows_no_checksum: bool,
    mut scratch: Scratch,
    progress: &Progress,
) -> Result<(Backup, Checksum), FormatError> {
    let checked = verify(file, allows_no_checksum, progress)?;
    let backup = match checked.format {
        Format::RaftKv => raft_kv::decode(file, &mut scratch, progress)?,
        Format::Etcd => etcd::decode(file, checked.content_bytes, &mut scratch, progress)?,
    };
    Ok((backup, checked.checksum))
}

/// The cluster that a backup was made of, and how far that had come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// [`Incarnation::UNKNOWN`] in etcd's format.
    pub(crate) cluster: Incarnation,
    pub(crate) revision: Revision,
    first_cluster: Incarnation,
    ancestry: Ancestry,
}

impl Origin {
    fn of(cluster: Incarnation, store: &Store) -> Self {
        let first_cluster = store.ancestor().unwrap_or(cluster);
        Self {
            cluster,
            revision: store.revision(),
            first_cluster,
            ancestry: store.ancestry(cluster),
        }
    }

    /// Whether this cluster was restored from a state that had all the writes of `other`.
    pub(crate) fn descends_from(&self, other: &Self) -> bool {
        self.cluster != other.cluster
            && self.first_cluster == other.first_cluster
            && self.ancestry.includes(&other.ancestry)
    }
}

/// The origin of a file of either format, or `None` if it is no backup that this version can read.
/// Only etcd's format has to be decoded for that.
pub(crate) fn origin(
    file: &mut (impl Read + Seek),
    scratch: Scratch,
    progress: &Progress,
) -> Option<Origin> {
    raft_kv::origin(file).or_else(|| {
        let (backup, _) = decode(file, true, scratch, progress).ok()?;
        Some(Origin::of(Incarnation::UNKNOWN, &backup.snapshot.store))
    })
}

/// Passes the next `length` bytes of `file` to `consume`.
fn read_chunks(
    file: &mut impl Read,
    length: u64,
    step: &str,
    progress: &Progress,
    mut consume: impl FnMut(&[u8]) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    let (mut buffer, mut done) = (vec![0; length.min(CHUNK_BYTES as u64) as usize], 0);
    while done < length {
        let chunk = &mut buffer[..(length - done).min(CHUNK_BYTES as u64) as usize];
        file.read_exact(chunk)?;
        consume(chunk)?;
        done += chunk.len() as u64;
        progress.bytes(step, done, length);
    }
    Ok(())
}
