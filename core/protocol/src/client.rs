//! The client's side of the protocol, without I/O.
//!
//! These state machines decide what a client is told. The Rust client, the page and the simulator
//! drive them, and so does a node on behalf of etcd's clients. A driver supplies connections,
//! timers and random numbers, and chooses the node for each attempt.
//!
//! | Type | Decides |
//! |---|---|
//! | [`Call`], [`SessionPool`] | Whether to retry, and whether a request may have been executed |
//! | [`WatchCursor`], [`Probe`] | Which changes to deliver, where to resume, and when to move on |
//! | [`Pages`] | Which reads make up a large range |
//! | [`LeaseTimer`] | When to renew a lease, and when it counts as lost |
//! | [`RenewalStream`] | What a stream of overlapping renewals reports |
//! | [`lock`] | Who holds a lock or leads an election |

mod call;
mod lease;
pub mod lock;
mod pages;
mod watch;

pub use call::{Backoff, Call, Next, SessionPool};
pub use lease::{LeaseTimer, OpenRenewal, RenewalStream};
pub use pages::Pages;
pub use watch::{Probe, ProbeAction, WatchCursor};
