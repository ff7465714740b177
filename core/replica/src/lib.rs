//! One node of raft-kv without I/O, and every decision that it makes.
//!
//! A [`Replica`] joins Raft to the store. It admits and answers requests, applies the log, and
//! decides when to write a checkpoint. [`link`] has the protocol between peers, and [`lifecycle`]
//! decides when a node starts, is held, starts again or exits.
//!
//! To replicate a state machine of your own, use `raft-kv-consensus` instead. To run a node inside
//! your program, use `raft-kv-server`.
//!
//! The crate is sans-I/O and deterministic: it has no files, sockets, clocks, threads or logging,
//! and its only randomness is a seeded generator that is part of a node's state.
//!
//! # Example
//!
//! A cluster of one node elects itself and commits a write. This driver only pretends to have a
//! disk and a clock.
//!
//! ```
//! use raft_kv_consensus::{Durable, Member};
//! use raft_kv_protocol::api::{Caller, Condition, Write};
//! use raft_kv_protocol::id::{Incarnation, NodeId, Ticket};
//! use raft_kv_protocol::request::Request;
//! use raft_kv_protocol::time::Instant;
//! use raft_kv_replica::{Config, Input, Replica};
//!
//! let members = vec![Member::new(NodeId(1), "localhost:8001")];
//! let config = Config::new(NodeId(1), Incarnation(1), members, 42);
//! let mut now = Instant(0);
//! let mut replica = Replica::restore(config, Durable::default(), now).unwrap();
//!
//! let request = Request::from(Write::set("city".into(), "Oslo".into(), Condition::Any));
//! let (ticket, flow, caller) = (Ticket(1), Default::default(), Caller::Anonymous);
//! replica.step(now, Input::Call { ticket, flow, caller, request: request.into() });
//! let response = loop {
//!     let mut effects = replica.effects();
//!     if let Some((_, response)) = effects.reply.pop() {
//!         break response;
//!     } else if let Some(write) = effects.write {
//!         replica.step(now, Input::Persisted(write.seq));
//!     } else {
//!         now = replica.deadline();
//!         replica.step(now, Input::Wake);
//!     }
//! };
//! assert!(response.is_ok());
//! ```
//!
//! # The driver contract
//!
//! A node is a [`Replica`]. A *driver* (the real node or the simulator) supplies
//! its I/O and its time through these calls:
//!
//! ```text
//! Replica::restore(config, durable, now) -> Result<Replica, _>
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
//! 3. Dispatch `send`, `reply`, `written` and `events` immediately, in any order and from any
//!    thread. Messages may be lost, reordered and, unless `Config::no_duplicates` is set,
//!    duplicated. `dropped` holds large values that are slow to free; a driver with threads should
//!    drop them in the background.
//! 4. Deliver messages that have already arrived before `Input::Wake`. A process resuming from a
//!    pause must not campaign while the leader's heartbeat is waiting in its socket.
//! 5. Read the log before [`restore`](Replica::restore). Read the snapshot, at startup or
//!    when the `load` effect names one, while the node participates in Raft. Until
//!    `Input::SnapshotLoaded`, it serves only status requests and its own leadership transfer.
//! 6. Verify who sends each client request, and pass that as its
//!    [`Caller`](raft_kv_protocol::api::Caller). A client must never be able to choose it.
//! 7. Deliver the `watch` responses of each stream in order, and acknowledge them. Run the `jobs`
//!    on any thread. Give each request its [`Flow`](raft_kv_store::fair::Flow), and reserve its
//!    memory first.
//! 8. Act on `stop`, `availability` and `needs_token_key`, and hand out the `backups`. Step
//!    `Input::Idle` after all effects, or else the deadline can stay due.
//! 9. Report the wall clock with `Input::WallClock`. Without it, revisions have no times.
//! 10. Run the [`fetches`](Fetch) off the main loop. They read old entries and snapshots
//!     for followers and archivers. Keep old segments of the log as `upkeep` asks, and report
//!     where the log starts.
//! 11. Execute the [`storage`](storage::StorageTask) tasks, and
//!     [report](storage::StorageInput) each checkpoint and the space on the disk.
//! 12. Store each [`Effects::recall`], and pass the last one in [`Config::recall`].
//! 13. A busy driver should turn requests into [`Checked`] ones on other threads, and let small
//!     reads share an [`Input::Barrier`]. It must [release](ReadView::release) each view.
//!
//! The other methods of a replica only report its state, for status pages, metrics and checks.
//!
//! A driver whose network has connections runs [`Links`](link::Links) beside the replica. They turn
//! `send` into frames, and frames into inputs. It starts the replica as the [`lifecycle`] says, and
//! runs that beside it too.
//!
//! The core, not the driver, ensures that no message promises more than is on disk. A message is
//! released only after its term and the vote cast in that term are durable, and an acknowledgement
//! covers only durable entries. `docs/design/protocol.md` gives the argument.

#![warn(missing_docs)]

mod collector;
mod config;
mod effects;
mod health;
#[doc(hidden)]
pub mod in_memory;
mod input;
mod jobs;
pub mod lifecycle;
pub mod link;
mod message;
mod recall;
mod replica;
mod requests;
mod settings;
mod standing;
mod state;
pub mod storage;

pub use collector::Collector;
pub use config::Config;
pub use effects::{Dropped, Effects, LogUpkeep, Stop};
pub use health::availability::Availability;
pub use health::clocks::ClockMessage;
pub use health::freshness::Freshness;
pub use health::history_check::Testimony;
pub use health::speed_check::SpeedMessage;
pub use health::state_check::{StateCheckId, StateCheckMessage};
pub use input::Input;
pub use jobs::{Job, JobKind, JobResult};
pub use message::{Envelope, PeerBody};
pub use recall::{Leadership, Recall};
pub use replica::{Overview, Replica};
pub use requests::authentication::LoginSetup;
pub use requests::checked::Checked;
pub use requests::plain_response::Written;
pub use requests::read_view::{ReadView, Viewed};
pub use settings::quota::QuotaMessage;
pub use standing::Standing;
pub use storage::fetches::{Fetch, Fetched, LogRead};
