//! The upper half of the overview: the node table, the logs, the latest incident, a node's details
//! and the charts.

use super::model::load::{self, Scope};
use super::model::replay::{Past, Replay};
use super::model::window::Window;
use super::panels::charts::Charts;
use super::panels::{lists, logs, node, nodes};
use super::source::Source;
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::render;
use crate::view::options::ViewOptions;
use raft_kv_protocol::id::NodeId;
use std::time::Duration;
use wasm_bindgen::JsCast;
use web_sys::{Element, Event, MouseEvent};

/// The time ranges, by the argument of their `range` action.
const RANGES: [(&str, Duration); 3] = [
    ("5m", Duration::from_secs(5 * 60)),
    ("1h", Duration::from_secs(60 * 60)),
    ("24h", Duration::from_secs(24 * 60 * 60)),
];

/// The time axis shrinks to fit a young cluster's history, but not below this.
const AXIS_LENGTH_MIN: Duration = Duration::from_secs(60);

/// How far the charts trail the present, so that all nodes' samples have arrived.
const SAMPLE_DELAY: Duration = Duration::from_millis(1_500);

/// The widgets that show the cluster's present state and its load.
pub(super) struct Dashboard {
    root: Element,
    nodes: Region,
    logs: Region,
    incident: Region,
    details: Region,
    charts: Region,
    range: Duration,
    /// The pointer's position on a chart's time axis, from 0 to 1.
    pointer: Option<f64>,
}

impl Dashboard {
    /// Takes over its elements inside the tab's `root`.
    pub(super) fn new(root: &Element) -> Result<Self> {
        let region = |selector| dom::find(root, selector).map(Region::new);
        region("#log-legend")?.show(render::logs::legend())?;
        Ok(Self {
            root: root.clone(),
            nodes: region("#nodes tbody")?,
            logs: region("#logs")?,
            incident: region("#last-incident")?,
            details: region("#node-details")?,
            charts: region("#charts")?,
            range: RANGES[0].1,
            pointer: None,
        })
    }

    /// The selected time range.
    pub(super) fn range(&self) -> Duration {
        self.range
    }

    /// Selects a time range by name.
    pub(super) fn select_range(&mut self, selected: &str) -> Result {
        for (name, range) in RANGES {
            let button = dom::find(&self.root, &format!("[data-action='range:{name}']"))?;
            dom::set_flag(&button, "aria-pressed", name == selected)?;
            if name == selected {
                self.range = range;
            }
        }
        Ok(())
    }

    /// Follows the pointer across the charts.
    pub(super) fn on_pointer(&mut self, event: &Event) {
        self.pointer = dom::closest(event, ".plot").map(|plot| {
            let bounds = plot.get_bounding_client_rect();
            let x = f64::from(event.unchecked_ref::<MouseEvent>().client_x());
            (x - bounds.left()) / bounds.width()
        });
    }

    /// Draws the logs, which only a live cluster has.
    pub(super) fn draw_logs(&mut self, source: &Source) -> Result {
        let Some(feed) = source.feed() else { return Ok(()) };
        let options = ViewOptions { narrow: dom::is_narrow(), ..ViewOptions::DEFAULT };
        let scene = logs::scene(source.state().as_ref(), &feed.logs, &options);
        dom::set_text(&dom::find(&self.root, "#logs-remark")?, &logs::remark(&feed.logs));
        self.logs.show(render::logs::draw(&scene, false))
    }

    /// Draws everything. The charts follow a `replay`, and show only the `selected` node.
    pub(super) fn draw(
        &mut self,
        source: &Source,
        past: &Past,
        replay: Option<&Replay>,
        selected: Option<NodeId>,
    ) -> Result {
        let (state, now, clock) = (source.state(), source.now(), source.clock());
        let rows = state.as_ref().map(|state| nodes::rows(state, source.history(), now, selected));
        self.nodes.show(rows.unwrap_or_default())?;
        self.draw_logs(source)?;
        let live_now = source.feed().map(|_| now);
        self.incident.show(lists::latest_incident(past, &source.health(), clock, live_now))?;
        self.details.show(selected.map_or(Vec::new(), |id| node::draw(state.as_ref(), id)))?;

        let nodes: Vec<NodeId> = state.iter().flat_map(|it| &it.members).map(|it| it.id).collect();
        let scope = Scope { nodes: &nodes, lanes: &past.lanes, only: selected };
        let series = |Window { from, until }| {
            let until = until.min(now - SAMPLE_DELAY);
            load::series(source.history(), Window { from: from.min(until), until }, &scope)
        };
        let recorded = past.events.first().map_or(self.range, |first| now - first.at);
        let present = Window::ending_at(now, recorded.clamp(AXIS_LENGTH_MIN, self.range));
        let window = replay.map_or(present, Replay::chart_window);
        let recent = series(Window::ending_at(now, 3 * SAMPLE_DELAY));
        let charts = Charts {
            window,
            clock,
            series: &series(window),
            latest: recent.iter().rfind(|load| load.samples > 0),
            incidents: &past.incidents,
            node: selected,
            cursor: replay.map(|replay| replay.at),
            pointer: self.pointer,
        };
        self.charts.show(charts.draw())
    }
}
