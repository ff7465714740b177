//! Describes a scene in prose: a headline for the stage, and announcements for screen readers.

mod election;
mod leader;
mod quorum;
mod replication;

use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::message::MessageKind;
use crate::view::scene::Scene;
use raft_kv_protocol::error::Error;
use std::time::Duration;

/// How long a rejection stays in the headline, in simulated time.
const REJECTION_SHOWN_FOR: Duration = Duration::from_millis(1_500);

/// An announcement takes no further events once it has this many bytes.
const ANNOUNCEMENT_BYTES: usize = 240;

/// The most important fact about the scene, followed by a short explanation.
pub fn headline(scene: &Scene) -> String {
    if let Some(violation) = &scene.violation {
        return violation.clone();
    }
    if scene.finished {
        return "The run has finished, and every check passed.".to_owned();
    }
    rejection(scene).unwrap_or_else(|| mention_stalled_request(scene, cluster_state(scene)))
}

/// Reports a recent rejection, since the user's click would otherwise seem to have no effect.
fn rejection(scene: &Scene) -> Option<String> {
    let event = (scene.events.iter())
        .take_while(|event| scene.now < event.at + REJECTION_SHOWN_FOR)
        // A later action must not seem to have been rejected.
        .take_while(|event| event.kind != EventKind::Fault)
        .find(|event| matches!(event.response(), Some(Err(Error::Refused { .. }))))?;
    // The advice after the semicolon is left to the event list.
    let reason = event.reason.split(';').next().filter(|reason| !reason.is_empty())?;
    Some(format!("Change rejected: {reason}."))
}

fn cluster_state(scene: &Scene) -> String {
    if let Some(text) = quorum::describe(scene) {
        return text;
    }
    if scene.is_in_flight(|kind| kind == MessageKind::TimeoutNow) {
        return "The leader sends TimeoutNow. Its successor starts an election on receiving it."
            .to_owned();
    }
    match scene.leader() {
        Some(leader) => leader::describe(scene, leader),
        None => election::describe(scene),
    }
}

/// If a request is stalled, its status replaces everything after the headline's first sentence.
fn mention_stalled_request(scene: &Scene, headline: String) -> String {
    let Some(request) = scene.current_request().filter(|request| request.stalled) else {
        return headline;
    };
    let fact = headline.split(". ").next().unwrap_or_default().trim_end_matches('.');
    format!("{fact}. The request is waiting: {}.", request.status.to_ascii_lowercase())
}

/// The latest events after the one with ID `last_id`, oldest first, for a screen reader.
///
/// During playback, only major events and responses are announced. When the user steps through the
/// run, every event of the current instant is.
pub fn announcement(scene: &Scene, last_id: u64, is_playing: bool, is_stepping: bool) -> String {
    let is_announced = |event: &RunEvent| {
        (is_playing && (event.kind.is_major() || event.actor == "client"))
            || (is_stepping && event.at == scene.now)
    };
    let has_rewound = scene.events.first().is_some_and(|newest| newest.id < last_id);
    let new_events = scene.events.iter().take_while(|event| event.id > last_id || has_rewound);
    let mut text = String::new();
    for sentence in new_events.filter(|event| is_announced(event)).map(|event| sentence(event)) {
        // An isolated node repeats the same event.
        if text.len() < ANNOUNCEMENT_BYTES && !text.contains(&sentence) {
            text.insert_str(0, &sentence);
        }
    }
    text
}

/// An event as a sentence, with a trailing space.
fn sentence(RunEvent { node, actor, text, reason, .. }: &RunEvent) -> String {
    let separator = if reason.is_empty() { "" } else { ": " };
    match node {
        Some(node) => format!("Node {node} {text}{separator}{reason}. "),
        None => format!("{actor}: {text}{separator}{reason}. "),
    }
}

/// Names the selection for a screen reader, with a trailing space. Empty if it has no menu.
pub fn selection(scene: &Scene) -> String {
    let menu = &scene.selection_menu;
    if menu.items.is_empty() { String::new() } else { format!("Selected: {}. ", menu.title) }
}

/// Inserts non-breaking spaces, so that no line starts with a number, `%` or `=`.
pub fn bind_numbers(text: &str) -> String {
    let bind = |(index, character): (usize, char)| match (character, text.as_bytes().get(index + 1))
    {
        (' ', Some(b'0'..=b'9' | b'%' | b'=')) => '\u{a0}',
        _ => character,
    };
    text.char_indices().map(bind).collect()
}

/// Whether two texts are equal apart from their digits.
pub fn differ_only_in_numbers(a: &str, b: &str) -> bool {
    let is_text = |byte: &u8| !byte.is_ascii_digit();
    a.bytes().filter(is_text).eq(b.bytes().filter(is_text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_operators_are_bound_to_the_preceding_word() {
        let text = bind_numbers("Node 2 has x = 1 and loses 50 %");
        assert_eq!(text.replace('\u{a0}', "_"), "Node_2 has x_=_1 and loses_50_%");
    }

    #[test]
    fn comparison_ignores_only_digits() {
        assert!(differ_only_in_numbers("retry in 10 s", "retry in 9 s"));
        assert!(!differ_only_in_numbers("Node 1 is down", "Node 1 is paused"));
    }
}
