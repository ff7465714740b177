//! What an operator's programs, `raft-cli` and the page, have in common. Its only I/O is to
//! look up the machine's time zone.
//!
//! [`plan`] decides which keys an undo puts back, and [`apply`] how a file of settings is written.
//! [`health`] judges a cluster and words the advice, and [`recovery`] finds the ways out of an
//! emergency. [`load`] ranks the clients and prefixes that keep a cluster busy, and [`routes`] says
//! how to reach each member. [`manual`] finds a topic. The other modules show keys, values and
//! changes.
//!
//! Any writer chooses those bytes, and an operator acts on what they seem to say. So both programs
//! escape them, decode them and mask their secrets by the same rules. They also share what an undo
//! knows about [`kubernetes`], how it checks and reports its [`outcome`], and how [`typed`] sizes,
//! durations and times are read.

pub mod apply;
pub mod escape;
pub mod health;
pub mod history;
pub mod kubernetes;
pub mod load;
pub mod manual;
pub mod outcome;
pub mod plan;
mod protobuf;
pub mod recovery;
pub mod routes;
#[doc(hidden)]
pub mod samples;
pub mod typed;
pub mod value;
