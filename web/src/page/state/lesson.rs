//! The lesson beside the stage: a visitor's way through it.

use super::{Result, State, find};
use crate::controls::{self, Learn, Notch};
use crate::draw;
use crate::lesson::course::Course;
use crate::lesson::{self, Place};
use crate::link::{Link, Seen};
use crate::look;
use crate::scene::Scene;
use raft_core::time::Instant;
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

/// How long a step that goes on by itself stays after it is done, in milliseconds: to read what it
/// says.
const STAY_MS: f64 = 3_500.0;

/// What is said when another run takes the place of branches.
const PUT_ASIDE: &str = "This is another run. The browser’s way back leads to your branches.";

/// What is beside the stage of it.
#[derive(Default)]
pub(super) struct Learning {
    /// The lesson that is taken.
    course: Option<Course>,
    /// Whether all lessons are shown to choose from.
    lists: bool,
    /// The visitor's own speed, while a task is done for them at another.
    notch: Option<Notch>,
    /// When the step was done, by the browser's clock.
    step_at: Option<f64>,
    /// Since when time runs while [`PUT_ASIDE`] is said, by the same clock.
    aside_at: Option<f64>,
    /// The step that was drawn last, or `None` for the list, and what had come of it.
    drawn: Option<(Option<usize>, Outcome)>,
}

/// What has come of a step: its card has words for each, below the others.
#[derive(Clone, Copy, Default, PartialEq)]
struct Outcome {
    answers: usize,
    is_astray: bool,
    is_done: bool,
}

impl State {
    /// The lesson and the step that are taken.
    pub(super) fn lesson(&self) -> Option<Place> {
        self.learning.course.as_ref().map(|course| (course.lesson(), course.place()))
    }

    /// Leaves the lesson, if one is taken, and makes its room free.
    pub(crate) fn leave_lesson(&mut self) {
        self.take_speed_back();
        self.learning = Learning::default();
    }

    /// The speed is the visitor's own again, once nothing is done for them any more.
    fn take_speed_back(&mut self) {
        self.notch = self.learning.notch.take().unwrap_or(self.notch);
    }

    pub(crate) fn is_in_lesson(&self) -> bool {
        self.learning.course.is_some()
    }

    /// Notes in a link how far the lesson's step is at the moment that is looked at.
    pub(super) fn note_task(&self, seen: &mut Seen) {
        if let Some(course) = &self.learning.course {
            (seen.since, seen.done) = (Some(course.since()), course.done_at(self.run()));
        }
    }

    /// Whether time shall not run before the visitor wants it to.
    pub(crate) fn waits_for_reader(&self) -> bool {
        self.is_in_lesson() && !self.is_guided()
    }

    /// Whether the step asks to pick nodes, and says what it thinks of each.
    pub(super) fn is_answered_by_picks(&self) -> bool {
        self.learning.course.as_ref().is_some_and(|course| course.step().winners.is_some())
    }

    /// Whether the lesson goes on by itself.
    pub(crate) fn is_guided(&self) -> bool {
        self.lesson().is_some_and(|(lesson, _)| lesson.is_guided)
    }

    /// Stands at the beginning of a step, or leaves the lesson.
    pub(super) fn take_lesson(&mut self, lesson: Option<Place>) {
        self.leave_lesson();
        if let Some((lesson, place)) = lesson {
            let (course, branches) = Course::at(lesson, place);
            (self.learning.course, self.branches) = (Some(course), branches);
            self.begin_guided();
        }
    }

    /// Goes on with a step in a run that was shared.
    pub(super) fn go_on_with_lesson(&mut self, lesson: Option<Place>, seen: &Seen) {
        let run = self.branches.run_mut();
        let since = seen.since.unwrap_or(seen.steps);
        self.learning.course =
            lesson.map(|(lesson, place)| Course::in_run(lesson, place, run, since, seen.done));
        self.begin_guided();
    }

