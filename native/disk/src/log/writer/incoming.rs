//! Stores a leader's snapshot as its chunks arrive: the large values in value files, and the rest
//! in a temporary file, which finally gets its name.

use super::{Failure, Writer};
use crate::files::durable::create_private;
use crate::files::received_value_limits;
use raft_kv_log::wal::snapshot::Receiver;
use raft_kv_protocol::id::EntryId;
use raft_kv_store::blocks::NoSpace;
use raft_kv_store::files::Directory;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

/// A snapshot that is being received. Dropping this lets its value files go.
pub(super) struct Incoming {
    file: File,
    length: u64,
    receiver: Receiver,
}

impl Writer {
    /// Executes [`Op::Receive`](raft_kv_log::wal::Op::Receive).
    pub(super) fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if offset == 0 {
            self.incoming = None;
            if bytes.is_empty() {
                // The transfer was abandoned. The next start deletes a file that is left.
                let _ = fs::remove_file(self.dir.incoming_snapshot());
                return Ok(());
            }
            self.retry_while_full(Self::begin_incoming)?;
        }
        let converted = self.incoming().receiver.push(bytes);
        self.retry_while_full(|writer| writer.append_incoming(&converted))?;
        self.retry_while_full(|writer| writer.write_values(Receiver::spill))
    }

    fn incoming(&mut self) -> &mut Incoming {
        self.incoming.as_mut().expect("a transfer starts at 0")
    }

    fn begin_incoming(&mut self) -> Result<(), Failure> {
        let path = self.dir.incoming_snapshot();
        let created = self.dir.check_in_place().and_then(|()| create_private(&path));
        let file = created.map_err(|error| Failure::new(&path, error))?;
        let receiver = Receiver::new(received_value_limits());
        self.incoming = Some(Incoming { file, length: 0, receiver });
        Ok(())
    }

    fn append_incoming(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.dir.incoming_snapshot();
        let Incoming { file, length, .. } = self.incoming();
        file.write_all_at(bytes, *length).map_err(|error| Failure::new(&path, error))?;
        *length += bytes.len() as u64;
        Ok(())
    }

    /// Lets the receiver `write` value files.
    fn write_values<T>(
        &mut self,
        write: impl FnOnce(&mut Receiver, &mut dyn Directory) -> Result<T, NoSpace>,
    ) -> Result<T, Failure> {
        let data_files = self.data_files.clone();
        // The leader is waiting for this, so one fsync for each file is enough.
        let mut directory = data_files.directory(|_| true);
        let written = write(&mut self.incoming().receiver, &mut directory);
        written.map_err(|NoSpace| Failure::new(self.dir.path(), directory.take_failure()))
    }

    /// Fsyncs the chunks so far.
    pub(super) fn sync_received(&self) -> Result<(), Failure> {
        let synced = self.incoming.iter().try_for_each(|incoming| incoming.file.sync_all());
        synced.map_err(|error| Failure::new(&self.dir.incoming_snapshot(), error))
    }

    /// Executes [`Op::StoreReceived`](raft_kv_log::wal::Op::StoreReceived).
    pub(super) fn store_received(&mut self, last: EntryId) -> Result<(), Failure> {
        let (end, files) = self.retry_while_full(|writer| writer.write_values(Receiver::finish))?;
        self.retry_while_full(|writer| writer.append_incoming(&end))?;
        self.sync_received()?;
        self.incoming = None;
        self.retry_while_full(|writer| {
            writer.rename_snapshot(&writer.dir.incoming_snapshot(), last)
        })?;
        self.unsynced.installed = Some(files);
        self.sync_snapshot_name(last)
    }
}
