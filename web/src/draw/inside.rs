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
