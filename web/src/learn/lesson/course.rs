//! A visitor on the way through a lesson: which step, whether its task is done, and doing it for
//! them.

use crate::learn::lesson::guesses::Guesses;
use crate::learn::lesson::milestone::{Milestone, Since};
use crate::learn::lesson::{Answer, Do, Lesson, Step};
use crate::sandbox::controls::Action;
use crate::simulation::branches::{BRANCHES_MAX, Branches};
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::simulation::session;
use crate::view::build::{self, ViewOptions};
use crate::view::scene::timeline::Window;
use crate::view::scene::{Node, PauseWhen, Role, Scene};
use raft_core::time::Instant;
use raft_sim::Command;
use std::time::Duration;

/// The longest that doing one task may take, in steps of the run: what has not come by then does
/// not.
const STEPS_MAX: u64 = 20_000;

/// A visitor's place in a lesson.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Course {
    lesson: &'static Lesson,
    place: usize,
    /// The run when the step began.
    since: Since,
    /// The answer that was given.
    answered: Option<usize>,
    guesses: Guesses,
    /// Whether the task is done in the branch that was last noticed.
    is_done: bool,
    /// The run when there was nothing left to do, of each branch in which it came to that.
    done: Vec<Done>,
    doing: Option<Doing>,
}

/// A moment in a run, and all that had been done to it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Done {
    steps: u64,
    at: Instant,
    commands: Vec<(Instant, Command)>,
}

/// A task that is being done for the visitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Doing {
    /// What is next.
    next: usize,
    /// The run when it became the next.
    since: Since,
}

/// What comes of helping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Help {
    /// Something was done; there may be more at this moment.
    Acted,
    /// Time has to pass.
    Waits,
    /// There is nothing to do any more.
    Over,
}

impl Done {
    fn now(run: &Run) -> Self {
        Self { steps: run.steps(), at: run.sim().now(), commands: run.issued().to_vec() }
    }

    /// Whether that moment is one of this run. It is not of one that parted before it.
    fn is_of(&self, run: &Run) -> bool {
        let rest = run.session().commands.strip_prefix(&self.commands[..]);
        rest.is_some_and(|rest| rest.first().is_none_or(|(at, _)| *at >= self.at))
    }
}

impl Course {
    /// The beginning of a step, and the run as it is there: every task before it was done.
    pub fn at(lesson: &'static Lesson, place: usize) -> (Self, Branches) {
        let place = place.min(lesson.steps.len() - 1);
        let opens = |place: &usize| lesson.steps[*place].opens.is_some();
        let first = (0..=place).rev().find(opens).unwrap_or_default();
        let session = lesson.steps[first].opens.clone().unwrap_or_default();
        let mut branches = Branches::new(session);
        let mut course = Self::begin(lesson, first, branches.run());
        while course.place < place {
            course.finish(&mut branches);
            course = Self::begin(lesson, course.place + 1, branches.run());
        }
        (course, branches)
    }

    /// A step of a run that is already there, one that was shared: after how many steps it began,
    /// and its task was done.
    pub fn in_run(
        lesson: &'static Lesson,
        place: usize,
        run: &mut Run,
        since: u64,
        done: Option<u64>,
    ) -> Self {
        let (place, here, now) = (place.min(lesson.steps.len() - 1), run.steps(), run.sim().now());
        let mut course = match lesson.steps[place].opens {
            Some(_) => Self::at(lesson, place).0,
            None => {
                run.seek(since.min(here));
                // What was done later was done by the visitor.
                Self::begin(lesson, place, &run.fork())
            }
        };
        if let Some(done) = done {
            run.seek(done.min(here));
            course.tick(run);
        }
        run.seek(here);
        run.advance(now, 0, None);
        course
    }

    fn begin(lesson: &'static Lesson, place: usize, run: &Run) -> Self {
        let since = Since::now(run);
        let is_done = lesson.steps[place].task.is_none();
        let (guesses, done) =
            (Guesses::default(), if is_done { vec![Done::now(run)] } else { Vec::new() });
        Self { lesson, place, since, answered: None, guesses, is_done, done, doing: None }
    }

