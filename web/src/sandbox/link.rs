//! A link: a session, the moment in it that was seen, and the fingerprint that the run had there;
//! or, of a session from its beginning, that of the simulator. A page that plays it differently can
//! say so.

use crate::learn::lesson::{self, Lesson, Place};
use crate::sandbox::controls::Panel;
use crate::simulation::play::Play;
use crate::simulation::run::Run;
use crate::simulation::session::Session;
use crate::view::scene::group::Group;
use crate::view::scene::inspector::Selection;
use crate::view::scene::timeline::WINDOW_MAX;
use raft_core::id::{Index, NodeId};
use raft_core::time::{Instant, micros};
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use std::time::Duration;

/// The furthest moment a link may name, in steps: a browser plays there in a few seconds.
pub(crate) const STEPS_MAX: u64 = 200_000;

/// How much time a timeline may show.
const SPANS: RangeInclusive<Duration> = Duration::from_micros(10)..=WINDOW_MAX;

/// What stands before the branches. They come last: a link that is cut short there still has its
/// moment.
const BRANCHES: &str = ".branches=";

/// What a link names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The session.
    pub session: Session,
    /// The lesson that is taken, and the number of the step from 0. Without a moment it begins with
    /// the step, whatever the session is.
    pub lesson: Option<Place>,
    /// The moment; without one the session begins at its beginning.
    pub seen: Option<Seen>,
    /// The simulator that the session was made with, see [`build`]. A moment has a fingerprint of
    /// its own.
    pub build: Option<u32>,
    /// All branches, if the session is one of several, as
    /// [`Branches::from_link`](crate::simulation::branches::Branches::from_link) reads them.
    pub branches: Option<String>,
}

/// What was on the screen when a link was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The moment after so many steps.
    pub steps: u64,
    /// The fingerprint of the run up to there.
    pub hash: u64,
    /// What the clock showed: time passes between steps.
    pub clock: Option<Instant>,
    /// How many steps had been played, if the moment was gone back to.
    pub end: Option<u64>,
    /// What was picked.
    pub picked: Option<Selection>,
    /// Which panel was open.
    pub panel: Option<Panel>,
    /// How much time was on the timeline.
    pub span: Option<Duration>,
    /// How far the run was when the lesson's step began.
    pub since: Option<u64>,
    /// How far it was when the task was done, if it was.
    pub done: Option<u64>,
}

/// What to say to a link that another simulator made.
pub(crate) const FOREIGN: &str = "This link is damaged, or of another version of the simulator: the run may not be the one that was seen.";

/// How this simulator plays, as a number: the fingerprints of a test run in which much happens, and
/// of a playground, which has settings and a client of its own.
pub fn build() -> u32 {
    static BUILD: LazyLock<u32> = LazyLock::new(|| {
        let runs = ["v1.seed=1.run=swarm", "v1.seed=2.nodes=3.do=6000000-pause-1~6000000-set-x-1"];
        runs.iter().fold(0, |build, link| {
            let session = Session::from_link(link).expect("a good link");
            let mut play = Play::begin(&session);
            (0..BUILD_STEPS).for_each(|_| _ = play.step(&session));
            build ^ play.sim.trace_hash() as u32
        })
    });
    *BUILD
}

/// As many steps as take a few milliseconds.
const BUILD_STEPS: u32 = 1_000;

impl Seen {
    /// A moment, with nothing chosen but what is picked.
    pub fn of(steps: u64, hash: u64, picked: Option<Selection>) -> Self {
        let (clock, end, panel, span, since) = (None, None, None, None, None);
        Self { steps, hash, clock, end, picked, panel, span, since, done: None }
    }
}

impl Link {
    /// A link to the beginning of a session.
    pub fn of_session(session: Session) -> Self {
        Self { session, lesson: None, seen: None, build: None, branches: None }
    }

    /// What there is before anyone has chosen anything.
    pub fn of_first_visit() -> Self {
        let lesson = lesson::named(lesson::FIRST).map(|lesson| (lesson, 0));
        Self { lesson, ..Self::of_session(Session::default()) }
    }

    /// A link to the moment that a run is at.
    pub fn to(run: &Run, lesson: Option<Place>, picked: Option<Selection>) -> Self {
        let end = Some(run.record().steps().min(STEPS_MAX)).filter(|end| *end > run.steps());
        let seen = Seen { end, ..Seen::of(run.steps(), run.sim().trace_hash(), picked) };
        let seen = Some(seen).filter(|seen| seen.steps <= STEPS_MAX);
        Self { lesson, seen, ..Self::of_session(run.session().clone()) }
    }

