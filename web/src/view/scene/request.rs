//! The user's requests in the scene, and the places from which to send more.

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;

/// One of the user's requests, with its progress or result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request's position among the user's requests.
    pub id: u64,
    /// The operation, such as `x = 1`.
    pub label: String,
    /// Whether the request succeeded. `None` while it is pending, or if the outcome is unknown.
    pub succeeded: Option<bool>,
    /// The result. While the request is pending, its progress in at most 32 characters.
    pub status: String,
    /// Why the request is pending, in full sentences. `None` once it has ended.
    pub reason: Option<String>,
    /// What became of a request that has ended without a result, in full sentences.
    pub aftermath: Option<String>,
    /// When the request last began, ended or met its fate. `None` while it is queued.
    pub changed_at: Option<Instant>,
    /// Whether a fault holds the request up, rather than normal latency.
    pub stalled: bool,
    /// Whether the current attempt was lost, so that only a retry can complete the request.
    pub lost: bool,
}

/// The clients on the sides of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SideClients {
    /// One for each side, those without a quorum first. Empty if the network is whole.
    pub clients: Vec<SideClient>,
    /// What to do next in order to see an uncommitted entry replaced.
    pub advice: Option<String>,
    /// The step to rewind to, if it has become too late for that.
    pub rewind_to: Option<u64>,
}

/// A client that reaches only one side of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SideClient {
    /// The side's name, such as "Minority".
    pub name: String,
    /// The node beside which the client is.
    pub place: NodeId,
}
