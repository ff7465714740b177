//! The lower half of the overview: the stage, the role timeline, and the lists of incidents and
//! events. It follows the present until the user starts a replay.

use super::model::replay::{Past, Replay};
use super::model::window::Window;
use super::panels::{lists, timeline};
use super::scene;
use super::source::Source;
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::render::vnode::decimal;
use crate::view::options::ViewOptions;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::rc::Rc;
use std::time::Duration;
use web_sys::Element;

/// The slider's `max` attribute.
const SLIDER_MAX: f64 = 1_000.0;

/// How far a link's time may be from the incident that it means. Clock offsets differ by viewer.
const LINK_TOLERANCE: Duration = Duration::from_millis(1_500);

/// The widgets that show the cluster's past.
pub(super) struct Player {
    root: Element,
    stage: StageView,
    timeline: Region,
    incidents: Region,
    events: Region,
    /// A cursor at the present.
    present: Replay,
    /// The user's cursor.
    replay: Option<Replay>,
    /// The replay position to which the list of events was last scrolled.
    scrolled_to: Option<usize>,
    /// The history's revision and the voters, from which the present's past was derived.
    analyzed: Option<(u64, Vec<NodeId>)>,
    /// Whether the lists show that past, and no replay.
    are_lists_current: bool,
}

impl Player {
    /// Takes over its elements inside the tab.
    pub(super) fn new(tab: &Element) -> Result<Self> {
        let root = dom::find(tab, "#player")?;
        let mut stage = StageView::new(&dom::find(&root, "#cluster-stage")?)?;
        stage.options.interactive = false;
        stage.options.show_client = false;
        stage.options.show_timers = false;
        let region = |selector| dom::find(&root, selector).map(Region::new);
        Ok(Self {
            stage,
            timeline: region("#role-lanes")?,
            incidents: region("#incidents ol")?,
            events: region("#cluster-events ol")?,
            present: Replay::at_end(Rc::default(), Window::default()),
            replay: None,
            scrolled_to: None,
            analyzed: None,
            are_lists_current: false,
            root,
        })
    }

    /// The past as of the last update.
    pub(super) fn past(&self) -> &Past {
        &self.present.past
    }

    /// Analyzes the latest history. The timeline shows at most `range` of it, or all of a trace.
    pub(super) fn update(&mut self, source: &Source, range: Duration) {
        let state = source.state();
        let voters = state.iter().flat_map(|it| &it.members).filter(|it| it.is_voter);
        let input = (source.history().revision(), voters.map(|it| it.id).collect::<Vec<_>>());
        if self.analyzed.as_ref() != Some(&input) {
            self.present.past = Rc::new(Past::new(source.history(), &input.1));
            (self.analyzed, self.are_lists_current) = (Some(input), false);
        }
        let past = self.present.past.clone();
        // The roles are unknown from the moment that no node reports.
        let is_observed = state.is_some_and(|state| state.is_observed());
        let now = source.history().end().filter(|_| !is_observed).unwrap_or(source.now());
        let recorded = past.events.first().map_or(range, |first| now - first.at);
        let length = if source.is_trace() { recorded } else { recorded.min(range) };
        self.present = Replay::at_end(past, Window::ending_at(now, length));
    }

    /// The user's cursor. It starts at the present.
    pub(super) fn replay(&mut self) -> &mut Replay {
        self.replay.get_or_insert_with(|| self.present.clone())
    }

    /// The user's cursor, if there is one.
    pub(super) fn current_replay(&self) -> Option<&Replay> {
        self.replay.as_ref()
    }

    /// Makes the next update analyze and draw everything anew.
    pub(super) fn invalidate(&mut self) {
        self.analyzed = None;
    }

    /// Returns to the present.
    pub(super) fn stop_replay(&mut self) {
        self.replay = None;
    }

    /// Replays the incident nearest to `at`, or else that time, and brings the player into view.
    pub(super) fn replay_at(&mut self, at: Instant) -> Result {
        let past = self.present.past.clone();
        let distance = |other: Instant| (other - at).max(at - other);
        let nearest = self.past().incidents.iter().min_by_key(|incident| distance(incident.at));
        self.replay = Some(match nearest.filter(|it| distance(it.at) <= LINK_TOLERANCE) {
            Some(incident) => Replay::before(past, incident),
            None => Replay::around(past, at),
        });
        self.root.scroll_into_view();
        dom::focus(&self.find("[data-action=next-event]")?)
    }

