//! Access to the core's bug injection, which is one global setting.

use raft_kv_consensus::internal::injected::Bug;

/// Whether this build can inject bugs. The page is always built with `--cfg injected_bugs`.
pub const AVAILABLE: bool = cfg!(injected_bugs);

/// Calls `action` with `bug` active. The lock lets tests play different recipes in parallel.
#[cfg(injected_bugs)]
pub(super) fn with<T>(bug: Option<Bug>, action: impl FnOnce() -> T) -> T {
    use std::sync::{Mutex, PoisonError};

    static LOCK: Mutex<()> = Mutex::new(());
    let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    raft_kv_consensus::internal::injected::inject(bug);
    action()
}

/// Calls `action`. This build contains no bugs to activate.
#[cfg(not(injected_bugs))]
pub(super) fn with<T>(_bug: Option<Bug>, action: impl FnOnce() -> T) -> T {
    action()
}
