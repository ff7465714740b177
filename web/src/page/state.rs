//! What the visitor has before them: a run, a view of it, and the parts of the page that show it.

mod address;
mod files;
mod focus;
mod frame;
mod lasso;
mod lesson;
mod live;
mod picture;
mod time;

use super::Result;
use super::hunt::Worked;
use super::live::Attached;
use crate::branches::{BRANCHES_MAX, Branches};
use crate::controls::{self, Action, NOTCHES, Notch, Panel};
use crate::dom::{self, Living};
use crate::draw::{checks, panels, timeline};
use crate::embed::Embed;
use crate::layout::Point;
use crate::link::{self, Link};
use crate::look::{self, View};
use crate::mark::Mark;
use crate::run::Run;
use crate::scene::inside::Picked;
use crate::scene::timeline::Timeline;
use crate::scene::{PauseWhen, Scene};
use crate::session::{Cluster, Session};
use crate::whatif::{self, WhatIf};
use lesson::Learning;
use raft_core::store::command::Condition;
use raft_core::time::Instant;
use raft_sim::Command;
use std::collections::BTreeMap;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Function, Math};
use web_sys::{
    Document, Element, HtmlElement, HtmlInputElement, HtmlSelectElement, MediaQueryList, Window,
};

/// The longest stretch of real time that one frame makes up for, in milliseconds. After a pause of
/// the browser's own the run goes on where it was.
const CATCH_UP_MS: f64 = 250.0;

/// How long one frame may compute, in milliseconds; half of what 60 frames in a second leave.
const FRAME_MS: f64 = 8.0;

pub(super) struct State {
    pub(super) window: Window,
    pub(super) root: Element,
    /// What the page has been filled with, by where it stands.
    parts: BTreeMap<&'static str, Living>,
    /// What may change places with the screen, in the order of `index.html`.
    as_written: Vec<Element>,
    /// What is on the stage.
    drawn: Option<Scene>,
    /// What is on the timeline, and how large it was then.
    timed: Option<(Timeline, timeline::Frame)>,
    wants_narrow: MediaQueryList,
    pub(super) wants_still: MediaQueryList,
    branches: Branches,
    view: View,
    /// The timeline's size.
    frame: timeline::Frame,
    /// Whether there are branches below the timeline.
    foot: bool,
    panel: Panel,
    learning: Learning,
    /// What time stops at.
    pause: Option<PauseWhen>,
    /// Where in the window a pointer began to draw the moment along the timeline.
    pub(super) scrubs: Option<(i32, i32)>,
    /// The corners of the loop that a pointer draws on the stage; none if none is drawn.
    pub(super) lasso: Vec<Point>,
    /// Whether a loop was drawn since a pointer last went down.
    pub(super) has_looped: bool,
    pub(super) notch: Notch,
    pub(super) playing: bool,
    /// Whether the link that was opened names a moment to look at.
    pub(super) stands_at_moment: bool,
    /// When the last frame was, while time runs.
    pub(super) frame_at: Option<f64>,
    /// Simulated time that is due, less than a microsecond: dropped, it would falsify slow speeds.
    fraction_us: f64,
    /// When panels were last drawn, and whose turn is next.
    panels_at: f64,
    turn: usize,
    /// The callback to [`State::draw_table`], and its latest timer; `None` until the page is
    /// mounted.
    pub(super) table_later: Option<(Function, i32)>,
    sentence: (f64, String),
    /// Something to tell the visitor before anything else; empty if there is nothing.
    pub(super) complaint: String,
    /// How the page is shown.
    pub(super) embed: Embed,
    /// What the page round this one was last told.
    told: String,
    /// The search for a seed that is under way.
    pub(super) hunted: Option<Worked>,
    /// The real cluster that is watched instead of a run, if one is.
    pub(super) attached: Option<Attached>,
    /// What was watched before, the last of it: the browser's way back leads there.
    pub(super) left: Vec<Attached>,
    /// The number of the newest happening that a screen reader needs no word of, and when it was
    /// last told anything.
    said: (u64, f64),
    /// Whether it was last told of an outage, and so is to hear of its end.
    said_outage: bool,
}

