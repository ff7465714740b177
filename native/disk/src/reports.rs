//! The way on which the storage's threads report to the replica.

use raft_kv_replica::storage::StorageInput;
use std::fmt;
use std::sync::Arc;

/// Passes reports to the driver, in the order in which they are sent.
#[derive(Clone)]
pub struct Reports(Arc<dyn Fn(StorageInput) + Send + Sync>);

impl Reports {
    /// Reports go to `deliver`, which must not block, because any thread or task may call it.
    pub fn new(deliver: impl Fn(StorageInput) + Send + Sync + 'static) -> Self {
        Self(Arc::new(deliver))
    }

    pub fn send(&self, input: StorageInput) {
        (self.0)(input);
    }
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reports")
    }
}