    pub(super) fn learn(&mut self, learn: Learn) -> Result<()> {
        let is_turned = matches!(learn, Learn::Next | Learn::Back);
        match learn {
            Learn::List => {
                if self.is_in_lesson() {
                    self.keep_address()?;
                }
                self.take_speed_back();
                (self.learning.course, self.learning.lists) =
                    (None, !self.learning.lists || self.learning.course.is_some());
                self.write_address()?;
            }
            Learn::Begin(name) => {
                self.playing = false;
                self.keep_address()?;
                let lesson = lesson::named(name).map(|lesson| (lesson, 0));
                self.open(Link { lesson, ..Link::of_first_visit() })?;
                self.playing = !self.waits_for_reader();
                // A page in a frame may show the cluster alone.
                if self.is_in_lesson() {
                    return find(&self.root, "#lesson-title")?.dyn_into::<HtmlElement>()?.focus();
                }
            }
            Learn::Leave => {
                self.leave_lesson();
                self.write_address()?;
                find(&self.root, "[data-act=lessons]")?.dyn_into::<HtmlElement>()?.focus()?;
            }
            Learn::Answer(number) => {
                if let Some(course) = &mut self.learning.course {
                    course.answer(number);
                }
            }
            Learn::Help => {
                let course = self.learning.course.as_ref();
                if let Some((course, branches)) = course.and_then(|c| c.anew(&self.branches)) {
                    let left = self.moment();
                    (self.learning.course, self.branches) = (Some(course), branches);
                    self.view.picked = None;
                    self.keep_branches(&left)?;
                }
                if let Some(course) =
                    self.learning.course.as_mut().filter(|course| !course.is_done())
                {
                    course.begin_help(self.branches.run());
                    let pace = course.step().task.as_ref().and_then(|task| task.pace);
                    if let Some(pace) = pace {
                        self.learning.notch.get_or_insert(self.notch);
                        self.notch = controls::notch_near(f64::from(pace));
                    }
                    self.playing = true;
                    self.frame_at = None;
                    if self.wants_narrow.matches() {
                        find(&self.root, "#frame")?.scroll_into_view();
                    }
                }
            }
            Learn::Next => self.turn(true)?,
            Learn::Back => self.turn(false)?,
        }
        self.show_lesson()?;
        self.draw_and_measure()?;
        // On a phone the buttons are far below the beginning of a step. A frame leaves its host
        // where it is.
        if is_turned && self.wants_narrow.matches() && !self.embed.is_embedded {
            // What goes on by itself is to be watched.
            let is_guided = self.learning.course.as_ref().is_some_and(|it| it.lesson().is_guided);
            find(&self.root, if is_guided { "#frame" } else { "#lesson" })?.scroll_into_view();
        }
        Ok(())
    }

    /// Closes the list of lessons, if it is open.
    pub(super) fn close_lessons(&mut self) -> Result<()> {
        if self.learning.lists { self.learn(Learn::Leave) } else { Ok(()) }
    }

    /// Goes to the next step, or to the one before.
    fn turn(&mut self, on: bool) -> Result<()> {
        let left = self.moment();
        let Some(course) = &mut self.learning.course else { return Ok(()) };
        let prepared = if on { course.next(&self.branches) } else { Some(course.back()) };
        let asks_of_this_moment = course.step().winners.is_some();
        self.learning.step_at = None;
        // A step made ready is there to be read first, unless the lesson goes on by itself.
        self.playing = self.playing
            && on
            && !asks_of_this_moment
            && (prepared.is_none() || !self.waits_for_reader());
        if let Some(branches) = prepared {
            self.take_speed_back();
            let flight_us = look::usual_flight_us(self.run());
            self.branches = branches;
            self.suit_run(flight_us)?;
            self.said = (0, 0.0);
            self.keep_branches(&left)?;
        }
        // The buttons that a step names are those of the cluster.
        self.view.picked = None;
        self.begin_guided();
        self.write_address()
    }

    /// A lesson has put a run of its own in the place of the one that `left` leads to. What the
    /// visitor has compared there is not lost for that.
    fn keep_branches(&mut self, left: &Link) -> Result<()> {
        if left.branches.is_some() && left.seen.is_some() && self.branches.all().len() == 1 {
            self.write_link(&format!("#{}", left.print()))?;
            self.push_link(None)?;
            self.tell_of_branches()?;
        }
        self.write_address()
    }

    /// Says for a while where the branches have gone.
    pub(super) fn tell_of_branches(&mut self) -> Result<()> {
        self.learning.aside_at = None;
        self.complain(PUT_ASIDE)
    }

    /// Lets a little happen, under the eyes of the lesson. Returns whether to stop: what one waits
    /// for has come, or the task is done.
    pub(super) fn advance(&mut self, until: Instant) -> bool {
        let Some(course) = &mut self.learning.course else {
            return self.branches.run_mut().advance(until, 100, self.pause);
        };
        let stops = course.advance(&mut self.branches, until, self.pause);
        if !course.is_helping() {
            self.take_speed_back();
        }
        stops
    }

