//! Shrinks the cache while memory is short, and logs corrupt files.

use raft_kv_protocol::request::ValueStatus;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
use raft_kv_store::values::CorruptFile;
use raft_kv_system::throttle::Throttle;
use std::time::Duration;
use tracing::{info, warn};

/// For how long the cache stays empty after a shortage. Otherwise it would cause the next one.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(10);

/// What the driver has last told the replica and the operator about the values.
#[derive(Debug, Default)]
pub(super) struct ValueWatch {
    is_empty_until: Option<Instant>,
    failed_reads: u64,
    has_corrupt_files: bool,
    has_corrupt_journal: bool,
    throttle: Throttle,
}

impl ValueWatch {
    /// The input for the replica, if the room for the cache has changed.
    pub(super) fn poll_room(&mut self, now: Instant, is_short: bool) -> Option<StorageInput> {
        if is_short {
            let begins = self.is_empty_until.replace(now + SHORTAGE_PAUSE).is_none();
            return begins.then_some(StorageInput::CacheRoom(0));
        }
        self.is_empty_until
            .take_if(|until| now >= *until)
            .map(|_| StorageInput::CacheRoom(u64::MAX))
    }

    /// Logs new corruption, and the end of its repair.
    pub(super) fn log(&mut self, status: ValueStatus, last: Option<CorruptFile>) {
        if let Some(corruption) = last
            && status.failed_reads > self.failed_reads
            && self.throttle.allows()
        {
            self.failed_reads = status.failed_reads;
            self.has_corrupt_files = true;
            warn!(
                failed_reads = status.failed_reads,
                "{corruption}; reads of its lost values fail on this node until another member has \
                 sent copies; check the disk"
            );
        }
        let had_corrupt_files =
            std::mem::replace(&mut self.has_corrupt_files, status.corrupt_files > 0);
        if had_corrupt_files && !self.has_corrupt_files {
            // A warning that the throttle has held back must not follow this line.
            self.failed_reads = status.failed_reads;
            info!("no value file is corrupt any more");
        }
        let had_corrupt_journal =
            std::mem::replace(&mut self.has_corrupt_journal, status.has_corrupt_journal);
        if had_corrupt_journal && !self.has_corrupt_journal {
            info!("no journal file is corrupt any more");
        }
    }
}
