//! What is picked, from inside, in HTML.

use crate::draw::panels::{happening, seconds};
use crate::mark::Mark;
use crate::scene::inside::{Fact, Inside};
use raft_core::time::Instant;

/// The facts and the reasons; each moment can be gone to.
pub fn draw(Inside { title, facts, why, near }: &Inside) -> Vec<Mark> {
    let facts = facts.iter().fold(Mark::new("dl"), fact);
    let mut marks = vec![Mark::new("div").with(Mark::new("h3").text(&**title)).with(facts)];
    let mut right = Vec::new();
    if !why.is_empty() {
        let why = Mark::of("ol", "why").with_all(why.iter().map(|reason| happening(reason)));
        right.extend([Mark::new("h3").text("Why"), why]);
    }
    if !near.is_empty() {
        let near =
            near.iter().map(|near| Mark::button(near.act.clone()).class("near").text(&*near.words));
        let near = Mark::of("div", "nears").with_all(near);
        right.extend([Mark::new("h3").text("Near it"), near]);
    }
    if !right.is_empty() {
        marks.push(Mark::new("div").with_all(right));
    }
    marks
}

/// What one reads before anything is picked: of a cluster that is watched, or of a simulated one.
pub fn primer(is_watched: bool) -> Vec<Mark> {
    let watched = &[
        (
            "circles",
            "are the cluster’s nodes, as they say themselves. Colour and number are the term.",
        ),
        ("a cross", "is a node that is not heard from: crashed, standing still or cut off."),
        ("shapes", "between nodes are samples of their messages, slowed down to be seen."),
        ("the timeline", "keeps what was seen. Drag along it to look back."),
        ("nothing here", "changes the cluster, and no keys or values are shown."),
    ];
    let simulated = &[
        ("circles", "are nodes. Their colour and number are the term, Raft’s clock of elections."),
        ("a ring", "drains until its node stands for election; the leader’s heartbeats refill it."),
        ("the crown", "is the leader’s: only it adds entries to the log."),
        (
            "shapes",
            "between nodes are messages. An entry is committed once a majority has it on disk.",
        ),
        (
            "pick",
            "a node, a line, a message or an entry’s number to see all of it and what can be done; draw a loop \
             round several nodes to cut them off together (with a finger: after “Groups”).",
        ),
    ];
    let lines: &[(&str, &str)] = if is_watched { watched } else { simulated };
    let list = lines.iter().fold(Mark::of("dl", "primer"), |list, &(name, words)| {
        list.with(Mark::new("dt").text(name)).with(Mark::new("dd").text(words))
    });
    vec![Mark::new("div").with(Mark::new("h3").text("How to read it")).with(list)]
}

/// The list with one more fact.
fn fact(list: Mark, fact: &Fact) -> Mark {
    let value = Mark::new("dd").with(Mark::new("span").text(&*fact.value));
    let value = match fact.since {
        Some((step, at)) => value.with(moment(step, at)),
        None => value,
    };
    list.with(Mark::new("dt").text(fact.name)).with(value)
}

fn moment(step: u64, at: Instant) -> Mark {
    Mark::button(format!("go:{step}"))
        .class("moment")
        .set("title", "Go to this moment")
        .text(format!("since {}", seconds(at)))
}