impl State {
    /// The state of a page that has just been opened.
    pub(super) fn new(root: &Element, window: Window) -> Result<Self> {
        let media = |query| window.match_media(query)?.ok_or(JsValue::from("no media queries"));
        let address = window.location().hash()?;
        let door = super::live::door(&window)?;
        let link = match &door {
            Some(door) => door.clone().map(|_| Link::of_session(Session::default())),
            None if address.is_empty() => Ok(Link::of_first_visit()),
            None => Link::read(&address),
        };
        let (link, complaint) = match link {
            Ok(link) => (link, String::new()),
            Err(complaint) => (Link::of_session(Session::default()), complaint),
        };
        let embed = Embed::read(&window.location().search()?);
        let branches = Branches::new(link.session.clone());
        let run = branches.run();
        let in_view = look::timeline::first_window(run);
        let notch = notch_for(run);
        let mut state = Self {
            parts: BTreeMap::new(),
            as_written: focus::as_written(root)?,
            drawn: None,
            timed: None,
            wants_narrow: media("(max-width: 719px)")?,
            wants_still: media("(prefers-reduced-motion: reduce)")?,
            window,
            root: root.clone(),
            notch,
            branches,
            view: View::of(in_view),
            frame: timeline::Frame { down: false, along: 1_000.0, across: 180.0 },
            foot: false,
            panel: Panel::default(),
            learning: Learning::default(),
            pause: None,
            scrubs: None,
            lasso: Vec::new(),
            has_looped: false,
            playing: false,
            stands_at_moment: false,
            frame_at: None,
            fraction_us: 0.0,
            panels_at: 0.0,
            turn: 0,
            table_later: None,
            sentence: (0.0, String::new()),
            complaint: String::new(),
            embed,
            told: String::new(),
            hunted: None,
            attached: None,
            left: Vec::new(),
            said: (0, 0.0),
            said_outage: false,
        };
        state.put_in_frame()?;
        state.show("#legend", panels::legend())?;
        state.show("#wanted", panels::wanted())?;
        // Who attaches keeps the address; it is the page that does it.
        if !matches!(door, Some(Ok(_))) {
            state.open(link)?;
        }
        state.measure()?;
        if !complaint.is_empty() {
            // It is there to be mended.
            state.write_link(&address)?;
            state.complain(&complaint)?;
        }
        Ok(state)
    }

    pub(super) fn document(&self) -> Result<Document> {
        self.window.document().ok_or_else(|| "no document".into())
    }

    /// The branch in view.
    pub(super) fn run(&self) -> &Run {
        self.branches.run()
    }

    pub(super) fn picked(&self) -> Option<Picked> {
        self.view.picked
    }

    pub(super) fn scene(&self) -> Scene {
        // Majorities are counted by the core, and a real cluster makes none of the visitor's
        // mistakes.
        whatif::make(self.run().session().what_if.filter(|_| self.attached.is_none()));
        match &self.attached {
            Some(attached) => attached.live.scene(&self.view),
            None => look::scene(self.run(), &self.view),
        }
    }

    /// Shows these marks in a part of the page, and nothing else.
    pub(super) fn show(&mut self, id: &'static str, marks: Vec<Mark>) -> Result<()> {
        if let Some(part) = self.parts.get_mut(id) {
            return part.show(marks);
        }
        let mut part = Living::new(&self.document()?, find(&self.root, id)?);
        part.show(marks)?;
        self.parts.insert(id, part);
        Ok(())
    }

    /// What is chosen in a list of the page.
    pub(super) fn chosen(&self, id: &str) -> Result<String> {
        Ok(find(&self.root, id)?.dyn_into::<HtmlSelectElement>()?.value())
    }

    pub(super) fn input(&self, id: &str) -> Result<HtmlInputElement> {
        Ok(find(&self.root, id)?.dyn_into()?)
    }

