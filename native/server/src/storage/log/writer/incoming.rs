//! Writes the chunks of a leader's snapshot to a temporary file, and gives that its name.

use super::{Failure, Writer};
use crate::storage::files::datadir::create_private;
use raft_kv_core::id::EntryId;
use std::fs;
use std::os::unix::fs::FileExt as _;

impl Writer {
    /// Executes [`Op::Receive`](raft_kv_core::wal::Op::Receive).
    pub(super) fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.dir.incoming_snapshot();
        let mut write = || {
            if offset == 0 {
                self.dir.check_in_place()?;
                self.incoming = Some(create_private(&path)?);
            }
            self.incoming.as_ref().expect("a transfer starts at 0").write_all_at(bytes, offset)?;
            self.incoming
                .take_if(|_| offset == 0 && bytes.is_empty())
                .map_or(Ok(()), |_| fs::remove_file(&path))
        };
        write().map_err(|error| Failure::new(&path, error))
    }

    /// Fsyncs the chunks so far.
    pub(super) fn sync_received(&self) -> Result<(), Failure> {
        let synced = self.incoming.iter().try_for_each(fs::File::sync_all);
        synced.map_err(|error| Failure::new(&self.dir.incoming_snapshot(), error))
    }

    /// Executes [`Op::StoreReceived`](raft_kv_core::wal::Op::StoreReceived).
    pub(super) fn store_received(&mut self, last: EntryId) -> Result<(), Failure> {
        self.sync_received()?;
        self.incoming = None;
        self.retry_while_full(|writer| {
            writer.rename_snapshot(&writer.dir.incoming_snapshot(), last)
        })?;
        self.sync_snapshot_name(last)
    }
}
