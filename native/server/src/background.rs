//! Low-priority threads for work that no request waits for. Writing a snapshot takes about
//! 100 ms of CPU time, which must not become 100 ms of latency for clients.

use std::io;
use std::thread::{Builder, JoinHandle};

/// The niceness of a background thread (nice(2)). On a busy machine it gets a third of the CPU
/// time of a normal thread, so it still finishes.
#[cfg(target_os = "linux")]
const NICE: i32 = 5;

/// Spawns a low-priority thread.
///
/// # Errors
/// The operating system cannot create another thread.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        lower_priority();
        work()
    })
}

/// Lowers the priority of the calling thread. Best effort; does nothing outside Linux.
fn lower_priority() {
    // On Linux, setpriority(2) affects the calling thread and not the whole process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, NICE);
}
