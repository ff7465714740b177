//! The widget that scrolls through the lines of a trace, and filters them.
//!
//! A trace can have millions of lines, so only the visible ones are in the document. They stick to
//! the top of the scrolling element, and an empty element below them gives it its length.

use super::diagram::Page;
use super::replay::Replay;
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::render::vnode::{VNode, length};
use crate::trace::filter::Filter;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement};

/// Browsers limit the height of an element. Beyond this, a pixel stands for more lines.
const SCROLL_PX_MAX: f64 = 8_000_000.0;

/// How long a search may run in one frame, and how many lines it reads between two looks at the
/// clock.
const SEARCH_MS_MAX: f64 = 12.0;
const SEARCH_SLICE: usize = 1_000;

pub(super) struct Reader {
    root: Element,
    scroller: Element,
    heading: Region,
    list: Region,
    diagram: Region,
    nodes: Region,
    filter: Filter,
    /// The position of the top line among those that the filter shows.
    first: usize,
    /// The scroll position that belongs to `first`.
    scroll_top: i32,
    /// Whether the next drawing scrolls to the cursor, if that is out of view.
    follows_cursor: bool,
}

impl Reader {
    pub(super) fn new(root: &Element) -> Result<Self> {
        let region = |selector| dom::find(root, selector).map(Region::new);
        Ok(Self {
            root: root.clone(),
            scroller: dom::find(root, "#trace-lines")?,
            heading: region("#trace-lanes")?,
            list: region("#trace-steps")?,
            diagram: region("#trace-diagram")?,
            nodes: region("#trace-node")?,
            filter: Filter::default(),
            first: 0,
            scroll_top: 0,
            follows_cursor: true,
        })
    }

    /// Shows all lines of another trace.
    pub(super) fn open(&mut self, replay: &Replay) -> Result {
        let option =
            |value: String, label: String| VNode::new("option").set("value", value).text(label);
        let nodes = replay.trace().nodes.iter();
        let nodes = nodes.map(|node| option(node.to_string(), format!("Node {node}")));
        let all = option(String::new(), "All nodes".to_owned());
        self.nodes.show([all].into_iter().chain(nodes).collect())?;
        self.clear_filter()
    }

    pub(super) fn clear_filter(&mut self) -> Result {
        dom::set_value(&dom::find(&self.root, "#trace-search")?, "")?;
        dom::set_value(&dom::find(&self.root, "#trace-node")?, "")?;
        self.read_filter().map(drop)
    }

    /// Applies the search and the choice of a node. A search for a number is none, but asks for
    /// the line with that number, which is returned.
    pub(super) fn read_filter(&mut self) -> Result<Option<usize>> {
        let search = dom::value(&dom::find(&self.root, "#trace-search")?);
        let node = dom::value(&dom::find(&self.root, "#trace-node")?).parse().ok();
        let number = search.trim().parse().ok();
        self.filter = Filter::new(if number.is_some() { "" } else { &search }, node);
        // The cursor is then out of view, and gets centred.
        self.first = usize::MAX;
        self.follows_cursor = true;
        Ok(number)
    }

    pub(super) fn follow_cursor(&mut self) {
        self.follows_cursor = true;
    }

    /// Whether the filter is known to hide the line at the cursor.
    pub(super) fn hides_cursor(&self, replay: &Replay) -> bool {
        self.filter.is_active() && self.filter.position(replay.row()).is_err()
    }

    /// The nearest shown row after the cursor, or before it.
    pub(super) fn neighbour(&self, replay: &Replay, is_forward: bool) -> Option<usize> {
        let position = match self.filter.position(replay.row()) {
            Ok(position) if is_forward => position + 1,
            Err(position) if is_forward => position,
            Ok(position) | Err(position) => position.checked_sub(1)?,
        };
        self.filter.rows.get(position).map(|row| *row as usize)
    }

    /// Draws the visible lines. Returns whether a search needs another frame.
    pub(super) fn draw(&mut self, replay: &Replay) -> Result<bool> {
        let deadline_ms = dom::now_ms() + SEARCH_MS_MAX;
        while !self.filter.is_complete(replay) {
            self.filter.advance(replay, SEARCH_SLICE);
            if dom::now_ms() >= deadline_ms {
                break;
            }
        }
        let is_searching = !self.filter.is_complete(replay);
        let row_height = if dom::is_narrow() { 48.0 } else { 24.0 };
        let capacity = (f64::from(self.scroller.client_height()) / row_height).max(1.0) as usize;
        let count = self.filter.rows.len();
        self.scroll(replay, capacity, row_height)?;
        self.follows_cursor &= is_searching;
        let name_width = 8.0 * name_chars(replay) as f64 + 6.0;
        let room = f64::from(self.scroller.client_width()) * 0.26 / replay.shown_nodes.len() as f64;
        let page = Page {
            replay,
            filter: &self.filter,
            visible: self.first..count.min(self.first + capacity + 1),
            row_height,
            lane_width: room.clamp(name_width.min(room * 2.0), 64.0),
        };
        set_length(&self.root, "--row-height", row_height)?;
        set_length(&self.root, "--lane-width", page.lane_width)?;
        set_length(&self.root, "--diagram-width", page.width())?;
        dom::set_class(&self.root, "upright-names", page.lane_width < name_width)?;
        self.heading.show(page.heading())?;
        self.list.show(page.list())?;
        self.diagram.show(page.diagram())?;
        let total = replay.lines.all.len();
        let status = match (self.filter.is_active(), is_searching) {
            (_, true) => format!("{count} lines so far…"),
            (true, _) => format!("{count} of {total} lines"),
            (false, _) => format!("{total} lines"),
        };
        dom::set_text(&dom::find(&self.root, "#trace-count")?, &status);
        Ok(is_searching)
    }

    /// Makes the top line and the scroll position agree, whichever of them has changed.
    fn scroll(&mut self, replay: &Replay, capacity: usize, row_height: f64) -> Result {
        let first_max = self.filter.rows.len().saturating_sub(capacity);
        let range = (first_max as f64 * row_height).min(SCROLL_PX_MAX);
        let scrolled = self.scroller.scroll_top();
        set_length(&self.root, "--scroll-range", range)?;
        if self.follows_cursor {
            let (Ok(cursor) | Err(cursor)) = self.filter.position(replay.row());
            // The next line is in view too, so that a reader sees what a step leads to.
            let top = self.first.min(first_max);
            if self.first == usize::MAX || cursor < top || cursor > top + capacity {
                self.first = cursor.saturating_sub(capacity / 2);
            } else if cursor + 2 > top + capacity {
                self.first = (cursor + 2).saturating_sub(capacity).min(cursor);
            }
            self.first = self.first.min(first_max);
            self.scroller
                .set_scroll_top((self.first as f64 / first_max.max(1) as f64 * range) as i32);
        } else if scrolled != self.scroll_top {
            self.first = (f64::from(scrolled) / range.max(1.0) * first_max as f64).round() as usize;
        }
        self.first = self.first.min(first_max);
        self.scroll_top = self.scroller.scroll_top();
        Ok(())
    }
}

/// The length of the longest name of a node that is shown.
pub(super) fn name_chars(replay: &Replay) -> usize {
    replay.shown_nodes.iter().map(|node| node.to_string().len()).max().unwrap_or(1)
}

pub(super) fn set_length(element: &Element, property: &str, pixels: f64) -> Result {
    let style = element.unchecked_ref::<HtmlElement>().style();
    style.set_property(property, &format!("{}px", length(pixels)))
}
