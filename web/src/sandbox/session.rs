//! Keeps the user's runs across a reload, Back, and visits to other tabs.
//!
//! The address cannot do that alone: browsers limit how often it may change, and it cannot be
//! changed any more once the user has left it. So each run has an ID, which labels its history
//! entries, and under which session storage holds a link to the moment at which the user left.

use crate::browser::{address, storage};
use web_sys::js_sys::Math;

/// The key for the ID of the run that was saved last.
const LATEST_KEY: &str = "raft-kv-latest-run";

/// A run's link has this key, followed by the run's ID.
const RUN_KEY: &str = "raft-kv-run-";

/// Identifies a run within one window of the browser.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunId(String);

impl RunId {
    pub(super) fn random() -> Self {
        Self(format!("{:x}", Math::random().to_bits()))
    }

    /// The run that the current history entry has shown before, if any.
    pub(super) fn of_history_entry() -> Option<Self> {
        address::label().map(Self)
    }

    /// The run that was saved last.
    pub(super) fn latest() -> Option<Self> {
        storage::load_from_session(LATEST_KEY).map(Self)
    }

    /// Makes the current history entry show this run at `path`. Returns whether that succeeded.
    pub(super) fn set_address(&self, path: &str) -> bool {
        address::replace_with_label(&format!("sandbox/{path}"), &self.0)
    }

    /// The link that was saved for this run. It is outside input.
    pub(super) fn load(&self) -> Option<String> {
        storage::load_from_session(&format!("{RUN_KEY}{}", self.0))
    }

    pub(super) fn save(&self, link: &str) {
        storage::save_in_session(&format!("{RUN_KEY}{}", self.0), link);
        storage::save_in_session(LATEST_KEY, &self.0);
    }
}
