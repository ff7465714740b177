//! Renders the text under the stage, and the controls that belong to it.

use super::catalog;
use super::lesson::{Choice, Task};
use super::player::{Phase, Player};
use crate::render::message::fields;
use crate::render::text::markup;
use crate::render::vnode::VNode;
use crate::view::builder::message::details;
use crate::view::scene::MessageDetails;

/// The step's text, followed by its task or choices, the feedback on them, and any message.
pub fn render(player: &Player) -> Vec<VNode> {
    let label = player.step().label.map(|label| VNode::of("span", "step-label").text(label));
    let mut nodes =
        vec![VNode::of("p", "step-text").children(label).children(markup(player.text()))];
    let controls = controls(player);
    if !controls.is_empty() {
        nodes.push(VNode::of("div", "row step-controls").children(controls));
    }
    nodes.extend(feedback(player).map(|text| VNode::of("p", "feedback").children(markup(&text))));
    nodes.extend(message(player).map(|message| {
        let title = VNode::new("figcaption").text(&*message.title);
        VNode::of("figure", "message-card").child(title).children(fields(&message))
    }));
    nodes
}

fn message(player: &Player) -> Option<MessageDetails> {
    details(player.run().sim(), player.message()?)
}

/// What a screen reader announces when a message is selected.
pub fn message_announcement(player: &Player) -> String {
    message(player).map_or_else(String::new, |MessageDetails { title, fields }| {
        fields.iter().fold(title, |text, (name, value)| format!("{text}, {name} {value}"))
    })
}

/// What a screen reader announces: the feedback if there is any, or else the step.
pub fn announcement(player: &Player) -> String {
    let text = feedback(player).unwrap_or_else(|| {
        let (lesson, number) = (player.lesson(), player.index() + 1);
        let title = if number == 1 { format!("{}. ", lesson.title) } else { String::new() };
        let label = player.step().label.map(|label| format!("{label} ")).unwrap_or_default();
        format!("{title}Step {number} of {}. {label}{}", lesson.steps.len(), player.text())
    });
    text.replace("**", "")
}

/// The label of the button that calls [`Player::forward`].
pub fn forward_label(player: &Player) -> &'static str {
    match player.phase() {
        Phase::Waiting(_) => "Do it for me",
        _ if player.awaits_answer() => "Show answer",
        _ if !player.is_last_step() => "Next",
        _ if catalog::after(player.lesson()).is_some() => "Next lesson",
        _ => "All lessons",
    }
}

/// The label of the button that calls [`Player::toggle`], or `None` if there is nothing to play.
pub fn toggle_label(player: &Player) -> Option<&'static str> {
    match player.phase() {
        Phase::Playing => Some("Pause"),
        Phase::Paused => Some("Play"),
        Phase::Finished if player.clip().length_us() > 0 || player.step().task.is_some() => {
            Some("Replay")
        }
        Phase::Finished | Phase::Waiting(_) => None,
    }
}

fn controls(player: &Player) -> Vec<VNode> {
    if let Phase::Waiting(Task::Button(label)) = player.phase() {
        return vec![VNode::button("task").class("primary").text(label)];
    }
    let button = |(index, choice): (usize, &Choice)| {
        let is_chosen = player.answer().is_some_and(|(answer, _)| answer == index);
        VNode::button(format!("answer:{index}"))
            .class(if is_chosen && !choice.is_correct { "choice incorrect" } else { "choice" })
            .flag("aria-pressed", is_chosen)
            .text(choice.label)
    };
    player.step().choices.iter().enumerate().map(button).collect()
}

fn feedback(player: &Player) -> Option<String> {
    if let (Some(clicked), Some(Task::Node(target))) = (player.wrong_node(), player.step().task) {
        return Some(format!("That is node {clicked}. Try node {target}."));
    }
    let (_, choice) = player.answer()?;
    let verdict = if choice.is_correct { "Correct." } else { "Not quite." };
    Some(format!("{verdict} {}", choice.explanation))
}
