//! Connections between nodes.
//!
//! [`raft_kv_replica::link`] makes all decisions about them, and the simulator runs that code. This
//! module supplies the I/O:
//!
//! - [`links`] executes those decisions, and moves the frames.
//! - [`dial`] opens a connection, at an address from the [`resolver`].
//! - [`accept`] takes one over, once [`authenticate`] has checked its certificate.
//! - [`handshake`] starts every connection, and [`probe`] contacts the peers before startup.
//! - [`announce`] talks to nodes that may belong to another cluster, which get no link.

pub(crate) mod accept;
pub(crate) mod announce;
pub(crate) mod authenticate;
pub(crate) mod dial;
pub(crate) mod handshake;
pub(crate) mod links;
pub(crate) mod probe;
mod proofs;
mod readiness;
pub(crate) mod resolver;
pub(crate) mod source;
pub(crate) mod state;

pub(crate) use state::Transport;

/// The HTTP path at which a node accepts peer connections.
pub const PEER_PATH: &str = "/v1/peer";
