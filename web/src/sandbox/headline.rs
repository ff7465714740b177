//! Paces the sentence above the stage, and the announcements for screen readers.

use crate::view::narration;
use crate::view::scene::Scene;
use raft_kv_protocol::id::NodeId;

/// The minimum time for which a text stays during playback, so that it can be read.
const HOLD_MS: f64 = 1_400.0;

#[derive(Default)]
pub(super) struct Headline {
    text: String,
    changed_at_ms: f64,
    /// The leader that the stage showed at the latest update.
    leader: Option<NodeId>,
    /// The ID of the newest event that was announced.
    announced_event: u64,
    announced_at_ms: f64,
}

impl Headline {
    /// Takes note of the leader on the stage. A held text about an election or an earlier leader
    /// would contradict a new one, so the next text replaces it at once.
    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) {
        if std::mem::replace(&mut self.leader, leader) != leader {
            self.changed_at_ms = f64::NEG_INFINITY;
        }
    }

    /// Offers a new text and returns the one to show. `is_immediate` skips the hold time.
    pub(super) fn update(&mut self, text: String, now_ms: f64, is_immediate: bool) -> &str {
        // A count that lagged behind would contradict the stage.
        if narration::differ_only_in_numbers(&self.text, &text) {
            self.text = text;
        } else if is_immediate || now_ms - self.changed_at_ms >= HOLD_MS {
            (self.text, self.changed_at_ms) = (text, now_ms);
        }
        &self.text
    }

    /// The next text for screen readers: new key events, and after user input also the state.
    pub(super) fn announcement(
        &mut self,
        scene: &Scene,
        now_ms: f64,
        is_playing: bool,
        is_after_input: bool,
    ) -> Option<String> {
        if !is_after_input && now_ms - self.announced_at_ms < HOLD_MS {
            return None;
        }
        let mut text =
            narration::announcement(scene, self.announced_event, is_playing, is_after_input);
        self.announced_event = scene.events.first().map_or(0, |newest| newest.id);
        if is_after_input {
            text += &(narration::selection(scene) + &self.text);
        }
        if text.is_empty() {
            return None;
        }
        self.announced_at_ms = now_ms;
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentence_is_held_but_its_numbers_are_not() {
        let mut headline = Headline::default();
        headline.update("Stored on 1 of 5.".into(), 0.0, true);
        assert_eq!(headline.update("Stored on 2 of 5.".into(), 10.0, false), "Stored on 2 of 5.");
        assert_eq!(headline.update("Committed.".into(), 20.0, false), "Stored on 2 of 5.");
        assert_eq!(headline.update("Committed.".into(), HOLD_MS, false), "Committed.");
        assert_eq!(headline.update("No leader.".into(), HOLD_MS, true), "No leader.");
    }

    #[test]
    fn sentence_about_a_candidate_is_not_held_beside_a_leader() {
        let mut headline = Headline::default();
        headline.update("Node 1 is a candidate.".into(), 0.0, true);
        headline.set_leader(Some(NodeId(1)));
        assert_eq!(headline.update("Node 1 leads.".into(), 10.0, false), "Node 1 leads.");
        headline.set_leader(Some(NodeId(1)));
        assert_eq!(headline.update("Committed.".into(), 20.0, false), "Node 1 leads.");
    }
}