    /// The lesson.
    pub fn lesson(&self) -> &'static Lesson {
        self.lesson
    }

    /// The number of the step, from 0.
    pub fn place(&self) -> usize {
        self.place
    }

    /// The step.
    pub fn step(&self) -> &'static Step {
        &self.lesson.steps[self.place]
    }

    /// Whether it is the last.
    pub fn is_last(&self) -> bool {
        self.place + 1 == self.lesson.steps.len()
    }

    /// How far the run was when the step began.
    pub fn since(&self) -> u64 {
        self.since.steps()
    }

    /// Whether there is nothing left to do in the step.
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Whether the run is past the moment at which there was nothing left to do.
    pub fn is_past(&self, run: &Run) -> bool {
        self.done_at(run).is_some()
    }

    /// After how many steps that was, if the run is past it.
    pub fn done_at(&self, run: &Run) -> Option<u64> {
        Some(self.done_in(run)?.steps).filter(|steps| *steps <= run.steps())
    }

    fn done_in(&self, run: &Run) -> Option<&Done> {
        self.done.iter().rfind(|done| done.is_of(run))
    }

    /// There is nothing left to do now.
    fn tick(&mut self, run: &Run) {
        if self.done.len() == BRANCHES_MAX {
            self.done.remove(0);
        }
        self.done.push(Done::now(run));
        (self.is_done, self.doing) = (true, None);
    }

    /// Whether the task is being done for the visitor.
    pub fn is_helping(&self) -> bool {
        self.doing.is_some()
    }

    /// The answer that was given, and its number.
    pub fn answered(&self) -> Option<(usize, &'static Answer)> {
        let answers = &self.step().question.as_ref()?.answers;
        self.answered.and_then(|number| Some((number, answers.get(number)?)))
    }

    /// Gives an answer. One may think again.
    pub fn answer(&mut self, number: usize) {
        self.answered = Some(number);
    }

    /// The nodes that were picked as winners.
    pub fn guesses(&self) -> &Guesses {
        &self.guesses
    }

    /// Something may have been picked. A node is an answer, if the step asks for winners.
    pub fn notice_pick(&mut self, picked: Option<Selection>, run: &Run) {
        if self.step().winners.is_some() {
            self.guesses.notice(picked, run);
        }
    }

    /// The next step. If the task was done the run goes on as it is, however it was done; if not,
    /// or if the visitor went back to before it was, it is `Some` run in which it was. What the
    /// visitor has only watched since then is to come once more: it may be what the next step is
    /// about.
    pub fn next(&mut self, branches: &Branches) -> Option<Branches> {
        if self.is_last() {
            return None;
        }
        let (place, run) = (self.place + 1, branches.run());
        let goes_on = self.is_past(run) && self.lesson.steps[place].opens.is_none();
        if let Some(done) = self.done_in(run).filter(|_| goes_on) {
            let has_watched = run.steps() > done.steps
                && run.session().commands.len() == done.commands.len()
                && !self.lesson.is_guided;
            let again = has_watched.then(|| {
                let mut branches = branches.clone();
                branches.run_mut().seek(done.steps);
                // It is forgotten, so that acting begins no branch; but not if others may have
                // parted from it.
                if branches.all().len() == 1 {
                    *branches.run_mut() = branches.run().fork();
                }
                branches
            });
            *self = Self::begin(self.lesson, place, again.as_ref().map_or(run, Branches::run));
            return again;
        }
        let (course, branches) = Self::at(self.lesson, place);
        *self = course;
        Some(branches)
    }

    /// The step before, as it began.
    pub fn back(&mut self) -> Branches {
        let (course, branches) = Self::at(self.lesson, self.place.saturating_sub(1));
        *self = course;
        branches
    }

    /// The run has gone on. Returns whether the task was done by that.
    pub fn notice(&mut self, run: &Run) -> bool {
        // On a branch that parted before it was done it is to be done once more.
        self.is_done = self.step().task.is_none() || self.done_in(run).is_some();
        let is_open = !self.is_past(run) && run.steps() >= self.since.steps();
        let Some(task) = self.step().task.as_ref().filter(|_| is_open) else { return false };
        let is_met = are_met(&task.goal, run, &self.since) && self.astray(run).is_none();
        if is_met {
            self.tick(run);
        }
        is_met
    }

    /// What there is to say, if the visitor has done something else than the task.
    pub fn astray(&self, run: &Run) -> Option<&'static str> {
        let task = self.step().task.as_ref().filter(|_| run.steps() >= self.since.steps())?;
        let (_, says) = task.astray.iter().find(|(when, _)| are_met(when, run, &self.since))?;
        Some(says)
    }

    /// The step as it began, if the visitor has done something in it that may be in the way of
    /// doing it for them, or if doing it from here leads nowhere: what is to come may have come
    /// before the step.
    pub fn anew(&self, branches: &Branches) -> Option<(Self, Branches)> {
        let leads_on = || {
            let (mut tried, mut branches) = (self.clone(), branches.clone());
            tried.finish(&mut branches);
            tried.is_done
        };
        let is_clear = self.doing.is_some() || self.since.is_untouched(branches.run());
        let is_ready = self.is_done || (is_clear && leads_on());
        (!is_ready).then(|| {
            let (course, branches) = Self::at(self.lesson, self.place);
            let (answered, guesses) = (self.answered, self.guesses.clone());
            (Self { answered, guesses, ..course }, branches)
        })
    }

    /// From now on the task is done for the visitor. What has begun goes on.
    pub fn begin_help(&mut self, run: &Run) {
        if !self.is_done && self.doing.is_none() {
            self.doing = Some(Doing { next: 0, since: Since::now(run) });
        }
    }

    /// Does what is to be done at this moment.
    pub fn help(&mut self, branches: &mut Branches) -> Help {
        let (Some(doing), Some(task)) = (self.doing, &self.step().task) else { return Help::Over };
        let run = branches.run();
        let is_late = run.steps() > doing.since.steps() + STEPS_MAX;
        let Some(next) = task.does.get(doing.next) else {
            return if is_late { Help::Over } else { Help::Waits };
        };
        let commands = match next {
            Do::Until(_) | Do::Wait(_) if is_late => return Help::Over,
            Do::Until(milestones) if !are_met(milestones, run, &doing.since) => return Help::Waits,
            Do::Wait(time) if !has_passed(*time, run, &doing.since) => return Help::Waits,
            Do::Until(_) | Do::Wait(_) => Vec::new(),
            Do::Write(key, value) => {
                let (key, value) = (key.clone().into(), value.clone().into());
                vec![Command::Write { key, value }]
            }
            Do::Read(key) => vec![Command::Read { key: key.clone().into() }],
            Do::Press(act) => pressed(act, run),
        };
        commands.into_iter().for_each(|command| drop(branches.issue(command)));
        let since = Since::now(branches.run());
        self.doing = Some(Doing { next: doing.next + 1, since });
        Help::Acted
    }

    /// Helps, if it is asked to, and lets one thing happen, or time pass `until` then. Returns
    /// whether to stop: the `pause` has come, or the task is done and there is something to read.
    pub fn advance(
        &mut self,
        branches: &mut Branches,
        until: Instant,
        pause: Option<PauseWhen>,
    ) -> bool {
        let mut paused = false;
        match self.help(branches) {
            // What was done is noticed before anything else happens: the next event may undo it.
            Help::Acted => {}
            helped => {
                if helped == Help::Over {
                    self.doing = None;
                }
                let until = self.waits_until().map_or(until, |at| at.min(until));
                paused = branches.run_mut().advance(until, 1, pause);
            }
        }
        (self.arrives(branches.run_mut()) && !self.lesson.is_guided) || paused
    }

    /// Does the whole task at once.
    pub fn finish(&mut self, branches: &mut Branches) {
        self.begin_help(branches.run());
        while !self.arrives(branches.run_mut()) {
            match self.help(branches) {
                Help::Acted => {}
                Help::Waits if self.goes_on(branches.run_mut()) => {}
                Help::Waits | Help::Over => return,
            }
        }
    }

    /// As [`Course::notice`], where time may be moved. A message that was waited for is still on
    /// its sender's rim, in its colour: it goes half of its way, to be seen and picked.
    fn arrives(&mut self, run: &mut Run) -> bool {
        let is_met = self.notice(run);
        let goal = self.step().task.as_ref().and_then(|task| task.goal.last());
        if is_met && let Some(flight) = goal.and_then(|goal| goal.message(run)) {
            let halfway = Instant(flight.sent_at.0.midpoint(flight.arrives_at.0));
            run.advance(halfway.max(run.sim().now()), STEPS_MAX, None);
            self.done.pop();
            self.tick(run);
        }
        is_met
    }

    /// When the time is over that is waited for; time shall not run past it before what comes next
    /// is done.
    fn waits_until(&self) -> Option<Instant> {
        let (doing, task) = (self.doing?, self.step().task.as_ref()?);
        match task.does.get(doing.next)? {
            Do::Wait(time) => Some(doing.since.at() + *time),
            _ => None,
        }
    }

    fn goes_on(&self, run: &mut Run) -> bool {
        match self.waits_until() {
            Some(at) => !run.advance(at, 1, None),
            None => run.step(),
        }
    }

    /// What the page calls what is to be pressed next, if it is pressed at once.
    pub fn hint(&self, scene: &Scene, run: &Run) -> Option<String> {
        let task = self.step().task.as_ref().filter(|_| !self.is_done)?;
        match task.does.get(self.doing.map_or(0, |doing| doing.next))? {
            Do::Press(act) => Some(resolved(act, scene, run)),
            _ => None,
        }
    }
}

