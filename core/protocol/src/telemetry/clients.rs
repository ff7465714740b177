//! What each client takes of a node.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The use of one node by one user at one address. The totals run from its first connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientUsage {
    /// The user, or the name in the client's certificate.
    pub user: Option<String>,
    /// Whether these are the requests that lacked a log-in.
    pub needs_login: bool,
    /// The client's IP address.
    pub address: String,
    /// The total of its requests and stream messages.
    pub requests: u64,
    /// Their total size.
    pub received_bytes: u64,
    /// The total size of its responses and events.
    pub sent_bytes: u64,
    /// The total work for its results and its lagging watches.
    pub work: u64,
    /// The total of its requests and watches that were refused as overloaded.
    pub refusals: u64,
    /// The memory that is reserved for it now.
    pub memory_bytes: u64,
    /// The number of its watches now.
    pub watches: u64,
}

impl ClientUsage {
    /// A rough sum of all its costs, by which clients are ranked.
    pub fn weight(&self) -> u64 {
        let (requests, work) = (self.requests.saturating_mul(4_096), self.work.saturating_mul(64));
        let costs = [requests, work, self.received_bytes, self.sent_bytes, self.memory_bytes];
        costs.into_iter().fold(0, u64::saturating_add)
    }
}

impl fmt::Display for ClientUsage {
    /// Names the client.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.user {
            Some(user) => write!(f, "user {user:?} at {}", self.address),
            None if self.needs_login => write!(f, "a client without a log-in at {}", self.address),
            None => write!(f, "the client at {}", self.address),
        }
    }
}
