//! A step of a lesson, or the list of lessons, in HTML.

use crate::lesson::course::Course;
use crate::lesson::guesses::Guesses;
use crate::lesson::{self, Lesson, Question, Task};
use crate::look::chance::Chance;
use crate::mark::Mark;
use crate::narration::unbroken;
use crate::whatif;
use raft_core::id::NodeId;

/// The step that the visitor is at, while time `runs` or stands.
pub fn step(course: &Course, runs: bool, astray: Option<&str>) -> Vec<Mark> {
    let step = course.step();
    let (place, all) = (course.place() + 1, course.lesson().steps.len());
    let dots = (1..=all).map(|dot| Mark::of("i", if dot <= place { "past" } else { "" }));
    let head = Mark::of("header", "lesson-head")
        .key(0)
        .with(title(&course.lesson().title))
        .with(Mark::of("span", "dots").set("aria-hidden", "true").with_all(dots))
        .with(Mark::of("span", "quiet").text(format!("{place} of {all}")))
        .with(
            act("lesson-leave", "✕")
                .set("aria-label", "Close the lesson; the run stays")
                .set("title", "Close the lesson; the run stays"),
        );
    // One element for each step: a screen reader reads a new step as a whole.
    let mut body = Mark::of("div", "lesson-step")
        .key(place as u64)
        .with(Mark::new("h3").text(&*step.title))
        .with_all(paragraphs(&step.text))
        .with_all(step.quorums.map(quorums));
    if let Some(question) = &step.question {
        body = body.with(self::question(question, course));
    }
    if let Some(asks) = &step.winners {
        body = body.with(winners(asks, course.guesses()));
    }
    if let Some(task) = &step.task {
        body = body.with(self::task(task, course, runs, astray));
    }
    vec![head, body, feet(course).key(u64::MAX)]
}

/// Whoever opens a lesson goes on reading here.
fn title(says: &str) -> Mark {
    Mark::new("h2").set("id", "lesson-title").set("tabindex", "-1").text(says)
}

fn paragraphs(text: &[String]) -> impl Iterator<Item = Mark> {
    text.iter().map(|text| Mark::new("p").text(unbroken(text)))
}

/// Which quorums meet among so many nodes, for every size of both.
fn quorums(all: usize) -> Mark {
    let number =
        |number: usize, scope| Mark::new("th").set("scope", scope).text(number.to_string());
    let head = Mark::new("tr")
        .with(Mark::new("th").text("elect ↓ write →"))
        .with_all((1..=all).map(|write| number(write, "col")));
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
        Mark::of("td", class).set("title", why).text(if meets { "✓" } else { "✗" })
    };
    let row = |elect| {
        let cells = (1..=all).map(|write| cell(elect, write));
        Mark::new("tr").with(number(elect, "row")).with_all(cells)
    };
    let caption = Mark::new("caption").text(format!("{all} nodes"));
    Mark::of("table", "quorums").with(caption).with(head).with_all((1..=all).map(row))
}

fn question(question: &Question, course: &Course) -> Mark {
    let given = course.answered();
    let answer = |(number, answer): (usize, &lesson::Answer)| {
        let is_given = given.is_some_and(|(given, _)| given == number);
        let class = match (is_given, answer.is_right) {
            (true, true) => "answer right",
            (true, false) => "answer wrong",
            (false, _) => "answer",
        };
        act(&format!("answer:{number}"), &unbroken(&answer.says))
            .says("aria-pressed", is_given)
            .class(class)
    };
    let answers = question.answers.iter().enumerate().map(answer);
    let says = given.map(|(_, answer)| {
        let glyph = if answer.is_right { "Right. " } else { "Not quite. " };
        Mark::of("p", "because")
            .with(Mark::new("b").text(glyph))
            .with(Mark::new("span").text(unbroken(&answer.because)))
    });
    Mark::of("div", "question")
        .set("role", "group")
        .set("aria-label", "A question")
        .with(Mark::of("p", "asks").text(unbroken(&question.asks)))
        .with_all(answers)
        .with_all(says)
}

/// A question that is answered by picking nodes on the stage.
fn winners(asks: &str, guesses: &Guesses) -> Mark {
    let guess = |(node, chance): &(NodeId, Option<Chance>)| {
        let (class, words) = match chance {
            Some(chance) if chance.wins => ("answer right", format!("could win: {chance}.")),
            Some(chance) => ("answer wrong", format!("could not: only {chance}.")),
            None => ("answer wrong", "is down, and asks nobody.".to_owned()),
        };
        Mark::of("p", class)
            .with(Mark::new("b").text(format!("Node {node} ")))
            .with(Mark::new("span").text(words))
    };
    let all = || Mark::of("p", "because").text("You have found all of them.");
    Mark::of("div", "question")
        .set("role", "group")
        .set("aria-label", "A question")
        .with(Mark::of("p", "asks").text(unbroken(asks)))
        .with_all(guesses.made.iter().map(guess))
        .with_all(guesses.has_all.then(all))
}

fn task(task: &Task, course: &Course, runs: bool, astray: Option<&str>) -> Mark {
    let is_done = course.is_done();
    let words = if is_done { "done" } else { "to do" };
    let says = Mark::of("p", "says")
        .with(Mark::of("b", "tick").set("role", "img").set("aria-label", words).text(if is_done {
            "✓"
        } else {
            ""
        }))
        .with(Mark::new("span").text(unbroken(&task.says)));
    let mut mark = Mark::of("div", if is_done { "task done" } else { "task" }).with(says);
    if is_done {
        mark = mark.with_all(paragraphs(&task.then));
    } else if !course.lesson().is_guided {
        let words = match (course.is_helping(), task.does.is_empty()) {
            (true, _) if runs => "Under way …",
            (true, _) => "Go on",
            (false, true) => "Let it run",
            (false, false) => "Do it for me",
        };
        let help = act("lesson-help", words).class("small");
        let is_under_way = course.is_helping() && runs;
        mark = mark.with(if is_under_way { help.set("aria-disabled", "true") } else { help });
        // Last, so that the button stays the one that has the focus.
        mark = mark.with_all(astray.map(|says| Mark::of("p", "astray").text(unbroken(says))));
    }
    mark
}

fn feet(course: &Course) -> Mark {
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
    Mark::of("div", "lesson-feet").with(back).with(on.class(class)).with(free)
}

/// All lessons, to choose from.
pub fn list() -> Vec<Mark> {
    let head = Mark::of("header", "lesson-head")
        .key(0)
        .with(title("Lessons"))
        .with(act("lesson-leave", "✕").set("aria-label", "Close the list"));
    let one = |lesson: &Lesson| {
        let choose = act(&format!("lesson:{}", lesson.name), "")
            .class("choose")
            .with(Mark::new("b").text(&*lesson.title))
            .with(Mark::of("span", "quiet").text(&*lesson.about));
        Mark::new("li").with(choose)
    };
    let groups = (1..).zip(lesson::groups()).map(|(key, (group, lessons))| {
        let lessons = lessons.iter().filter(|lesson| whatif::CAN || !lesson.is_mistaken());
        Mark::of("div", "lesson-group")
            // It is there to be gone through, not to be read out at once.
            .set("aria-live", "off")
            .key(key)
            .with(Mark::new("h3").text(*group))
            .with(Mark::new("ul").with_all(lessons.map(one)))
    });
    std::iter::once(head).chain(groups).collect()
}

fn act(act: &str, words: &str) -> Mark {
    Mark::button(act.to_owned()).text(words)
}