    /// The link as a fragment: `v1.seed=42.nodes=5.at=258-8873b385063cfc48.pick=node-4`.
    pub fn print(&self) -> String {
        let mut link = self.session.to_link();
        match (self.lesson, self.build) {
            (Some((lesson, step)), _) if self.seen.is_some() => {
                link = link.replacen("v1", &lesson_link(lesson, step), 1);
            }
            (Some((lesson, step)), _) => return lesson_link(lesson, step),
            (None, Some(build)) => link.push_str(&format!(".build={build:08x}")),
            (None, None) => {}
        }
        if let Some(Seen { steps, hash, clock, end, picked, panel, span, since, done }) = self.seen
        {
            link.push_str(&format!(".at={steps}-{hash:016x}"));
            link.extend(clock.map(|clock| format!(".clock={}", clock.0)));
            link.extend(end.map(|end| format!(".end={end}")));
            link.push_str(&match picked {
                Some(Selection::Node(node)) => format!(".pick=node-{node}"),
                Some(Selection::Group(group)) => format!(".pick=group-{group}"),
                Some(Selection::Link(a, b)) => format!(".pick=link-{a}-{b}"),
                Some(Selection::Entry(index)) => format!(".pick=entry-{index}"),
                Some(Selection::Message(id)) => format!(".pick=message-{id}"),
                None => String::new(),
            });
            link.extend(panel.map(|panel| format!(".panel={}", panel.name())));
            link.extend(span.map(|span| format!(".span={}", micros(span))));
            link.extend(since.map(|since| format!(".since={since}")));
            link.extend(done.map(|done| format!(".done={done}")));
        }
        link.extend(self.branches.as_ref().map(|branches| format!("{BRANCHES}{branches}")));
        link
    }

    /// What a fragment names, with or without its `#`. An empty one is a first visit.
    ///
    /// # Errors
    /// A sentence, if the link is damaged or from a later version of the page.
    pub fn read(link: &str) -> Result<Self, String> {
        // Programs that pass addresses on may write a tilde by its number, and take the end of a
        // sentence along.
        let link = link.strip_prefix('#').unwrap_or(link).replace("%7E", "~").replace("%7e", "~");
        let link = link.trim_end_matches(['.', ',', ')']);
        let (link, branches) = match link.split_once(BRANCHES) {
            Some((rest, branches)) => (rest, Some(branches.to_owned())),
            None => (link, None),
        };
        let (link, lesson) = take_lesson(link)?;
        let Some((rest, seen)) = link.split_once(".at=") else {
            let (session, build) = take_build(&link);
            let session = Session::from_link(session)?;
            return Ok(Self { session, lesson, seen: None, build, branches });
        };
        let session = Session::from_link(rest)?;
        let seen = self::seen(seen).ok_or(
            "This link names a moment that is damaged or too far away. Take away all from “.at=” on.",
        )?;
        Ok(Self { session, lesson, seen: Some(seen), build: None, branches })
    }

    /// Goes to the moment. Returns a sentence if the run is not the one that was seen.
    pub fn go(seen: &Seen, run: &mut Run) -> Option<&'static str> {
        // What came after it is on the timeline, too.
        run.seek(seen.end.unwrap_or(seen.steps));
        run.seek(seen.steps);
        let is_same = run.steps() == seen.steps && run.sim().trace_hash() == seen.hash;
        if let Some(clock) = seen.clock.filter(|clock| *clock > run.sim().now()) {
            run.advance(clock, 0, None);
        }
        (!is_same).then_some(FOREIGN)
    }
}

/// A step of a lesson as the beginning of a link: `v1.lesson=first-election.step=2`.
fn lesson_link(lesson: &Lesson, step: usize) -> String {
    format!("v1.lesson={}.step={}", lesson.name, step + 1)
}

/// The link without its lesson, and the lesson.
fn take_lesson(link: &str) -> Result<(String, Option<Place>), String> {
    let Some(rest) = link.strip_prefix("v1.lesson=") else { return Ok((link.to_owned(), None)) };
    let (name, rest) = rest.split_once('.').unwrap_or((rest, ""));
    let (step, rest) = match rest.strip_prefix("step=") {
        Some(rest) => rest.split_once('.').unwrap_or((rest, "")),
        None => ("1", rest),
    };
    let step = step.parse::<usize>().ok().and_then(|step| step.checked_sub(1));
    let lesson = lesson::named(name).zip(step).filter(|(lesson, step)| *step < lesson.steps.len());
    let lesson = lesson.ok_or("This link names a lesson or a step that there is not.")?;
    let rest = if rest.is_empty() { "v1".to_owned() } else { format!("v1.{rest}") };
    Ok((rest, Some(lesson)))
}

/// The link without the simulator's number, and that number.
fn take_build(link: &str) -> (&str, Option<u32>) {
    let parts = link.split_once(".build=");
    let build = parts.and_then(|(rest, build)| Some((rest, u32::from_str_radix(build, 16).ok()?)));
    build.map_or((link, None), |(rest, build)| (rest, Some(build)))
}

