//! Where the [transcript](super::transcript) goes.

use std::fmt;
use std::sync::Arc;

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

    pub(crate) fn print(&self, line: String) {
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