fn are_met(milestones: &[Milestone], run: &Run, since: &Since) -> bool {
    milestones.iter().all(|milestone| milestone.is_met(run, since))
}

fn has_passed(time: Duration, run: &Run, since: &Since) -> bool {
    Milestone::Time(time.as_millis() as u64).is_met(run, since)
}

/// The commands of what has this `data-action` in the page, as the run is now; or one in the letters
/// of a link.
fn pressed(act: &str, run: &Run) -> Vec<Command> {
    let window = Window { from: Instant(0), length: Duration::from_secs(1) };
    let view = ViewOptions { fast: true, ..ViewOptions::of(window) };
    let scene = build::scene(run, &view);
    let act = resolved(act, &scene, run);
    match Action::of_element(&act, &scene) {
        Some(Action::Do(commands)) => commands,
        _ => Vec::new(),
    }
}

/// `crash:{leader}` with the leader's number in it.
fn resolved(act: &str, scene: &Scene, run: &Run) -> String {
    let leader = scene.leader().map(|leader| leader.id);
    let is_free = |node: &&Node| node.role == Role::Follower && Some(node.id) != leader;
    let followers = || scene.nodes.iter().filter(is_free);
    // One that was cut off may be asking for pre-votes by now.
    let is_led = |node: &&Node| matches!(node.role, Role::Follower | Role::PreCandidate);
    let stale = |node: &&Node| node.role == Role::Leader && Some(node.id) != leader;
    let is_due =
        |node: &&Node| run.sim().nodes().any(|it| it.id() == node.id && !it.has_restarted());
    let stands: [(&str, Option<&Node>); 7] = [
        ("{unrestarted}", followers().find(is_due)),
        ("{leader}", scene.leader()),
        ("{follower}", followers().next()),
        ("{another}", followers().nth(1)),
        ("{behind}", scene.nodes.iter().filter(is_led).min_by_key(|node| node.last)),
        ("{stale}", scene.nodes.iter().find(stale)),
        ("{down}", scene.nodes.iter().find(|node| node.role == Role::Down)),
    ];
    let act = stands.into_iter().fold(act.to_owned(), |act, (name, node)| match node {
        Some(node) => act.replace(name, &node.id.to_string()),
        None => act,
    });
    let act = act.replace(
        "{chunk}",
        &Milestone::Chunk.message(run).map(|flight| flight.id).unwrap_or_default().to_string(),
    );
    // A command's button is named after its letters.
    let letters = act.replacen(':', "-", 1);
    if session::parse_command(&letters).is_some() { format!("do:{letters}") } else { act }
}
