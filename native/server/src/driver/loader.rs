//! Loads the node's state in the background: at startup, and after a leader has sent a snapshot.
//!
//! A large state takes seconds. Meanwhile the node already votes, accepts entries and may even
//! become the leader. Only clients have to wait.

use crate::inbox::{Inbound, Inbox};
use raft_kv_disk::background;
use raft_kv_disk::fatal::Fatal;
use raft_kv_disk::files::data::DataFiles;
use raft_kv_disk::startup::recovery::StoredState;
use raft_kv_replica::Dropped;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use tracing::info;

/// The threads that load and free states. A load waits for the others, so that two states are never
/// in memory together.
#[derive(Debug, Default)]
pub(crate) struct Loader {
    threads: Vec<JoinHandle<()>>,
    /// The latest load goes on for as long as this exists.
    wanted: Arc<()>,
}

impl Loader {
    /// Frees large values, which is slow. That happens here only if no thread can be spawned.
    pub(crate) fn free(&mut self, dropped: Vec<Dropped>) {
        self.threads.retain(|thread| !thread.is_finished());
        self.threads.extend(background::spawn("drop", move || drop(dropped)));
    }

    /// Whether anything is being loaded or freed.
    pub(crate) fn is_busy(&self) -> bool {
        self.threads.iter().any(|thread| !thread.is_finished())
    }

    /// Cancels any earlier load, and starts one that sends its result to the driver. Logs the start
    /// and the end if there is 1 MiB or more to read.
    ///
    /// # Errors
    /// The operating system cannot create another thread.
    pub(crate) fn load(
        &mut self,
        state: StoredState,
        data_files: Arc<DataFiles>,
        inbox: Inbox,
        fatal: Fatal,
    ) -> io::Result<()> {
        let earlier = std::mem::take(self).threads;
        let wanted = Arc::downgrade(&self.wanted);
        let load = move || {
            earlier.into_iter().for_each(|thread| drop(thread.join()));
            let size_mib = state.size_mib();
            if size_mib > 0 {
                info!(size_mib, "loading the snapshot; client requests wait until it is loaded");
            }
            let last = state.last();
            let result =
                state.read(&data_files, inbox.limits().values, || wanted.strong_count() > 0);
            if size_mib > 0 && result.is_ok() {
                info!("snapshot loaded");
            }
            if wanted.strong_count() > 0 {
                inbox.send_from_storage(Inbound::SnapshotLoaded(last, result.map(Box::new)));
            }
        };
        let thread =
            Builder::new().name("load".to_owned()).spawn(move || _ = fatal.catch_panic(load))?;
        self.threads.push(thread);
        Ok(())
    }
}
