//! Decides which lessons the reader has read.

use super::lesson::Lesson;
use super::player::Player;
use std::collections::BTreeSet;
use std::fmt;

/// The steps that the reader has read. `Display` gives their paths, separated by spaces.
///
/// A step that is merely shown does not count, because Back and links lead to any step.
#[derive(Debug, Default)]
pub struct Progress {
    read: BTreeSet<String>,
}

impl Progress {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Self {
        Self { read: text.split_whitespace().map(str::to_owned).collect() }
    }

    /// Calls [`Player::forward`]. The step that the reader goes on from counts as read, and so does
    /// a lesson's last step when they arrive at it.
    pub fn forward(&mut self, player: &mut Player) -> bool {
        self.read.insert(player.path());
        let has_moved = player.forward();
        self.read.extend(player.is_last_step().then(|| player.path()));
        has_moved
    }

    /// Whether the reader has read every step of `lesson`.
    pub fn has_read(&self, lesson: &Lesson) -> bool {
        (0..lesson.steps.len()).all(|index| self.read.contains(&lesson.path(index)))
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.read.iter().try_for_each(|path| write!(f, "{path} "))
    }
}