    /// Turns the page of a lesson that goes on by itself.
    pub(super) fn turn_lesson(&mut self, now_ms: f64) -> Result<()> {
        // Once it is read it gives way to what happens.
        if self.complaint == PUT_ASIDE
            && now_ms - *self.learning.aside_at.get_or_insert(now_ms) > STAY_MS
        {
            self.complaint.clear();
        }
        let run = self.branches.run();
        let is_over = |course: &&Course| course.lesson().is_guided && course.is_past(run);
        let Some(course) = self.learning.course.as_ref().filter(is_over) else {
            self.learning.step_at = None;
            return Ok(());
        };
        let since = *self.learning.step_at.get_or_insert(now_ms);
        if self.playing && now_ms - since > STAY_MS && !course.is_last() {
            self.turn(true)?;
            self.show_lesson()?;
        }
        Ok(())
    }

    /// A step of a lesson that goes on by itself is done for the visitor, and time runs.
    fn begin_guided(&mut self) {
        let course = self.learning.course.as_mut().filter(|course| course.lesson().is_guided);
        if let Some(course) = course {
            course.begin_help(self.branches.run());
        }
    }

    /// Makes room for the lesson, or takes the room away.
    pub(super) fn show_lesson(&mut self) -> Result<()> {
        let shown = self.learning.course.is_some() || self.learning.lists;
        let was = self.root.class_list().contains("learning");
        self.root.class_list().toggle_with_force("learning", shown)?;
        if shown != was {
            self.measure()?;
        }
        Ok(())
    }

    pub(super) fn draw_lesson(&mut self, scene: &Scene) -> Result<()> {
        // What the visitor does is noticed even while time stands still.
        if let Some(course) = &mut self.learning.course {
            let is_ticked = course.notice(self.branches.run());
            // Nothing happens while one reads what came of it.
            self.playing &= !is_ticked || course.lesson().is_guided;
            course.notice_pick(self.view.picked, self.branches.run());
        }
        let mut outcome = Outcome::default();
        let marks = match (&self.learning.course, self.learning.lists) {
            (Some(course), _) => {
                let astray = course.astray(self.run());
                let answers = course.answered().iter().count() + course.guesses().made.len();
                outcome =
                    Outcome { answers, is_astray: astray.is_some(), is_done: course.is_done() };
                draw::lesson::step(course, self.playing, astray)
            }
            (None, true) => draw::lesson::list(),
            (None, false) => Vec::new(),
        };
        let focused = self.document()?.active_element();
        self.show("#lesson", marks)?;
        self.scroll_lesson(outcome)?;
        // The button that did the task goes with it: a keyboard goes on to the next step.
        if let Some(gone) = focused.filter(|focused| !focused.is_connected())
            && gone.matches("[data-act=lesson-help]")?
            && let Some(next) = self.root.query_selector("#lesson .ready")?
        {
            next.unchecked_into::<HtmlElement>().focus()?;
        }
        let hint = self.learning.course.as_ref().and_then(|course| course.hint(scene, self.run()));
        self.hint(hint.as_deref())
    }

    /// A card may be lower than its words: a step is read from its beginning, and what comes of it
    /// is at its end.
    fn scroll_lesson(&mut self, outcome: Outcome) -> Result<()> {
        let place = self.learning.course.as_ref().map(Course::place);
        let is_same_step = match self.learning.drawn.replace((place, outcome)) {
            Some(drawn) if drawn == (place, outcome) => return Ok(()),
            drawn => drawn.is_some_and(|(drawn, _)| drawn == place),
        };
        let card = find(&self.root, "#lesson")?;
        card.set_scroll_top(if is_same_step { card.scroll_height() } else { 0 });
        Ok(())
    }

    /// Marks what is to be pressed next.
    fn hint(&self, act: Option<&str>) -> Result<()> {
        let wanted = act.map(|act| format!("button[data-act='{act}']"));
        if let Some(old) = self.root.query_selector(".hinted")? {
            if wanted.as_ref().is_some_and(|wanted| old.matches(wanted).unwrap_or_default()) {
                return Ok(());
            }
            old.class_list().remove_1("hinted")?;
        }
        if let Some(wanted) = wanted
            && let Some(button) = self.root.query_selector(&wanted)?
        {
            button.class_list().add_1("hinted")?;
        }
        Ok(())
    }
}
