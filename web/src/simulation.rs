//! A simulation recipe: its definition, playback, recorded history and branches.
//!
//! Each of the main types builds on the one before it:
//!
//! - [`Recipe`](recipe::Recipe) defines a run: a seed, a cluster and timed commands.
//! - [`Play`](play::Play) executes a recipe forwards, one *step* (event or command) at a time.
//! - [`Run`](run::Run) adds checkpoints for seeking, and a [`Record`](record::Record) of the past.
//! - [`Branches`](branches::Branches) keeps the runs that result from acting in the past.
//! - [`Link`](link::Link) encodes all of this in a URL fragment.
//!
//! The simulator is deterministic. A *fingerprint* is the hash of its trace up to some step.

pub mod branches;
pub mod bugs;
pub mod demos;
pub mod describe;
pub mod event;
pub mod injection;
pub mod link;
pub mod message;
pub mod picture;
pub mod play;
pub mod playback;
pub mod recipe;
pub mod record;
pub mod role;
pub mod rule;
pub mod run;
pub mod script;
pub mod search;
pub mod selection;
pub mod text;
pub mod trace;
