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
    /// The leader that the stage has shown last.
    leader: Option<NodeId>,
    /// The ID of the request that the stage has shown last, and whether it had ended.
    request: Option<(u64, bool)>,
    /// The ID of the newest event that was announced.
    announced_event: u64,
    announced_at_ms: f64,
}

impl Headline {
    /// Takes note of the leader and the request on the stage. Returns whether either has changed.
    /// A held text could contradict them then, so the next text replaces it at once.
    pub(super) fn follow(&mut self, scene: &Scene) -> bool {
        let before = (self.leader, self.request);
        self.leader = scene.leader().map(|leader| leader.id);
        self.request = scene.current_request().map(|it| (it.id, it.reason.is_none()));
        let has_changed = before != (self.leader, self.request);
        if has_changed {
            self.changed_at_ms = f64::NEG_INFINITY;
        }
        has_changed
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
    use crate::simulation::recipe::Recipe;
    use crate::simulation::run::Run;
    use crate::view::builder::{self, ViewOptions};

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
    fn held_sentence_contradicts_neither_the_leader_nor_the_client() {
        let mut run = Run::new(Recipe::from_link("v1.do=6000000-set-x-1").unwrap());
        let mut headline = Headline::default();
        let mut has_waited = false;
        loop {
            let scene = builder::scene(&run, &ViewOptions::DEFAULT);
            headline.follow(&scene);
            // The clock stands still, and only the sentence about the acks is shown on input.
            let text = narration::headline(&scene);
            let is_waiting = text.contains("(x=1)") && text.contains("Waiting for acks");
            has_waited |= is_waiting;
            let shown = headline.update(text, 0.0, is_waiting || run.steps() == 0);
            assert!(scene.leader().is_none() || !shown.contains("candidate"), "{shown}");
            if scene.current_request().is_some_and(|request| request.succeeded.is_some()) {
                assert!(has_waited && !shown.contains("Waiting for acks"), "{shown}");
                return;
            }
            assert!(run.step());
        }
    }
}
