//! Returns freed memory to the operating system. mimalloc does that only while it allocates, so a
//! node that falls idle after a large delete would keep the memory indefinitely.

use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The time between two collections.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs forever. It must run on the driver's thread, which allocates the store's memory.
pub(super) async fn release_periodically(release: fn(bool)) {
    loop {
        sleep(INTERVAL).await;
        release(false);
        // Purging takes system calls in proportion to the memory, so it must not delay the driver.
        let _ = spawn_blocking(move || release(true)).await;
    }
}
