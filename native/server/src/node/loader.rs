//! Loads the node's snapshot in the background at startup.
//!
//! A large snapshot takes seconds. Meanwhile the node already votes, accepts entries and may even
//! become the leader. Only clients have to wait.

use crate::background;
use crate::fatal::Fatal;
use crate::inbox::{Inbound, Inbox};
use crate::storage::recovery::StoredSnapshot;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;
use tracing::info;

/// A handle to the thread that loads the snapshot and sends it to the driver.
#[derive(Debug)]
pub(crate) struct SnapshotLoader {
    is_low_priority: Arc<AtomicBool>,
}

impl SnapshotLoader {
    /// Starts the thread. Logs the start and the end if the snapshot has 1 MiB or more.
    ///
    /// # Errors
    /// The operating system cannot create another thread.
    pub(crate) fn start(snapshot: StoredSnapshot, inbox: Inbox, fatal: Fatal) -> io::Result<Self> {
        let is_low_priority = Arc::new(AtomicBool::new(false));
        let flag = is_low_priority.clone();
        let adjust_priority = move || {
            if flag.load(Ordering::Relaxed) {
                background::lower_priority();
            }
        };
        let size_mib = snapshot.size_mib();
        if size_mib > 0 {
            info!(size_mib, "loading the snapshot; client requests wait until it is loaded");
        }
        Builder::new().name("load".to_owned()).spawn(move || {
            let Some(result) = fatal.catch_panic(|| snapshot.read(adjust_priority)) else { return };
            if size_mib > 0 && result.is_ok() {
                info!("snapshot loaded");
            }
            inbox.blocking_send(Inbound::SnapshotLoaded(result.map(Box::new)));
        })?;
        Ok(Self { is_low_priority })
    }

    /// Lowers the thread's priority. For when another node is the leader and serves most clients.
    pub(crate) fn lower_priority(&self) {
        self.is_low_priority.store(true, Ordering::Relaxed);
    }
}
