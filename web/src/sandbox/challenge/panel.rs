//! Renders the current challenge, and the list of all challenges.

use super::{ALL, Attempt, Challenge, Goal, Verdict, file};
use crate::render::text::{check_mark, markup};
use crate::render::vnode::VNode;

/// The challenge's text, goals and hints, or its conclusion once it is solved.
pub(crate) fn card(attempt: &Attempt, verdict: Verdict, is_playing: bool) -> Vec<VNode> {
    let challenge = attempt.challenge;
    let index = ALL.iter().position(|other| other.name == challenge.name);
    let origin = match index {
        Some(index) => format!("Challenge {} of {}", index + 1, ALL.len()),
        None if challenge.takes_any_seed => format!("Seed {}", attempt.start().recipe().seed),
        None => "From a file".to_owned(),
    };
    let leave = VNode::button("leave-challenge").class("icon");
    let header = VNode::new("header")
        .child(VNode::new("h2").text(challenge.title))
        .child(VNode::of("span", "muted").text(origin))
        .child(leave.set("aria-label", "Leave the challenge").text("✕"));
    let (reached, class, text) = match verdict {
        Verdict::Open(reached) => (reached, "", challenge.text.to_owned()),
        Verdict::Solved(_) => {
            (usize::MAX, "solved", format!("**Solved**{}. {}", help(attempt), challenge.conclusion))
        }
        Verdict::Invalid => (0, "invalid", INVALID.to_owned()),
        Verdict::TooLong => (0, "invalid", TOO_LONG.to_owned()),
    };
    let goals = challenge.goals.iter().enumerate().map(|(index, it)| goal(it, index < reached));
    let hints_shown = if matches!(verdict, Verdict::Open(_)) { attempt.hints_shown } else { 0 };
    let hints = challenge.hints.iter().take(hints_shown);
    let hints = hints.map(|hint| VNode::new("p").children(markup(hint)));
    let next = index.and_then(|index| ALL.get(index + 1));
    vec![
        header,
        VNode::of("p", class).set("id", "verdict").set("role", "status").children(markup(&text)),
        VNode::of("ol", "goals").set("aria-label", "Goals").children(goals),
        VNode::of("div", "hints").set("role", "status").children(hints),
        VNode::of("div", "row").children(buttons(attempt, verdict, next, is_playing)),
    ]
}

/// How many hints the reader has used, as the end of a sentence.
fn help(attempt: &Attempt) -> String {
    match (attempt.hints_shown, attempt.challenge.hints.len()) {
        (_, 0) => String::new(),
        (0, _) => " without a hint".to_owned(),
        (1, 1) => " with the hint".to_owned(),
        (shown, count) => format!(" with {shown} of {count} hints"),
    }
}

const INVALID: &str = "**Not judged.** This run has other settings than the challenge, or uses a \
                       control that the challenge does not allow.";
const TOO_LONG: &str = "**Not judged.** This run has become too long. Rewind, or start again.";

fn goal(goal: &Goal, is_reached: bool) -> VNode {
    let (class, label) = if is_reached { ("reached", "reached") } else { ("", "open") };
    let mark = VNode::new("i").set("role", "img").set("aria-label", label);
    VNode::of("li", class).child(mark).child(VNode::new("span").children(markup(goal.text)))
}

fn buttons(
    attempt: &Attempt,
    verdict: Verdict,
    next: Option<&Challenge>,
    is_playing: bool,
) -> Vec<VNode> {
    let button = |action: &'static str, label: &str| VNode::button(action).text(label);
    let restart =
        VNode::button(format!("challenge:{}", attempt.challenge.name)).text("Start again");
    match verdict {
        Verdict::Open(_) => {
            let (shown, count) = (attempt.hints_shown, attempt.challenge.hints.len());
            // The last hint usually gives the solution away, so the reader is warned.
            let label = match shown {
                0 => "Hint",
                _ if shown + 1 >= count => "Last hint",
                _ => "Another hint",
            };
            let hint =
                (count > 0).then(|| button("hint", label).flag("aria-disabled", shown >= count));
            // On a phone, the Sandbox's own button is out of view.
            let play = button("play", if is_playing { "Pause" } else { "Play" }).class("primary");
            let reminder = if is_playing { "" } else { "Paused. Play lets time pass." };
            let reminder = VNode::of("span", "muted").text(reminder);
            hint.into_iter().chain([restart, play, reminder]).collect()
        }
        Verdict::Solved(_) => {
            let next = next.map(|next| VNode::button(format!("challenge:{}", next.name)));
            let next = next.map(|next| next.class("primary").text("Next challenge"));
            let others = [button("replay", "Replay"), button("share", "Copy link")];
            next.into_iter().chain(others).collect()
        }
        Verdict::Invalid | Verdict::TooLong => vec![restart],
    }
}

/// One button for each challenge. `solved` holds the names of those that the reader has solved.
pub(crate) fn list(solved: &[&str]) -> Vec<VNode> {
    let item = |(number, challenge): (u32, &Challenge)| {
        let button = VNode::button(format!("challenge:{}", challenge.name))
            .class("quiet")
            .child(VNode::new("b").text(format!("{number}. {}", challenge.title)))
            .children(solved.contains(&challenge.name).then(check_mark))
            .child(VNode::of("span", "muted").text(challenge.summary));
        VNode::new("li").child(button)
    };
    (1..).zip(ALL.iter().chain(file::opened())).map(item).collect()
}