    /// Moves the cursor to the slider's position.
    pub(super) fn follow_slider(&mut self) -> Result {
        let value: u32 = dom::value(&self.find("#replay-slider")?).parse().unwrap_or_default();
        self.replay().scrub(f64::from(value) / SLIDER_MAX);
        Ok(())
    }

    /// Draws the stage, and returns whether it needs another frame.
    pub(super) fn draw_stage(&mut self, source: &Source) -> Result<bool> {
        let mut options = ViewOptions::DEFAULT;
        self.stage.measure(&mut options);
        // Moving messages are most of an idle tab's work, so they wait until they can be seen.
        let bounds = self.stage.svg().get_bounding_client_rect();
        let centre = bounds.top().midpoint(bounds.bottom());
        let is_in_view = (0.0..f64::from(dom::html().client_height())).contains(&centre);
        let feed = source.feed().filter(|_| is_in_view && self.replay.is_none());
        let flights = feed.map_or(Vec::new(), |feed| feed.traffic.flights(dom::now_ms()));
        let scene = match &self.replay {
            Some(replay) => scene::past(replay, &options),
            None => scene::present(source.state().as_ref(), &flights, &options),
        };
        let is_moving = !flights.is_empty() && !options.reduced_motion;
        self.stage.draw(scene, is_moving).map(|()| is_moving)
    }

    /// Draws everything but the stage.
    pub(super) fn draw(&mut self, source: &Source) -> Result {
        let (cursor, clock) = (self.replay.as_ref().unwrap_or(&self.present), source.clock());
        let position = self.replay.as_ref().map(|replay| replay.position);
        let width = f64::from(self.find("#role-lanes")?.client_width());
        self.timeline.show(vec![timeline::draw(cursor, clock, width)])?;
        if !std::mem::replace(&mut self.are_lists_current, position.is_none()) || position.is_some()
        {
            self.incidents.show(lists::incidents(&self.present.past.incidents, clock))?;
            self.events.show(lists::events(&cursor.past.events, position, clock))?;
        }
        self.draw_controls(source, cursor)?;
        if std::mem::replace(&mut self.scrolled_to, position) != position {
            self.scroll_events()?;
        }
        Ok(())
    }

    fn draw_controls(&self, source: &Source, cursor: &Replay) -> Result {
        let present = if source.feed().is_some() { "Live" } else { "End of the recording" };
        let (title, caption) = match &self.replay {
            None => (present.to_owned(), "Select an incident, or drag on the timeline.".to_owned()),
            Some(replay) => {
                let event = replay.latest().filter(|event| replay.window.contains(event.at));
                let caption = event.map_or("Step to the next event.".to_owned(), |it| it.text());
                let (clock, at) = (source.clock(), replay.at);
                (format!("Replay at {} {}", clock.millisecond(at), clock.zone(at)), caption)
            }
        };
        let slider = self.find("#replay-slider")?;
        dom::set_value(&slider, &decimal(SLIDER_MAX * cursor.window.fraction(cursor.at), 0))?;
        dom::set_attribute(&slider, "aria-valuetext", &title)?;
        dom::set_text(&self.find("#replay-title")?, &title);
        dom::set_text(&self.find("#replay-caption")?, &caption);
        dom::set_class(&self.root, "replaying", self.replay.is_some())?;
        let disable = |action: &str, is_disabled| {
            let button = self.find(&format!("[data-action={action}]"))?;
            dom::set_flag(&button, "aria-disabled", is_disabled)
        };
        disable("stop-replay", self.replay.is_none())?;
        disable("previous-event", cursor.position == 0)?;
        disable("next-event", cursor.position == cursor.past.events.len())
    }

    /// Centres the list's tab stop, which is the current event, without scrolling the page.
    fn scroll_events(&self) -> Result {
        let list = self.find("#cluster-events")?;
        if let Some(row) = list.query_selector("[tabindex='0']")? {
            let top = row.get_bounding_client_rect().top() - list.get_bounding_client_rect().top();
            list.scroll_by_with_x_and_y(0.0, top - f64::from(list.client_height() / 2));
        }
        Ok(())
    }

    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.root, selector)
    }
}
