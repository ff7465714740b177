//! Keeps the large values of a state in a temporary file, so that a command needs memory only for
//! the keys.

use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use raft_kv_net::password::random_bytes;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_store::Store;
use raft_kv_store::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, SharedFile};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// Numbers are unique in the process, and above any of a data directory, because one store may get
/// files from several places.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1 << 63);

/// Blocks are collected into writes of this many bytes.
const WRITE_BYTES: usize = 256 << 10;

/// A temporary file for [`Values::spill`](raft_kv_store::values::Values::spill). It has no name, so
/// only this process can read it, and its space returns when the last clone of the store is
/// dropped, even after a crash. It is encrypted with a key that only this process has, so the
/// blocks that it leaves on the disk reveal nothing.
#[derive(Debug)]
pub struct Scratch {
    /// Where the file may be created, the best place last.
    places: Vec<PathBuf>,
    /// The file and its length, once it is needed.
    file: Option<(Arc<SealedFile>, u64)>,
    failure: Option<io::Error>,
}

impl Scratch {
    /// Uses the directory that `TMPDIR` names. Without that, it uses the first that is writable of
    /// `near`, `/var/tmp`, the working directory and `/tmp`. The last is often in memory, which
    /// would defeat the purpose.
    pub fn new(near: Option<&Path>) -> Self {
        let usual = ["/tmp", ".", "/var/tmp"].map(Path::new).into_iter().chain(near);
        let places = match std::env::var_os("TMPDIR").filter(|it| !it.is_empty()) {
            Some(chosen) => vec![chosen.into()],
            None => usual.map(Path::to_owned).collect(),
        };
        Self { places, file: None, failure: None }
    }

    /// Creates a temporary directory where [`Scratch::new`] would create its file. Dropping the
    /// result deletes it.
    ///
    /// # Errors
    /// None of those places is writable.
    pub fn directory() -> io::Result<TempDir> {
        let mut created = Err(io::ErrorKind::NotFound.into());
        for place in Self::new(None).places.iter().rev() {
            created = created.or_else(|_| tempfile::tempdir_in(place));
        }
        created
    }

    /// Moves the large values of `store` to the file, if they take much memory.
    ///
    /// # Errors
    /// The file cannot be written. The error says what to do.
    pub fn spill(&mut self, store: &mut Store) -> io::Result<()> {
        store.values_mut().spill(self).map_err(|NoSpace| {
            let error = self.failure.take().unwrap_or(io::ErrorKind::NotFound.into());
            let advice = "set TMPDIR to a directory with room for them";
            io::Error::other(format!(
                "cannot keep the values in a temporary file: {error}; {advice}"
            ))
        })
    }
}

impl Directory for Scratch {
    fn open(&self, _: FileId) -> SharedFile {
        Arc::new(Bytes::new())
    }

    fn create(
        &mut self,
        _: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        while self.file.is_none() {
            let place = self.places.pop().ok_or(NoSpace)?;
            match tempfile::tempfile_in(place) {
                Ok(file) => self.file = Some((Arc::new(SealedFile::new(file)), 0)),
                Err(error) => self.failure = Some(error),
            }
        }
        let (file, end) = self.file.as_mut().ok_or(NoSpace)?;
        let start = *end;
        let mut flush = |buffer: &mut Vec<u8>| {
            self.failure = file.write_all_at(buffer, *end).err();
            *end += buffer.len() as u64;
            buffer.clear();
            if self.failure.is_some() { Err(NoSpace) } else { Ok(()) }
        };
        let mut buffer = Vec::new();
        write(&mut |block| {
            buffer.extend_from_slice(block);
            if buffer.len() >= WRITE_BYTES { flush(&mut buffer) } else { Ok(()) }
        })?;
        flush(&mut buffer)?;
        let part = Part { file: file.clone(), start, length: *end - start };
        Ok((NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), Arc::new(part)))
    }
}

/// A value file within the temporary file.
struct Part {
    file: Arc<SealedFile>,
    start: u64,
    length: u64,
}

impl ReadAt for Part {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        self.file.read_exact_at(buffer, self.start + offset).map_err(|_| Corrupt)
    }
}

/// A file that is encrypted with AES-CTR. No offset is written twice, and the blocks of a value
/// file have their own checksums.
#[derive(Debug)]
struct SealedFile {
    file: File,
    key: EncryptingKey,
}

impl SealedFile {
    const BLOCK_BYTES: u64 = 16;

    fn new(file: File) -> Self {
        let key = UnboundCipherKey::new(&AES_256, &random_bytes::<32>());
        Self { file, key: key.and_then(EncryptingKey::ctr).expect("the key has the right length") }
    }

    /// Encrypts `bytes` in place, and writes them.
    fn write_all_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.apply_key_stream(bytes, offset);
        self.file.write_all_at(bytes, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset).map(|()| self.apply_key_stream(buffer, offset))
    }

    /// Encrypts or decrypts the `bytes` that belong at `offset`.
    fn apply_key_stream(&self, bytes: &mut [u8], offset: u64) {
        let apply = |bytes: &mut [u8], block: u64| {
            let counter = EncryptionContext::Iv128(u128::from(block).to_be_bytes().into());
            self.key.less_safe_encrypt(bytes, counter).expect("this mode takes any length");
        };
        let (block, skipped) = (offset / Self::BLOCK_BYTES, (offset % Self::BLOCK_BYTES) as usize);
        let mut first = [0; Self::BLOCK_BYTES as usize];
        apply(&mut first, block);
        let (head, rest) = bytes.split_at_mut(bytes.len().min(first.len() - skipped));
        head.iter_mut().zip(&first[skipped..]).for_each(|(byte, key)| *byte ^= key);
        apply(rest, block + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_part_can_be_read_back_and_the_disk_has_none_of_it() {
        let file = SealedFile::new(tempfile::tempfile().unwrap());
        let text = b"a secret that spans several blocks of the cipher, and ends within one";
        file.write_all_at(&mut text[..21].to_vec(), 0).unwrap();
        file.write_all_at(&mut text[21..].to_vec(), 21).unwrap();
        for (start, end) in [(0, text.len()), (3, 5), (15, 50), (32, 48)] {
            let mut found = vec![0; end - start];
            file.read_exact_at(&mut found, start as u64).unwrap();
            assert_eq!(found, text[start..end]);
        }
        let mut stored = vec![0; text.len()];
        file.file.read_exact_at(&mut stored, 0).unwrap();
        assert!(stored.windows(6).all(|part| !text.windows(6).any(|plain| plain == part)));
    }
}
