//! Shares a node's memory and work between its clients.
//!
//! Every request belongs to a [`Flow`]. Memory is reserved in one [`Ledger`], which leaves room for
//! the flows that hold less. Work that cannot start at once waits in a [`FairQueue`], which serves
//! the flows in turn. docs/guarantees.md describes the result under "Resources".
//!
//! The driver owns the ledger, because it allocates most of the memory. The replica reaches it
//! through [`Accounts`](crate::store::Accounts).

mod ledger;
mod queue;
mod slots;

pub use ledger::{Ledger, Purpose, Room, Share, share_max};
pub use queue::FairQueue;
pub use slots::Slots;

use raft_kv_protocol::id::Ticket;
use serde::{Deserialize, Serialize};

/// The requests of one tenant on one connection. The default is the node's own.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Flow {
    /// A user or, while authentication is off, a client address. It is the same at every node.
    pub tenant: u64,
    /// The connection.
    pub connection: u64,
}

/// What a reservation is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Holder {
    /// The reply to a request. A further reservation replaces the earlier one.
    Reply(Ticket),
    /// The next response with changes on a watch stream. Each has a reservation of its own.
    Changes(Ticket),
}

/// The memory that the replica needs in order to send something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// What it is for.
    pub holder: Holder,
    /// Who pays for it.
    pub flow: Flow,
    /// The size of the message in memory, together with its binary encoding.
    pub bytes: usize,
    /// If the changes are the first piece of a revision, the
    /// [length](crate::store::Accounts::change_bytes) of all its pieces, and otherwise 0. A driver
    /// that joins them must reserve that much more.
    pub revision_bytes: usize,
    /// Whether the replica waits if there is no room. The driver must then step
    /// `Input::Room`, unless the client goes away first.
    pub may_wait: bool,
}
