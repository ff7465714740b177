//! Raft, the key-value state machine, and their wire and disk formats.
//!
//! The crate is sans-I/O and deterministic: it has no files, sockets, clocks, threads or logging,
//! and its only randomness is a seeded generator that is part of a node's state.
//!
//! # The driver contract
//!
//! A node is a [`Replica`](replica::Replica). A *driver* (the real node or the simulator) supplies
//! its I/O and its time through these calls:
//!
//! ```text
//! Replica::restore(config, durable, now) -> Replica
//! replica.load_snapshot(now, snapshot) // if it has one, and for each `load` effect
//! replica.step(now, input)        // a message, a request, a completed write, or a timer
//! replica.effects_within(now, accounts) -> Effects // what to write, send, reply and run
//! replica.deadline() -> Instant   // the latest time to step Input::Wake
//! ```
//!
//! 1. Step all available inputs, then take the effects once. This is what produces batching. A busy
//!    driver first dispatches `urgent_effects`, so that its disk and its peers can work while it
//!    applies committed entries.
//! 2. Execute each `write` in order, and step `Input::Persisted(seq)` only once it is durable.
//!    Reports are cumulative. A failed fsync must terminate the process, because a retry can
//!    falsely report success.
//! 3. Dispatch `send`, `reply` and `events` immediately, in any order and from any thread. Messages
//!    may be lost, reordered and, unless `Config::no_duplicates` is set, duplicated. `dropped`
//!    holds large values that are slow to free; a driver with threads should drop them in the
//!    background.
//! 4. Deliver messages that have already arrived before `Input::Wake`. A process resuming from a
//!    pause must not campaign while the leader's heartbeat is waiting in its socket.
//! 5. Read the log before [`restore`](replica::Replica::restore). Read the snapshot, at startup or
//!    when the `load` effect names one, while the node participates in Raft. Until
//!    [`load_snapshot`](replica::Replica::load_snapshot), it serves only status requests and the
//!    node's own leadership transfer.
//! 6. Verify who sends each client request, and pass that as its [`Caller`](store::auth::Caller).
//!    A client must never be able to choose it.
//! 7. Deliver the `watch` responses of each stream in order, and acknowledge them. Run the `jobs`
//!    on any thread. Give each request its [`Flow`](fair::Flow), and reserve its memory first.
//! 8. Act on the node's [`availability`](replica::Replica::availability).
//! 9. Report the wall clock with [`set_wall_clock`](replica::Replica::set_wall_clock). Without it,
//!    revisions have no times.
//!
//! A driver whose network has connections runs [`Links`](link::Links) beside the replica. They turn
//! `send` into frames, and frames into inputs.
//!
//! The core, not the driver, ensures that no message promises more than is on disk. A message is
//! released only after its term and the vote cast in that term are durable, and an acknowledgement
//! covers only durable entries. `docs/protocol.md` gives the argument.

#![warn(missing_docs)]

pub mod archive;
mod binary;
pub mod bytes;
mod checksum;
pub mod client;
pub mod collections;
pub mod config;
pub mod error;
pub mod fair;
pub mod health;
pub mod id;
pub mod link;
pub mod replica;
pub mod request;
pub mod store;
pub mod telemetry;
pub mod text;
pub mod time;
pub mod wal;
pub mod wire;

#[doc(hidden)]
pub use raft::internal::injected;
pub use raft_kv_consensus as raft;
