//! The body of an HTTP request, for the APIs that need all of it.

use axum::body::{Body, to_bytes};

/// The body that the gate has received.
pub(crate) async fn received(body: Body) -> axum::body::Bytes {
    to_bytes(body, usize::MAX).await.expect("the body is in memory")
}
