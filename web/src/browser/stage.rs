//! The stage as a widget.

use super::dom::{self, Result};
use super::patch::Region;
use crate::render::stage::{self, HIT_RADIUS, MessageMode, StageFrame, StageOptions};
use crate::render::svg;
use crate::render::vnode::points;
use crate::simulation::selection::Selection;
use crate::view::geometry::Point;
use crate::view::layout::{HALO, Viewport};
use crate::view::options::ViewOptions;
use crate::view::scene::Scene;
use wasm_bindgen::JsCast;
use web_sys::{Element, Event, MouseEvent};

const MARKUP: &str = r#"<svg class="stage-svg" role="group" aria-label="Cluster">
    <g></g><polygon class="lasso"></polygon></svg>"#;

/// Under dense traffic, the timers advance once in this many frames, since that repaints the nodes.
const DENSE_TIMER_INTERVAL: u64 = 8;

/// Draws scenes into a container, and maps between pointer positions and the scene.
pub struct StageView {
    /// The parts to show. Set them before [`Self::measure`], since they affect the layout.
    pub options: StageOptions,
    svg: Element,
    layers: Region,
    frame: Option<StageFrame>,
    frame_count: u64,
}

impl StageView {
    /// Fills `container`, which must get its size from CSS, with an empty stage.
    pub fn new(container: &Element) -> Result<Self> {
        dom::set_class(container, "stage-view", true)?;
        container.set_inner_html(MARKUP);
        let svg = dom::find(container, "svg")?;
        let layers = Region::new(dom::find(&svg, "g")?);
        Ok(Self { options: StageOptions::default(), svg, layers, frame: None, frame_count: 0 })
    }

    /// Stores the stage's size and the user's display preferences in `view`. Call this before a
    /// frame's DOM writes, or it forces the browser to lay out the page an extra time.
    pub fn measure(&self, view: &mut ViewOptions) {
        let (bounds, has_client) = (self.svg.get_bounding_client_rect(), self.options.show_client);
        view.viewport = Viewport { width: bounds.width(), height: bounds.height(), has_client };
        view.narrow = dom::is_narrow();
        view.reduced_motion = dom::prefers_reduced_motion();
    }

    /// Shows a scene, updating only the elements that differ from the previous one.
    pub fn draw(&mut self, mut scene: Scene, is_playing: bool) -> Result {
        let previous = self.frame.take();
        let mode = (previous.as_ref().map_or(MessageMode::Individual, |frame| frame.mode))
            .next(scene.messages.len(), is_playing && !dom::prefers_reduced_motion());
        self.frame_count += 1;
        if mode == MessageMode::DenseMoving
            && !self.frame_count.is_multiple_of(DENSE_TIMER_INTERVAL)
            && let Some(previous) = &previous
        {
            for (node, old) in scene.nodes.iter_mut().zip(&previous.scene.nodes) {
                node.timer_fraction = node.timer_fraction.and(old.timer_fraction);
            }
        }
        if previous.as_ref().is_none_or(|previous| previous.scene.layout != scene.layout) {
            self.change_layout(&scene)?;
        }
        let frame = StageFrame { scene, options: self.options.clone(), mode };
        self.layers.show(stage::draw(&frame, previous.as_ref()))?;
        self.frame = Some(frame);
        Ok(())
    }

    /// Sets the view box. If only the arrangement has changed, the nodes glide to their positions.
    fn change_layout(&self, scene: &Scene) -> Result {
        let view_box = svg::view_box(scene.layout.width, scene.layout.height);
        if self.svg.get_attribute("viewBox").as_ref() != Some(&view_box) {
            self.svg.remove_attribute("data-glide")?;
            return self.svg.set_attribute("viewBox", &view_box);
        }
        // Alternating between two values restarts the CSS animation.
        let is_odd = self.svg.get_attribute("data-glide").as_deref() == Some("odd");
        self.svg.set_attribute("data-glide", if is_odd { "even" } else { "odd" })
    }

    /// Shows the outline of a lasso selection, in stage units. An empty slice removes it.
    pub fn draw_lasso(&self, outline: &[Point]) -> Result {
        dom::set_attribute(&dom::find(&self.svg, ".lasso")?, "points", &points(outline))
    }

    /// The scene that was drawn last.
    pub fn scene(&self) -> Option<&Scene> {
        self.frame.as_ref().map(|frame| &frame.scene)
    }

    /// The `<svg>` element.
    pub fn svg(&self) -> &Element {
        &self.svg
    }

    /// The position of a pointer event, in stage units. `None` for other events.
    pub fn point(&self, event: &Event) -> Option<Point> {
        let event = event.dyn_ref::<MouseEvent>()?;
        let (bounds, scale) = (self.svg.get_bounding_client_rect(), self.scale());
        Some(Point {
            x: (f64::from(event.client_x()) - bounds.left()) / scale,
            y: (f64::from(event.client_y()) - bounds.top()) / scale,
        })
    }

    /// The centre and radius of a selected node, link or message, in pixels within the container.
    pub fn anchor(&self, selection: Selection) -> Option<(Point, f64)> {
        let scene = self.scene()?;
        let position = |id| scene.node(id).map(|node| node.position);
        let (center, radius) = match selection {
            Selection::Node(id) => (position(id)?, scene.layout.radius + HALO),
            Selection::Link(a, b) => (position(a)?.lerp(position(b)?, 0.5), HIT_RADIUS),
            Selection::Message(id) => {
                (scene.messages.iter().find(|message| message.id == id)?.position, HIT_RADIUS)
            }
            Selection::Group(_) | Selection::Entry(_) => return None,
        };
        let scale = self.scale();
        Some((Point { x: center.x * scale, y: center.y * scale }, radius * scale))
    }

    /// The ID of the message under the pointer.
    pub fn message_at(&self, event: &Event) -> Option<u64> {
        if let Some(element) = dom::closest(event, ".message") {
            return element.get_attribute("data-action")?.strip_prefix("message:")?.parse().ok();
        }
        self.dense_message_at(event)
    }

    /// The ID of the message under the pointer, if it has no element that could receive a click.
    pub fn dense_message_at(&self, event: &Event) -> Option<u64> {
        let frame = self.frame.as_ref()?;
        if frame.mode == MessageMode::Individual || dom::closest(event, ".message").is_some() {
            return None;
        }
        let pointer = self.point(event)?;
        (frame.scene.messages.iter())
            .map(|message| (message.position.distance(pointer), message.id))
            .filter(|(distance, _)| *distance < HIT_RADIUS)
            .min_by(|a, b| a.0.total_cmp(&b.0))
            .map(|(_, id)| id)
    }

    /// Pixels per stage unit.
    fn scale(&self) -> f64 {
        let width = self.svg.get_bounding_client_rect().width().max(1.0);
        self.scene().map_or(1.0, |scene| width / scene.layout.width)
    }
}
