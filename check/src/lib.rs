//! Checks a trace of any Raft implementation against Figures 2 and 3 of the paper, and explains why
//! a run makes no progress.
//!
//! docs/learn/traces.md describes the format. [`Suite::check`] splits a program's output at its
//! tests, and gives each [`Trace`] a [`Report`]. The report has the steps that break a [`Rule`],
//! and [`Remark`]s about steps that are safe but keep the cluster from making progress.
//!
//! ```
//! use raft_kv_check::{Rule, Run, Suite};
//!
//! let text = r#"
//!     {"node":1,"event":"state","term":2,"role":"follower","votedFor":2}
//!     {"node":2,"event":"state","term":2,"role":"candidate","votedFor":2}
//!     {"node":1,"event":"state","term":2,"role":"follower","votedFor":null}
//! "#;
//! let suite = Suite::check(&[("run.jsonl", text)], &[])?;
//! let Run { trace, report } = &suite.runs[0];
//! let violation = &report.violations[0];
//! assert_eq!((violation.rule, trace.steps[violation.step].line), (Rule::OneVote, 4));
//! # Ok::<(), raft_kv_check::ParseError>(())
//! ```
//!
//! The crate does not depend on raft-kv's Raft, so the two cannot share a mistake through shared
//! code. Only [`cli`] does I/O. Traces are untrusted: memory is bounded, and the time is linear in
//! their length, apart from the logarithm of sorted maps.

#![warn(missing_docs)]

mod applied;
mod cause;
mod check;
pub mod cli;
mod describe;
mod log;
mod order;
mod parse;
mod places;
mod report;
mod rule;
mod stall;
mod suite;
mod trace;

pub use cause::Cause;
pub use describe::duration;
pub use log::{Command, Entry, EntryId, Log, LogChange};
pub use parse::{ParseError, is_trace};
pub use report::{Fact, Remark, Report, Skipped, Stall, Violation};
pub use rule::Rule;
pub use suite::{Checking, Run, Suite, Verdict};
pub use trace::{Body, Event, Failure, Message, NodeId, Role, State, Step, Test, Trace, Unread};
