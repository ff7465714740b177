//! Returns freed memory to the operating system. mimalloc does that only while it allocates, so a
//! node that falls idle after a large delete would keep the memory indefinitely.

use mimalloc as _;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The time between two collections.
const INTERVAL: Duration = Duration::from_secs(5);

// SAFETY: this is the signature in mimalloc.h, and the function has no preconditions.
#[allow(unsafe_code)]
unsafe extern "C" {
    /// Frees the calling thread's empty pages. With `force`, also purges all free memory at once.
    safe fn mi_collect(force: bool);
}

/// Runs forever. It must run on the driver's thread, which allocates the store's memory.
pub(super) async fn release_periodically() {
    loop {
        sleep(INTERVAL).await;
        mi_collect(false);
        // Purging takes system calls in proportion to the memory, so it must not delay the driver.
        let _ = spawn_blocking(|| mi_collect(true)).await;
    }
}