    pub(super) fn write(&self, id: &str, text: &str) -> Result<()> {
        let element = find(&self.root, id)?;
        if element.text_content().as_deref() != Some(text) {
            dom::write(&element, text);
        }
        Ok(())
    }

    /// Gives an element of the page an attribute, unless it has it.
    pub(super) fn set(&self, id: &str, name: &str, value: &str) -> Result<()> {
        set(&find(&self.root, id)?, name, value)
    }

    /// Fits the stage to its frame. A narrow stage has a shape of its own, and the frame follows
    /// it.
    pub(super) fn measure(&mut self) -> Result<()> {
        self.follow_order()?;
        let frame = find(&self.root, "#frame")?;
        let (width, height) = (frame.client_width(), frame.client_height());
        self.view.aspect = f64::from(height) / f64::from(width.max(1));
        self.fit_timeline()?;
        self.draw(true)
    }

    /// Draws what may take rows from the stage or give it some, as a menu does, and fits the stage
    /// to what is left.
    fn draw_and_measure(&mut self) -> Result<()> {
        self.draw(true)?;
        self.measure()
    }

    pub(super) fn act(&mut self, action: Action) -> Result<()> {
        self.complaint.clear();
        let Some(action) = self.act_live(action)? else { return Ok(()) };
        match action {
            Action::Play => {
                self.playing = !self.playing && !self.is_over();
                self.frame_at = None;
            }
            Action::Step => self.travel().take_step(true),
            Action::Back => self.travel().take_step(false),
            Action::NextTurn => {
                let before = self.run().steps();
                self.travel().seek_next_turn();
                if self.run().steps() == before && !self.is_over() {
                    return self
                        .complain("All goes on like this. Write something, or break something.");
                }
            }
            Action::LastTurn => self.travel().seek_last_turn(),
            Action::Go(step) => {
                self.close_sheets(None)?;
                let run = self.travel();
                run.seek(step.min(run.record().steps().max(link::STEPS_MAX)));
            }
            Action::Start => self.travel().seek(0),
            Action::End => {
                let run = self.travel();
                run.seek_time(run.record().end());
            }
            Action::Branch(place) => {
                self.playing = false;
                self.branches.switch(place);
                self.write_address()?;
            }
            Action::Zoom(nearer) => {
                let shortest = look::timeline::shortest_window(self.run());
                let times = if nearer { (1, 2) } else { (2, 1) };
                self.view.window = self.view.window.zoomed(self.here(), times, shortest);
            }
            Action::Panel(panel) => {
                self.panel = panel;
                self.show_panel()?;
                if self.wants_narrow.matches() {
                    // It is further down than a hand holds.
                    find(&self.root, ".panels")?.scroll_into_view();
                }
                return self.measure();
            }
            Action::Faster | Action::Slower => {
                let step = if matches!(action, Action::Faster) { 1 } else { -1 };
                self.notch = (self.notch + step).clamp(*NOTCHES.start(), *NOTCHES.end());
            }
            Action::Learn(learn) => return self.learn(learn),
            Action::WhatIf(what_if) => return self.switch(what_if),
            Action::Show(what_if) => self.show_mistake(what_if)?,
            Action::NewSeed => {
                let cluster = self.run().session().cluster;
                return self.begin(self.fresh(any_seed(), cluster));
            }
            Action::Pick(picked) => {
                self.view.picked = Some(picked).filter(|_| self.view.picked != Some(picked));
                self.wait_with_message();
                // On a narrow screen the panel is for the visitor to choose.
                if self.view.picked.is_some() && !self.wants_narrow.matches() {
                    self.panel = Panel::Picked;
                    self.show_panel()?;
                }
                self.draw_and_measure()?;
                return self.show_dock();
            }
            Action::Open(picked) => {
                self.view.picked = Some(picked);
                self.wait_with_message();
                self.draw_and_measure()?;
                let first = self
                    .root
                    .query_selector("#dock button:not([aria-disabled], [data-act=done])")?;
                return first.map_or(Ok(()), |first| first.unchecked_into::<HtmlElement>().focus());
            }
            // One thing at a time: what is open, then what is picked, then the list of lessons.
            Action::Escape if self.close_sheets(None)? => {}
            Action::Escape if self.view.picked.is_none() => return self.close_lessons(),
            Action::Escape => return self.let_go(),
            Action::Help => self.open_sheet("#help", "summary")?,
            Action::AskForSeed => self.open_sheet("#hunt", "select")?,
            Action::EndHunt => self.end_hunt("The search has ended.")?,
            // The page's affair, and a watched cluster's.
            Action::Hunt | Action::Share | Action::Fork => {}
            Action::Whole => return self.open_whole(),
            Action::AskToSave => self.open_sheet("#share", "button")?,
            Action::Save(file) => return self.save(file),
            Action::Write | Action::Swap | Action::Delete | Action::Read => {
                return self.client_asks(&action);
            }
            Action::Do(commands) => {
                let root = self.root.clone();
                let is_there = || root.query_selector("#dock [data-act=done]");
                let was_there = is_there()?.is_some();
                self.command(commands)?;
                self.draw(true)?;
                // A message may be gone by it, and another thing in the place of what was pressed.
                let is_gone = was_there && is_there()?.is_none();
                return if is_gone { self.let_go() } else { Ok(()) };
            }
        }
        self.draw(true)
    }

