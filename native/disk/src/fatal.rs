//! How any thread of a node stops it after an error that it cannot recover from.

use crate::error::NodeError;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::sync::SetOnce;

/// The first fatal error of a node. Once it is set, the driver executes no further effects, and the
/// node stops. Clones share the error.
#[derive(Clone, Debug, Default)]
pub struct Fatal(Arc<SetOnce<NodeError>>);

impl Fatal {
    /// Stops the node. A later error is ignored, because it usually follows from the first.
    pub fn set(&self, error: NodeError) {
        let _ = self.0.set(error);
    }

    /// Returns the error, if it is set.
    pub fn check(&self) -> Result<(), NodeError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }

    /// Resolves once the error is set.
    pub async fn wait(&self) -> NodeError {
        self.0.wait().await.clone()
    }

    /// Runs `work`. If it panics, stops the node and returns `None`.
    pub fn catch_panic<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|_| self.set_panicked()).ok()
    }

    /// Stops the node after a panic, whose cause the panic hook has reported.
    pub fn set_panicked(&self) {
        self.set(NodeError::other("the node has stopped; see the lines above".to_owned()));
    }
}
