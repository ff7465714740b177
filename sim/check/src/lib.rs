//! Checks a trace of any Raft implementation against Figures 2 and 3 of the paper.
//!
//! docs/traces.md describes the format. [`Trace::parse`] reads it, and [`check`] finds the first
//! step that breaks a [`Rule`]:
//!
//! ```
//! use raft_kv_check::{Rule, Trace, check};
//!
//! let text = r#"
//!     {"node":1,"event":"state","term":2,"role":"follower","votedFor":2}
//!     {"node":2,"event":"state","term":2,"role":"candidate","votedFor":2}
//!     {"node":1,"event":"state","term":2,"role":"follower","votedFor":null}
//! "#;
//! let trace = Trace::parse(&[("run.jsonl", text)])?;
//! let violation = check(&trace).violation.expect("node 1 forgets its vote");
//! assert_eq!((violation.rule, trace.steps[violation.step].line), (Rule::OneVote, 4));
//! # Ok::<(), raft_kv_check::ParseError>(())
//! ```
//!
//! The crate does not depend on raft-kv's Raft, so the two cannot share a mistake through shared
//! code. It does no I/O. Traces are untrusted: memory is bounded, and the time is linear in their
//! length, apart from the logarithm of sorted maps.

#![warn(missing_docs)]

mod check;
mod describe;
mod log;
mod order;
mod parse;
mod report;
mod rule;
mod trace;

pub use check::check;
pub use log::{Command, Entry, EntryId, Log, LogChange};
pub use parse::{ParseError, is_trace};
pub use report::{Report, Skipped, Violation};
pub use rule::Rule;
pub use trace::{Body, Event, Message, NodeId, Role, State, Step, Trace};