    /// Nothing is picked any more. The keyboard goes on from what was: another button takes the
    /// place of the one it pressed.
    fn let_go(&mut self) -> Result<()> {
        let Some(picked) = self.view.picked.take() else { return Ok(()) };
        let next = match picked {
            Picked::Node(id) => format!("#stage [data-act='select:{id}']"),
            _ => "#play".to_owned(),
        };
        let is_in_menu = self.root.query_selector("#dock :focus")?.is_some();
        self.draw_and_measure()?;
        if is_in_menu {
            find(&self.root, &next)?.unchecked_into::<HtmlElement>().focus()
        } else {
            Ok(())
        }
    }

    /// A message that is picked would be there before one has read what can be done with it. Real
    /// ones do not wait.
    fn wait_with_message(&mut self) {
        let is_message = matches!(self.view.picked, Some(Picked::Message(_)));
        self.playing &= !is_message || self.attached.is_some();
    }

    fn show_panel(&self) -> Result<()> {
        find(&self.root, "main")?.set_attribute("data-panel", self.panel.name())?;
        for (panel, name) in Panel::ALL {
            let tab = format!(".panels [data-act='panel:{name}']");
            self.set(&tab, "aria-pressed", if panel == self.panel { "true" } else { "false" })?;
        }
        Ok(())
    }

    fn command(&mut self, commands: Vec<Command>) -> Result<()> {
        let forgotten =
            commands.into_iter().filter_map(|command| self.branches.act(command)).last();
        self.write_address()?;
        if self.run().sim().violation().is_some() {
            return self.complain(
                "The run stopped at this check. Go back to before it to do something else.",
            );
        }
        match forgotten {
            Some(name) => {
                self.complain(&format!("Branch {name} is forgotten: {BRANCHES_MAX} are kept."))
            }
            None => Ok(()),
        }
    }

    fn is_over(&self) -> bool {
        self.run().next_at().is_none()
    }

    /// How fast time runs now. While nobody leads and nothing is on its way there is nothing to
    /// miss, and time runs four times as fast, though not faster than life.
    fn pace(&self) -> f64 {
        let speed = controls::speed(self.notch);
        let waits = look::is_quiet(self.run()) && !look::has_leader(self.run());
        if waits { speed.max((speed * 4.0).min(1.0)) } else { speed }
    }

