//! What local storage holds about a challenge: its file, and the hints that the reader has seen.

use super::challenge::{self, Attempt, Challenge};
use crate::browser::storage;

/// The text of an opened challenge has this key, followed by its name.
const FILE_KEY: &str = "raft-kv-challenge-";

/// Likewise, the number of its hints that the reader has ever seen.
const HINTS_KEY: &str = "raft-kv-hints-";

/// The challenge with this name, which may be a file that was opened before the page was loaded.
pub(super) fn find(name: &str) -> Option<&'static Challenge> {
    let stored = || challenge::file::open(&storage::load(&format!("{FILE_KEY}{name}"))?).ok();
    Challenge::named(name).or_else(stored)
}

pub(super) fn save_file(name: &str, text: &str) {
    storage::save(&format!("{FILE_KEY}{name}"), text);
}

/// Shows the hints that the reader has seen in earlier attempts, so that they count in this one.
pub(super) fn recall_hints(attempt: &mut Attempt) {
    attempt.show_hints(hints_seen(attempt).saturating_sub(attempt.hints_shown));
}

/// Notes that the reader has seen the hints that `attempt` shows.
pub(super) fn save_hints(attempt: &Attempt) {
    if attempt.hints_shown > hints_seen(attempt) {
        storage::save(&hints_key(attempt), &attempt.hints_shown.to_string());
    }
}

fn hints_seen(attempt: &Attempt) -> usize {
    storage::load(&hints_key(attempt)).and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn hints_key(attempt: &Attempt) -> String {
    format!("{HINTS_KEY}{}", attempt.challenge.name)
}
