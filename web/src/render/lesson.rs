//! A step of a lesson, or the list of lessons, in HTML.

use crate::learn::lesson::course::Course;
use crate::learn::lesson::guesses::Guesses;
use crate::learn::lesson::{self, Lesson, Question, Task};
use crate::render::vnode::VNode;
use crate::view::build::chance::Chance;
use crate::view::narration::unbroken;
use raft_core::id::NodeId;

/// The step that the visitor is at, while time `runs` or stands.
pub fn step(course: &Course, runs: bool, astray: Option<&str>) -> Vec<VNode> {
    let step = course.step();
    let (place, all) = (course.place() + 1, course.lesson().steps.len());
    let dots = (1..=all).map(|dot| VNode::of("i", if dot <= place { "past" } else { "" }));
    let head = VNode::of("header", "lesson-head")
        .key(0)
        .child(title(&course.lesson().title))
        .child(VNode::of("span", "dots").set("aria-hidden", "true").children(dots))
        .child(VNode::of("span", "quiet").text(format!("{place} of {all}")))
        .child(
            act("lesson-leave", "✕")
                .set("aria-label", "Close the lesson; the run stays")
                .set("title", "Close the lesson; the run stays"),
        );
    // One element for each step: a screen reader reads a new step as a whole.
    let mut body = VNode::of("div", "lesson-step")
        .key(place as u64)
        .child(VNode::new("h3").text(&*step.title))
        .children(paragraphs(&step.text))
        .children(step.quorums.map(quorums));
    if let Some(question) = &step.question {
        body = body.child(self::question(question, course));
    }
    if let Some(asks) = &step.winners {
        body = body.child(winners(asks, course.guesses()));
    }
    if let Some(task) = &step.task {
        body = body.child(self::task(task, course, runs, astray));
    }
    vec![head, body, feet(course).key(u64::MAX)]
}

/// Whoever opens a lesson goes on reading here.
fn title(says: &str) -> VNode {
    VNode::new("h2").set("id", "lesson-title").set("tabindex", "-1").text(says)
}

fn paragraphs(text: &[String]) -> impl Iterator<Item = VNode> {
    text.iter().map(|text| VNode::new("p").text(unbroken(text)))
}

/// Which quorums meet among so many nodes, for every size of both.
fn quorums(all: usize) -> VNode {
    let number =
        |number: usize, scope| VNode::new("th").set("scope", scope).text(number.to_string());
    let head = VNode::new("tr")
        .child(VNode::new("th").text("elect ↓ write →"))
        .children((1..=all).map(|write| number(write, "col")));
    let cell = |elect: usize, write: usize| {
        let meets = elect + write > all && 2 * elect > all;
        let is_majorities = elect == all / 2 + 1 && write == elect;
        let class = match (meets, is_majorities) {
            (true, true) => "meets majorities",
            (true, false) => "meets",
            (false, _) => "misses",
        };
        let why = match meets {
            true => format!(
                "They always share a node. {} may fail when electing, {} when writing",
                all - elect,
                all - write
            ),
            false if elect + write > all => {
                "Two groups could each elect a leader in one term".to_owned()
            }
            false => "They can miss each other".to_owned(),
        };
        VNode::of("td", class).set("title", why).text(if meets { "✓" } else { "✗" })
    };
    let row = |elect| {
        let cells = (1..=all).map(|write| cell(elect, write));
        VNode::new("tr").child(number(elect, "row")).children(cells)
    };
    let caption = VNode::new("caption").text(format!("{all} nodes"));
    VNode::of("table", "quorums").child(caption).child(head).children((1..=all).map(row))
}

fn question(question: &Question, course: &Course) -> VNode {
    let given = course.answered();
    let answer = |(number, answer): (usize, &lesson::Answer)| {
        let is_given = given.is_some_and(|(given, _)| given == number);
        let class = match (is_given, answer.is_right) {
            (true, true) => "answer right",
            (true, false) => "answer wrong",
            (false, _) => "answer",
        };
        act(&format!("answer:{number}"), &unbroken(&answer.says))
            .flag("aria-pressed", is_given)
            .class(class)
    };
    let answers = question.answers.iter().enumerate().map(answer);
    let says = given.map(|(_, answer)| {
        let glyph = if answer.is_right { "Right. " } else { "Not quite. " };
        VNode::of("p", "because")
            .child(VNode::new("b").text(glyph))
            .child(VNode::new("span").text(unbroken(&answer.because)))
    });
    VNode::of("div", "question")
        .set("role", "group")
        .set("aria-label", "A question")
        .child(VNode::of("p", "asks").text(unbroken(&question.asks)))
        .children(answers)
        .children(says)
}