    pub(super) fn frame(&mut self, now_ms: f64) -> Result<()> {
        if !self.playing {
            return Ok(());
        }
        if self.attached.is_some() {
            return self.frame_live(now_ms);
        }
        let elapsed_ms = self.frame_at.map_or(0.0, |last| now_ms - last).clamp(0.0, CATCH_UP_MS);
        self.frame_at = Some(now_ms);
        let due_us = self.fraction_us + elapsed_ms * 1_000.0 * self.pace();
        let until = Instant(self.run().sim().now().0 + due_us as u64);
        self.fraction_us = due_us.fract();
        let performance = self.window.performance().ok_or("no clock")?;
        let start = performance.now();
        let mut is_met = false;
        while !is_met && self.run().sim().now() < until && performance.now() - start < FRAME_MS {
            is_met = self.advance(until);
        }
        self.playing = !is_met && !self.is_over();
        if is_met {
            self.name_fault()?;
        }
        self.turn_lesson(now_ms)?;
        self.draw(is_met)
    }

    pub(super) fn complain(&mut self, complaint: &str) -> Result<()> {
        complaint.clone_into(&mut self.complaint);
        self.write("#live", complaint)?;
        self.draw(true)
    }

    /// A client asks for what the form says; after a write the form proposes the next value.
    fn client_asks(&mut self, action: &Action) -> Result<()> {
        let (key, value) = (self.input("#key")?.value(), self.input("#value")?.value());
        if key.is_empty() {
            return self.complain("A key needs a name.");
        }
        let (key, new) = (key.into(), value.clone().into());
        let command = match action {
            Action::Read => Command::Read { key },
            Action::Delete => Command::Delete { key },
            Action::Swap => {
                let condition = match self.input("#old")?.value() {
                    none if none.is_empty() => Condition::Absent,
                    old => Condition::Value(old.into()),
                };
                Command::WriteIf { key, value: new, condition }
            }
            _ => Command::Write { key, value: new },
        };
        self.command(vec![command])?;
        if let (Action::Write, Ok(number)) = (action, value.parse::<u32>()) {
            self.input("#value")?.set_value(&number.saturating_add(1).to_string());
        }
        self.draw(true)
    }

    fn draw_checks(&mut self) -> Result<()> {
        let checks = look::checks::checks(self.run());
        let word = match &checks.broken {
            Some(broken) if !broken.is_ahead => format!("{} fails", broken.name),
            Some(_) => "A check will fail".to_owned(),
            None => "All checks hold".to_owned(),
        };
        self.write("#checks-word", &word)?;
        let made = self.run().session().what_if;
        self.root.class_list().toggle_with_force("wrong-code", made.is_some())?;
        self.show("#checked", checks::draw(&checks))?;
        self.show("#mistakes", checks::mistakes(made))?;
        self.show("#mistaken", checks::mistaken(made))
    }

    /// The same session from its beginning, with this mistake in the code or with none.
    fn switch(&mut self, what_if: Option<&'static WhatIf>) -> Result<()> {
        self.close_sheets(None)?;
        self.begin(Session { what_if, ..self.run().session().clone() })
    }

    /// The session in which a mistake shows.
    fn show_mistake(&mut self, what_if: &'static WhatIf) -> Result<()> {
        // It would hide what is shown.
        self.close_sheets(None)?;
        self.begin(what_if.session()?)?;
        // A run of the tests has thousands of events, and the check that ends it comes last.
        if self.run().session().cluster == Cluster::Swarm {
            self.notch = *NOTCHES.end();
        }
        self.playing = true;
        Ok(())
    }
}

/// A seed that is short enough to read out in a room.
pub(super) fn any_seed() -> u64 {
    (Math::random() * 1e6) as u64
}

/// The speed at which a run begins.
fn notch_for(run: &Run) -> Notch {
    controls::notch_near(look::usual_speed(run))
}

/// Gives an element an attribute, unless it has it.
fn set(element: &Element, name: &str, value: &str) -> Result<()> {
    match element.get_attribute(name) {
        Some(has) if has == value => Ok(()),
        _ => element.set_attribute(name, value),
    }
}

pub(super) fn find(root: &Element, id: &str) -> Result<Element> {
    root.query_selector(id)?.ok_or_else(|| format!("the page has no {id}").into())
}