fn seen(text: &str) -> Option<Seen> {
    let mut fields = text.split('.');
    let (steps, hash) = fields.next()?.split_once('-')?;
    let near = |steps: &str| steps.parse().ok().filter(|steps| *steps <= STEPS_MAX);
    let mut seen = Seen::of(near(steps)?, u64::from_str_radix(hash, 16).ok()?, None);
    for field in fields {
        match field.split_once('=')? {
            ("clock", us) => seen.clock = Some(Instant(us.parse().ok()?)),
            ("end", end) => seen.end = Some(near(end)?),
            ("pick", picked) => seen.picked = Some(self::picked(picked)?),
            ("panel", name) => {
                seen.panel = Some(Panel::ALL.iter().find(|(_, panel)| *panel == name)?.0);
            }
            ("span", span) => {
                let span = Duration::from_micros(span.parse().ok()?);
                seen.span = Some(span).filter(|span| SPANS.contains(span));
            }
            ("since", since) => seen.since = Some(since.parse().ok()?),
            ("done", done) => seen.done = Some(done.parse().ok()?),
            _ => return None,
        }
    }
    Some(seen)
}

fn picked(text: &str) -> Option<Selection> {
    let (kind, number) = text.split_once('-')?;
    if let ("link", Some((a, b))) = (kind, number.split_once('-')) {
        return Some(Selection::Link(NodeId(a.parse().ok()?), NodeId(b.parse().ok()?)));
    }
    if kind == "group" {
        return Some(Selection::Group(Group::read(number)?));
    }
    let number = number.parse().ok()?;
    Some(match kind {
        "node" => Selection::Node(NodeId(number)),
        "entry" => Selection::Entry(Index(number)),
        "message" => Selection::Message(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::session::Cluster;

    fn played() -> Run {
        let mut run = Run::new(Session::new(7, Cluster::Playground(3)));
        run.seek(300);
        run
    }

    #[test]
    fn link_leads_to_the_moment_that_was_seen() {
        let first = lesson::named(lesson::FIRST).map(|lesson| (lesson, 1));
        for (lesson, picked) in [
            (None, None),
            (first, Some(Selection::Node(NodeId(2)))),
            (None, Some(Selection::Entry(Index(1)))),
            (first, Some(Selection::Message(70))),
            (None, Some(Selection::Link(NodeId(1), NodeId(3)))),
            (None, Some(Selection::Group(Group::of([NodeId(1), NodeId(3)])))),
        ] {
            let link = Link::to(&played(), lesson, picked);
            let read = Link::read(&format!("#{}", link.print())).expect("a good link");
            assert_eq!(read, link);
            let (mut run, seen) = (Run::new(read.session), read.seen.expect("a moment"));
            assert_eq!(Link::go(&seen, &mut run), None);
            assert_eq!(run.sim().trace_hash(), played().sim().trace_hash());
        }
    }

    #[test]
    fn link_to_a_moment_that_was_gone_back_to_has_what_came_after_it() {
        let mut shared = played();
        shared.seek(100);
        let link = Link::read(&Link::to(&shared, None, None).print()).expect("a good link");
        let mut run = Run::new(link.session);
        assert_eq!(Link::go(&link.seen.expect("a moment"), &mut run), None);
        assert_eq!((run.steps(), run.record().steps()), (100, 300));
    }

    #[test]
    fn lesson_is_a_link_with_a_step() {
        for (link, step) in [("#v1.lesson=start", 0), ("v1.lesson=start.step=2", 1)] {
            let read = Link::read(link).expect("a good link");
            let (lesson, place) = read.lesson.expect("a lesson");
            assert_eq!((lesson.name, place), ("start", step));
            let again = Link::read(&read.print()).expect("the same link");
            assert_eq!(again, read);
        }
    }

    #[test]
    fn link_whose_run_is_another_now_says_so() {
        let mut link = Link::to(&played(), None, None);
        let seen = link.seen.as_mut().expect("a moment");
        seen.hash ^= 1;
        let complaint = Link::go(seen, &mut Run::new(link.session)).expect("it differs");
        assert!(complaint.ends_with('.') && complaint.contains("another version"));
    }

    #[test]
    fn address_names_the_simulator_and_a_shared_link_how_it_was_looked_at() {
        let link =
            Link { build: Some(build()), ..Link::of_session(Session::new(7, Cluster::Swarm)) };
        assert_eq!(Link::read(&link.print()), Ok(link));
        let mut link = Link::to(&played(), None, Some(Selection::Node(NodeId(2))));
        let seen = link.seen.as_mut().expect("a moment");
        (seen.panel, seen.span) = (Some(Panel::Logs), Some(Duration::from_secs(9)));
        (seen.since, seen.done) = (Some(3), Some(9));
        assert_eq!(Link::read(&link.print()), Ok(link));
    }

    #[test]
    fn damaged_links_are_refused_in_a_sentence() {
        let far = format!("v1.at={}-0", STEPS_MAX + 1);
        for link in [
            "v1.at=",
            "v1.lesson=moon",
            "v1.lesson=start.step=0",
            "v1.lesson=start.step=99",
            "v1.at=5",
            "v1.at=5-xyz",
            "v1.at=5-0.pick=moon-1",
            "v1.at=5-0.panel=moon",
            "v1.at=5-0.span=",
            "v1.build=xyz",
            "v1.at=-5-0",
            &far,
            &format!("v1.at=5-0.end={}", STEPS_MAX + 1),
        ] {
            let error = Link::read(link).expect_err(link);
            assert!(error.ends_with('.') && error.len() < 200, "{error}");
        }
        assert!(Link::read("v2.at=5-0").is_err());
    }
}
