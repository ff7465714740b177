//! The address: what it names is opened, and it always names what is on the screen.

use super::{Result, State, find, notch_for};
use crate::branches::{Branch, Branches};
use crate::controls::Panel;
use crate::link::{self, Link};
use crate::look;
use crate::session::{Cluster, Session};
use raft_sim::options::PLAYGROUND_NODES_MAX;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::HtmlSelectElement;

/// What to say to a link whose branches cannot be played as they were.
const UNFIT: &str = "This link is damaged, or of another version of the simulator: its other branches are left out.";

impl State {
    /// Begins a session, at the moment that a link names.
    pub(in crate::page) fn open(&mut self, link: Link) -> Result<()> {
        let came = format!("#{}", link.print());
        let Link { session, lesson, seen, build, branches } = link;
        self.detach()?;
        let flight_us = look::usual_flight_us(self.run());
        let again = branches.as_ref().and_then(|text| Branches::from_link(&session, text));
        let is_whole = again.is_some() || branches.is_none();
        self.branches = again.unwrap_or_else(|| Branches::new(session));
        self.take_lesson(lesson.filter(|_| seen.is_none()));
        // A page in a frame may have no place for the lesson; its cluster is there all the same.
        let lesson = lesson.filter(|_| self.embed.shows_lessons());
        if lesson.is_none() {
            self.leave_lesson();
        }
        self.playing &= !self.waits_for_reader();
        // Lessons speak of the logs, and a narrow screen has one panel at a time.
        if self.waits_for_reader() && self.wants_narrow.matches() {
            self.panel = Panel::Logs;
            self.show_panel()?;
        }
        self.view.picked = None;
        self.suit_run(flight_us)?;
        (self.fraction_us, self.frame_at, self.said) = (0.0, None, (0, 0.0));
        self.sentence = (0.0, String::new());
        self.complaint.clear();
        let mut complaint = build.filter(|build| *build != link::build()).map(|_| link::FOREIGN);
        self.stands_at_moment = seen.is_some();
        if let Some(seen) = seen {
            self.playing = false;
            self.view.picked = seen.picked;
            self.view.window.length = seen.span.unwrap_or(self.view.window.length);
            self.panel = match seen.panel.unwrap_or(self.panel) {
                // A wide screen has these beside the others.
                Panel::Logs | Panel::Timeline if !self.wants_narrow.matches() => Panel::Picked,
                panel => panel,
            };
            self.show_panel()?;
            complaint = Link::go(&seen, self.branches.run_mut());
            self.go_on_with_lesson(lesson, &seen);
        }
        let complaint = complaint.or((!is_whole).then_some(UNFIT));
        match (complaint, seen) {
            // Whoever loads it again, or is sent it, is warned as well.
            (Some(_), _) => drop(self.write_link(&came)?),
            (None, Some(_)) => drop(self.write_moment()?),
            (None, None) => self.write_address()?,
        }
        self.show_lesson()?;
        match complaint {
            Some(complaint) => self.complain(complaint),
            None => self.draw_and_measure(),
        }
    }

    /// Looks at a run from its beginning on. A visitor's choice of speed outlives the run before,
    /// unless this one is of another kind altogether.
    pub(super) fn suit_run(&mut self, flight_us_before: u64) -> Result<()> {
        self.view.window = look::timeline::first_window(self.run());
        if look::usual_flight_us(self.run()) != flight_us_before {
            self.notch = notch_for(self.run());
        }
        let options = self.run().sim().options();
        let nodes: HtmlSelectElement = find(&self.root, "#nodes")?.dyn_into()?;
        nodes.set_value(&options.nodes.to_string());
        self.input("#seed")?.set_value(&options.seed.to_string());
        Ok(())
    }

    /// A session in which nothing was done yet. A mistake that the visitor has switched on stays
    /// so; one of a lesson does not.
    pub(in crate::page) fn fresh(&self, seed: u64, cluster: Cluster) -> Session {
        let what_if = self.run().session().what_if.filter(|_| !self.is_in_lesson());
        Session { what_if, ..Session::new(seed, cluster) }
    }

    /// Begins a session at its beginning. The browser's way back leads to the one that was.
    pub(super) fn begin(&mut self, session: Session) -> Result<()> {
        let had_branches = self.branches.all().len() > 1;
        self.keep_address()?;
        self.open(Link::of_session(session))?;
        if had_branches { self.tell_of_branches() } else { Ok(()) }
    }

