//! Runs the Raft core on a real machine.
//!
//! The node, `raft-kv`. No module depends on one listed above it:
//!
//! | module | purpose |
//! |---|---|
//! | [`node`] | flags, bootstrap, the driver loop around the replica, shutdown |
//! | [`api`] | the client-facing HTTP and WebSocket API, and the web page |
//! | [`transport`] | connections between nodes |
//! | [`inbox`] | the driver's input queue |
//! | [`storage`] | the data directory: recovery and the writer thread |
//! | [`backup`], [`progress`] | the backup format; progress lines |
//! | [`metrics`] | counters, histograms, and the history of events and load |
//! | [`net`] | the listener, and the limits on connections and their memory |
//! | [`descriptors`], [`throttle`] | the limit on open files; a rate limit for diagnostics |
//! | [`console`], [`background`], [`error`] | output, low-priority threads, startup errors |

#[cfg(injected_bugs)]
compile_error!("a real node must not be built with `--cfg injected_bugs`");

pub mod api;
pub mod background;
pub mod backup;
pub mod console;
pub mod descriptors;
pub mod error;
pub mod inbox;
pub mod metrics;
pub mod net;
pub mod node;
pub mod progress;
pub mod storage;
pub mod throttle;
pub mod transport;
