//! What is picked, looked at from inside: all that is known of it, and why it is as it is.

use crate::view::scene::RunEvent;
use raft_core::time::Instant;
use std::rc::Rc;

/// What is picked, from inside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspector {
    /// What it is.
    pub title: String,
    /// All that is known of it.
    pub facts: Vec<Fact>,
    /// What led to it, newest first.
    pub why: Vec<Rc<RunEvent>>,
    /// What is near it, to be picked: links, messages.
    pub near: Vec<Near>,
}

/// Something near what is picked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Near {
    /// Its name in the page.
    pub act: String,
    /// In words.
    pub words: String,
}

/// Something known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// What is known.
    pub name: &'static str,
    /// In words.
    pub value: String,
    /// The step and the moment since which it is so, if that was seen.
    pub since: Option<(u64, Instant)>,
}
