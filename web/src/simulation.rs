//! A simulation session: its definition, playback, recorded history and branches.

pub mod branches;
pub mod bugs;
pub mod describe;
pub mod play;
pub mod record;
pub mod run;
pub mod search;
pub mod session;
pub mod text;
