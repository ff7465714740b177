//! Threads for work that would delay the driver.
//!
//! They keep the normal priority. Writes wait for a checkpoint, a snapshot transfer or a backup
//! that falls behind, so on a busy machine a lower priority would slow the very clients that it is
//! meant to favor.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Spawns a thread with this `name`.
///
/// # Errors
/// The operating system cannot create another thread.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(work)
}