    /// What comes next in the address does not take the place of what is there: the browser's way
    /// back leads to this moment.
    pub(in crate::page) fn keep_address(&self) -> Result<()> {
        self.write_moment()?;
        self.push_link(None)
    }

    /// Another address, from which the browser's way back leads to the one that is there; `None` is
    /// the same.
    pub(super) fn push_link(&self, link: Option<&str>) -> Result<()> {
        // See `write_link`.
        let _ = self.window.history()?.push_state_with_url(&JsValue::NULL, "", link);
        Ok(())
    }

    /// Begins the session that the form describes.
    pub(in crate::page) fn open_form(&mut self) -> Result<()> {
        let nodes: HtmlSelectElement = find(&self.root, "#nodes")?.dyn_into()?;
        let nodes = nodes.value().parse().unwrap_or(5).clamp(1, PLAYGROUND_NODES_MAX);
        let seed = self.input("#seed")?.value();
        // Another of the simulator's test runs, unless a cluster of another size is wanted.
        let is_swarm = self.run().session().cluster == Cluster::Swarm
            && self.run().sim().options().nodes == nodes;
        let cluster = if is_swarm { Cluster::Swarm } else { Cluster::Playground(nodes) };
        match seed.trim().parse() {
            Ok(seed) => self.begin(self.fresh(seed, cluster)),
            Err(_) => self.complain("A seed is a whole number, such as 42."),
        }
    }

    /// Whether a link leads to what is there, or was when something else began to be watched.
    pub(in crate::page) fn has(&self, link: &Link) -> bool {
        let is_here = |steps| self.attached.is_some() && steps == self.run().steps();
        link.session == *self.run().session()
            && link.lesson.or(self.lesson()).is_none()
            && (link.branches.is_none() || link.branches == self.branches.to_link())
            && link.seen.is_none_or(|seen| is_here(seen.steps))
    }

    /// What names the run with its branches, or the lesson.
    fn address(&self) -> String {
        let session = self.run().session().clone();
        let (lesson, build, branches) =
            (self.lesson(), Some(link::build()), self.branches.to_link());
        format!("#{}", Link { session, lesson, seen: None, build, branches }.print())
    }

    /// The address always names what is on the screen, so that it can be copied at any moment.
    pub(super) fn write_address(&self) -> Result<()> {
        self.write_link(&self.address()).map(drop)
    }

    /// Returns whether the browser took it. WebKit refuses more than a hundred in ten seconds, as a
    /// key that is held down makes them: the address is behind then, until the next.
    pub(super) fn write_link(&self, link: &str) -> Result<bool> {
        Ok(self.window.history()?.replace_state_with_url(&JsValue::NULL, "", Some(link)).is_ok())
    }

    /// A link to this moment, if it is not too far in for one.
    pub(super) fn moment(&self) -> Link {
        let mut link = Link::to(self.run(), self.lesson(), self.view.picked);
        link.branches = self.branches.to_link();
        if let Some(seen) = &mut link.seen {
            (seen.panel, seen.span) = (Some(self.panel), Some(self.view.window.length));
            seen.clock = Some(self.run().sim().now());
            self.note_task(seen);
        }
        link
    }

    /// Puts a link to this moment into the address. Returns whether there is one.
    pub(in crate::page) fn write_moment(&self) -> Result<bool> {
        let link = self.moment();
        match link.seen {
            Some(_) => self.write_link(&format!("#{}", link.print())),
            None => self.write_address().map(|()| false),
        }
    }

    /// Puts a link to this moment into the address, and says so. Returns whether there is one.
    pub(in crate::page) fn share(&mut self) -> Result<bool> {
        self.playing = false;
        // On a narrow screen it would hide what is said.
        self.close_sheets(None)?;
        let fits = Session::from_link(&self.run().session().to_link()).is_ok();
        let is_there = fits && self.write_moment()?;
        self.complain(match (fits, is_there) {
            (false, _) => "More was done here than a link can hold. Pictures can still be saved.",
            (_, false) if self.run().steps() <= link::STEPS_MAX => {
                "The browser takes no new address so soon. Try again in a few seconds."
            }
            (_, false) => {
                "This moment is too far in for a link. The address leads to where it all began."
            }
            _ if self.branches.all().len() == 1 => "The address is a link to this moment now.",
            _ if self.branches.all().iter().all(Branch::is_near) => {
                "The address is a link to this moment now, with all branches."
            }
            _ => "The address is a link to this moment now, without the branches that part too far in.",
        })?;
        Ok(is_there)
    }
}