/// A question that is answered by picking nodes on the stage.
fn winners(asks: &str, guesses: &Guesses) -> VNode {
    let guess = |(node, chance): &(NodeId, Option<Chance>)| {
        let (class, words) = match chance {
            Some(chance) if chance.wins => ("answer right", format!("could win: {chance}.")),
            Some(chance) => ("answer wrong", format!("could not: only {chance}.")),
            None => ("answer wrong", "is down, and asks nobody.".to_owned()),
        };
        VNode::of("p", class)
            .child(VNode::new("b").text(format!("Node {node} ")))
            .child(VNode::new("span").text(words))
    };
    let all = || VNode::of("p", "because").text("You have found all of them.");
    VNode::of("div", "question")
        .set("role", "group")
        .set("aria-label", "A question")
        .child(VNode::of("p", "asks").text(unbroken(asks)))
        .children(guesses.made.iter().map(guess))
        .children(guesses.has_all.then(all))
}

fn task(task: &Task, course: &Course, runs: bool, astray: Option<&str>) -> VNode {
    let is_done = course.is_done();
    let words = if is_done { "done" } else { "to do" };
    let says = VNode::of("p", "says")
        .child(
            VNode::of("b", "tick").set("role", "img").set("aria-label", words).text(if is_done {
                "✓"
            } else {
                ""
            }),
        )
        .child(VNode::new("span").text(unbroken(&task.says)));
    let mut mark = VNode::of("div", if is_done { "task done" } else { "task" }).child(says);
    if is_done {
        mark = mark.children(paragraphs(&task.then));
    } else if !course.lesson().is_guided {
        let words = match (course.is_helping(), task.does.is_empty()) {
            (true, _) if runs => "Under way …",
            (true, _) => "Go on",
            (false, true) => "Let it run",
            (false, false) => "Do it for me",
        };
        let help = act("lesson-help", words).class("small");
        let is_under_way = course.is_helping() && runs;
        mark = mark.child(if is_under_way { help.set("aria-disabled", "true") } else { help });
        // Last, so that the button stays the one that has the focus.
        mark = mark.children(astray.map(|says| VNode::of("p", "astray").text(unbroken(says))));
    }
    mark
}

fn feet(course: &Course) -> VNode {
    let back = match course.place() {
        0 => act("lessons", "All lessons"),
        _ => act("lesson-back", "Back"),
    };
    let on = match (course.is_last(), course.is_done()) {
        (true, _) => match lesson::after(course.lesson()) {
            Some(next) => act(&format!("lesson:{}", next.name), &format!("Next: {}", next.title)),
            None => act("lessons", "All lessons"),
        },
        (false, true) => act("lesson-next", "Next"),
        (false, false) => act("lesson-next", "Skip"),
    };
    let class = if course.is_done() { "next ready" } else { "next" };
    let free = act("lesson-leave", "Free play from here").class("free");
    VNode::of("div", "lesson-feet").child(back).child(on.class(class)).child(free)
}

/// All lessons, to choose from.
pub fn list() -> Vec<VNode> {
    let head = VNode::of("header", "lesson-head")
        .key(0)
        .child(title("Lessons"))
        .child(act("lesson-leave", "✕").set("aria-label", "Close the list"));
    let one = |lesson: &Lesson| {
        let choose = act(&format!("lesson:{}", lesson.name), "")
            .class("choose")
            .child(VNode::new("b").text(&*lesson.title))
            .child(VNode::of("span", "quiet").text(&*lesson.about));
        VNode::new("li").child(choose)
    };
    let groups = (1..).zip(lesson::groups()).map(|(key, (group, lessons))| {
        let lessons = lessons
            .iter()
            .filter(|lesson| crate::simulation::injection::AVAILABLE || !lesson.is_mistaken());
        VNode::of("div", "lesson-group")
            // It is there to be gone through, not to be read out at once.
            .set("aria-live", "off")
            .key(key)
            .child(VNode::new("h3").text(*group))
            .child(VNode::new("ul").children(lessons.map(one)))
    });
    std::iter::once(head).chain(groups).collect()
}

fn act(act: &str, words: &str) -> VNode {
    VNode::button(act.to_owned()).text(words)
}
