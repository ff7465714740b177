//! A client request in the scene.

/// One of the user's requests, with its progress or result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request's index in the run's history.
    pub id: u64,
    /// The operation, such as `x = 1`.
    pub label: String,
    /// Whether the request succeeded. `None` while it is pending, or if the outcome is unknown.
    pub succeeded: Option<bool>,
    /// The result. While the request is pending, its progress in at most 32 characters.
    pub status: String,
    /// Why the request is pending, in full sentences. `None` once it has ended.
    pub reason: Option<String>,
    /// Whether a fault holds the request up, rather than normal latency.
    pub stalled: bool,
    /// Whether the current attempt was lost, so that only a retry can complete the request.
    pub lost: bool,
}
