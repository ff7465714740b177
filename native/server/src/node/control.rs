//! What a running node shares with the program that started it.

use crate::driver::Console;
use raft_kv_disk::fatal::Fatal;
use raft_kv_net::page::Page;
use raft_kv_system::gauge::MemoryGauge;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, SetOnce};

/// How long a stopping runtime waits for blocking work. A DNS lookup cannot be cancelled, and may
/// take much longer.
pub(super) const BLOCKING_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects a node to facilities of the whole process. The default uses none.
#[derive(Clone, Debug, Default)]
pub struct Hooks {
    /// Receives the transcript.
    pub console: Console,
    /// Whether the node reports its readiness and status to systemd, if `NOTIFY_SOCKET` is set.
    pub notifies_systemd: bool,
    /// The web page that the node serves at `/`.
    pub page: Page,
    /// Measures the memory that the process holds. The default is what the kernel reports. The
    /// crate `raft-kv-allocator` has a gauge that is quicker to notice a shortage.
    pub memory: Option<Arc<dyn MemoryGauge>>,
}

/// The requests to a node, and its progress. It outlives the node's incarnations.
#[derive(Debug, Default)]
pub(crate) struct Control {
    pub(crate) hooks: Hooks,
    /// Asks for a graceful shutdown.
    pub(crate) stop: SetOnce<()>,
    /// Asks to reload the certificates.
    pub(crate) reload: Arc<Notify>,
    /// Set once the port accepts connections.
    pub(crate) listening: SetOnce<()>,
    pub(crate) fatal: Fatal,
    /// Set once the port, the data directory and the threads are released.
    pub(crate) stopped: SetOnce<()>,
}
