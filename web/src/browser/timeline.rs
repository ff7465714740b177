//! The timeline as a widget: a slider over the run, with zoom buttons.

use super::dom::{self, Result};
use super::patch::Region;
use crate::render::format::seconds;
use crate::render::svg;
use crate::render::timeline::{self, Plot};
use crate::simulation::branches::Branches;
use crate::simulation::selection::Selection;
use crate::view::builder::timeline as builder;
use crate::view::scene::timeline::{Timeline, Window};
use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;
use wasm_bindgen::JsCast;
use web_sys::{Element, Event, KeyboardEvent, PointerEvent};

/// The container's events that its owner must pass to [`TimelineView::on_event`].
pub const EVENTS: &str = "pointerdown pointermove pointerup pointercancel keydown";

const MARKUP: &str = r#"
<div class="timeline-slider" role="slider" tabindex="0" aria-label="Timeline"
  aria-valuemin="0" aria-valuenow="0"><svg class="timeline-svg" aria-hidden="true"></svg></div>
<div class="timeline-zoom">
  <button type="button" data-action="zoom:in" aria-label="Zoom in"
    title="Zoom in to see messages">+</button>
  <button type="button" data-action="zoom:out" aria-label="Zoom out" title="Zoom out">−</button>
  <button type="button" data-action="zoom:fit" title="Fit the whole run">Fit</button>
</div>"#;

/// Draws a run's timeline into a container, and turns input into times to seek to.
pub struct TimelineView {
    container: Element,
    slider: Element,
    svg: Element,
    layers: Region,
    /// The visible interval, or `None` to fit the whole run.
    zoom: Option<Window>,
    shortest_window: Duration,
    is_dragging: bool,
    timeline: Option<Timeline>,
}

impl TimelineView {
    /// Fills `container`, which must get its height from CSS, with an empty timeline.
    pub fn new(container: &Element) -> Result<Self> {
        dom::set_class(container, "timeline-view", true)?;
        container.set_inner_html(MARKUP);
        let svg = dom::find(container, "svg")?;
        Ok(Self {
            container: container.clone(),
            slider: dom::find(container, ".timeline-slider")?,
            layers: Region::new(svg.clone()),
            svg,
            zoom: None,
            shortest_window: Duration::ZERO,
            is_dragging: false,
            timeline: None,
        })
    }

    /// Shows the current branch. This measures the container, so call it before other DOM writes.
    pub fn draw_run(
        &mut self,
        branches: &Branches,
        selection: Option<Selection>,
        is_playing: bool,
    ) -> Result {
        let run = branches.run();
        let build = |window| builder::timeline(branches, window, selection);
        let times = [run.sim().now(), builder::end(run)];
        self.draw(times, builder::shortest_window(run), &build, is_playing)
    }

    /// Shows the timeline that `build` returns for the visible window. The user cannot zoom in
    /// beyond `shortest_window`.
    pub fn draw(
        &mut self,
        [now, end]: [Instant; 2],
        shortest_window: Duration,
        build: &dyn Fn(Window) -> Timeline,
        is_playing: bool,
    ) -> Result {
        self.shortest_window = shortest_window;
        let timeline = build(self.update_window(now, end));
        let plot = self.plot(&timeline);
        self.layers.show(timeline::draw(&plot))?;
        dom::set_attribute(&self.svg, "viewBox", &svg::view_box(plot.width, plot.height))?;
        // The buttons for zooming out are about to be hidden, and must not take the focus along.
        if self.zoom.is_none() && self.container.query_selector("button + :focus")?.is_some() {
            dom::focus(&self.slider)?;
        }
        dom::set_class(&self.container, "zoomed", self.zoom.is_some())?;
        // During playback, a screen reader would announce every value.
        if !is_playing {
            let text = format!("{} s of {} s", seconds(now), seconds(end));
            dom::set_attribute(&self.slider, "aria-valuemax", &end.0.to_string())?;
            dom::set_attribute(&self.slider, "aria-valuenow", &now.0.to_string())?;
            dom::set_attribute(&self.slider, "aria-valuetext", &text)?;
        }
        self.timeline = Some(timeline);
        Ok(())
    }

    fn update_window(&mut self, now: Instant, end: Instant) -> Window {
        let full = Window::fitting(end, self.shortest_window);
        self.zoom = self.zoom.filter(|window| window.length < full.length);
        // Scrolling during a drag would change the time under the pointer.
        if !self.is_dragging {
            self.zoom = self.zoom.map(|window| window.following(now, end));
        }
        self.zoom.unwrap_or(full)
    }

    fn plot<'a>(&self, timeline: &'a Timeline) -> Plot<'a> {
        let bounds = self.svg.get_bounding_client_rect();
        Plot { timeline, width: bounds.width().max(100.0), height: bounds.height().max(60.0) }
    }

    /// Handles the argument of a `zoom` action: `in`, `out` or `fit`. The caller then redraws.
    pub fn zoom(&mut self, argument: &str) {
        let Some(timeline) = &self.timeline else { return };
        let window = self.zoom.unwrap_or(timeline.window);
        let length = match argument {
            "in" => (window.length / 2).max(self.shortest_window),
            "out" => (window.length * 2).min(timeline.end - Instant(0)),
            "fit" => return self.reset(),
            _ => return,
        };
        self.zoom =
            (Instant(0) + length < timeline.end).then(|| window.resized(length, timeline.now));
    }

    /// Shows this interval, unless it is longer than the run.
    pub fn zoom_to(&mut self, window: Window) {
        self.zoom = Some(window);
    }

    /// Fits the whole run again.
    pub fn reset(&mut self) {
        self.zoom = None;
    }

    /// Handles one of [`EVENTS`], and returns the time to seek to, if any.
    pub fn on_event(&mut self, event: &Event) -> Result<Option<Instant>> {
        if let Some(event) = event.dyn_ref::<KeyboardEvent>() {
            return Ok(self.on_key(event));
        }
        let Some(pointer) = event.dyn_ref::<PointerEvent>() else { return Ok(None) };
        match &*event.type_() {
            "pointerdown" => {
                self.is_dragging = pointer.button() == 0
                    && dom::closest(event, ".timeline-slider").is_some()
                    && dom::closest(event, "[data-action]").is_none();
                // A synthetic event has no pointer to capture.
                if self.is_dragging && event.is_trusted() {
                    self.slider.set_pointer_capture(pointer.pointer_id())?;
                }
            }
            "pointermove" => {}
            _ => self.is_dragging = false,
        }
        Ok(self.timeline.as_ref().filter(|_| self.is_dragging).map(|timeline| {
            let left = self.svg.get_bounding_client_rect().left();
            self.plot(timeline).time_at(f64::from(pointer.client_x()) - left)
        }))
    }

    fn on_key(&self, event: &KeyboardEvent) -> Option<Instant> {
        let Timeline { window, now, end, .. } = *self.timeline.as_ref()?;
        let page = window.length / 4;
        let target = match &*event.key() {
            "Home" => Instant(0),
            "End" => end,
            "PageUp" => (now + page).min(end),
            "PageDown" => Instant(now.0.saturating_sub(micros(page))),
            _ => return None,
        };
        event.prevent_default();
        event.stop_propagation();
        Some(target)
    }

    /// Whether the user is dragging the playhead.
    pub fn is_dragging(&self) -> bool {
        self.is_dragging
    }

    /// The timeline that was drawn last.
    pub fn timeline(&self) -> Option<&Timeline> {
        self.timeline.as_ref()
    }

    /// The `<svg>` element.
    pub fn svg(&self) -> &Element {
        &self.svg
    }
}
