//! What a running node shares with the program that started it.

use crate::fatal::Fatal;
use crate::memory::MemoryGauge;
use raft_kv_net::page::Page;
use std::fmt;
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
    /// Measures the memory that the process holds. Without it, the node has no backstop, and relies
    /// on its estimates alone.
    pub memory: Option<Arc<dyn MemoryGauge>>,
}

/// The destination of a node's transcript: the lines about elections and members that `raft-kv`
/// prints. The default logs them through `tracing`, at level `info` with the target `transcript`.
#[derive(Clone)]
pub struct Console(Arc<dyn Fn(String) + Send + Sync>);

impl Console {
    /// Passes each line, without a newline, to `print`. It runs on the driver's thread, so it must
    /// not block.
    pub fn new(print: impl Fn(String) + Send + Sync + 'static) -> Self {
        Self(Arc::new(print))
    }

    pub(super) fn print(&self, line: String) {
        (self.0)(line);
    }
}

impl Default for Console {
    fn default() -> Self {
        Self::new(|line| tracing::info!(target: "transcript", "{line}"))
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console").finish_non_exhaustive()
    }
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
