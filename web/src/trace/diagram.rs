//! The visible lines of a trace, and beside them its space-time diagram.
//!
//! Time runs down. Each node has a vertical lane, and a message is an arrow from the line that
//! sends it to the line that receives it, so the diagram needs no axis but the line numbers.

use super::filter;
use super::lines::Line;
use super::replay::Replay;
use crate::render::format::term_class;
use crate::render::vnode::VNode;
use crate::simulation::role::RoleSpan;
use crate::trace::filter::Filter;
use crate::view::geometry::Point;
use raft_kv_check::{Body, Event, NodeId, duration};
use std::collections::BTreeSet;
use std::ops::Range;

/// A longer arrow is drawn as if it ended this many rows away, so that it still shows its heading.
const ARROW_ROWS_MAX: f64 = 60.0;

const ARROWHEAD: f64 = 7.0;

/// The visible part of the lines that a filter shows.
pub struct Page<'a> {
    /// The trace and its cursor.
    pub replay: &'a Replay,
    /// The lines.
    pub filter: &'a Filter,
    /// The positions of the visible ones among the filter's rows.
    pub visible: Range<usize>,
    /// The height of a line, in pixels.
    pub row_height: f64,
    /// The width of a lane, in pixels.
    pub lane_width: f64,
}

impl Page<'_> {
    fn rows(&self) -> impl Iterator<Item = (usize, &Line)> {
        let rows = self.filter.rows[self.visible.clone()].iter();
        rows.map(|row| (*row as usize, &self.replay.lines.all[*row as usize]))
    }

    /// The width of the diagram, in pixels.
    pub fn width(&self) -> f64 {
        self.lane_width * self.replay.shown_nodes.len() as f64
    }

    /// A button for each visible line.
    pub fn list(&self) -> Vec<VNode> {
        let trace = self.replay.trace();
        let failure = trace.test.failure.as_ref().map(|failure| (failure.file, failure.line));
        let items = self.rows().map(|(row, line)| {
            let step = line.is_event().then_some(line.step as usize);
            let class = match step {
                Some(step) => self.replay.mark(step).unwrap_or_default(),
                None if failure == Some((line.file as usize, line.number as usize)) => {
                    "other broken"
                }
                None => "other",
            };
            let elapsed_ms = step.and_then(|step| trace.elapsed_ms(0, step));
            let time = elapsed_ms.map(|ms| format!("{:.3}", ms / 1_000.0)).unwrap_or_default();
            let button = VNode::button(format!("row:{row}"))
                .set("tabindex", "-1")
                .child(VNode::of("span", "line-number").text(line.number.to_string()))
                .child(VNode::of("span", "line-time").text(time))
                .child(VNode::of("span", "line-text").text(filter::text(self.replay, line)));
            VNode::of("li", class)
                .key(row as u64)
                .flag("aria-current", row == self.replay.row())
                .child(button)
        });
        items.collect()
    }

    /// The name of each lane, and of the columns beside them.
    pub fn heading(&self) -> Vec<VNode> {
        let names = self.replay.shown_nodes.iter();
        let names = names.map(|node| VNode::new("b").text(node.to_string()));
        let time = self.replay.trace().steps[0].time_ms.map(|_| "Second");
        let columns = ["Line"].into_iter().chain(time).map(|name| VNode::new("span").text(name));
        names.chain(columns).collect()
    }

    /// The contents of the diagram's `<svg>`.
    pub fn diagram(&self) -> Vec<VNode> {
        let nodes = self.replay.shown_nodes.iter();
        vec![
            VNode::new("g").children(nodes.flat_map(|node| self.lane(*node))),
            VNode::new("g").children(self.arrows()),
            VNode::new("g").children(self.dots()),
        ]
    }

    fn x(&self, node: NodeId) -> Option<f64> {
        let lane = self.replay.shown_nodes.iter().position(|shown| *shown == node)?;
        Some((lane as f64 + 0.5) * self.lane_width)
    }

    /// The middle of a step's line. A line that the filter hides is between its neighbours.
    fn y(&self, step: usize) -> f64 {
        let position = match self.filter.position(self.replay.lines.row_of(step)) {
            Ok(position) => position as f64 + 0.5,
            Err(position) => position as f64,
        };
        let rows = position - self.visible.start as f64;
        rows.clamp(-ARROW_ROWS_MAX, self.visible.len() as f64 + ARROW_ROWS_MAX) * self.row_height
    }

    /// A bar for each stretch of lines in which the node has one role and one term.
    fn lane(&self, node: NodeId) -> Vec<VNode> {
        let spans = self.rows().map(|(_, line)| self.replay.span(node, line.step as usize));
        let spans: Vec<Option<&RoleSpan>> = spans.collect();
        let x = self.x(node).unwrap_or_default();
        let mut bars = Vec::new();
        let mut top = 0.0;
        for stretch in spans.chunk_by(|a, b| a.map(|a| a.step) == b.map(|b| b.step)) {
            let bottom = top + stretch.len() as f64 * self.row_height;
            if let Some(span) = stretch[0] {
                let class = format!("lane {} {}", span.role.name(), term_class(span.term));
                bars.push(VNode::of("line", class).lengths("x1 y1 x2 y2", &[x, top, x, bottom]));
            }
            top = bottom;
        }
        bars
    }

    fn events(&self) -> impl Iterator<Item = usize> {
        self.rows().filter(|(_, line)| line.is_event()).map(|(_, line)| line.step as usize)
    }

    fn dots(&self) -> Vec<VNode> {
        let dots = self.events().filter_map(|step| {
            let x = self.x(self.replay.trace().steps[step].node)?;
            let mark = self.replay.mark(step);
            let radius = if mark.is_some() { 6.0 } else { 3.0 };
            let class = format!("event {}", mark.unwrap_or_default());
            Some(VNode::of("circle", class).lengths("cx cy r", &[x, self.y(step), radius]))
        });
        dots.collect()
    }

    /// The messages that a visible line sends or receives.
    fn arrows(&self) -> Vec<VNode> {
        let journeys =
            self.events().filter_map(|step| match self.replay.trace().steps[step].event {
                Event::Send { received, .. } => Some((step, received)),
                Event::Receive { sent, .. } => Some((sent?, Some(step))),
                _ => None,
            });
        let journeys = BTreeSet::from_iter(journeys);
        journeys.into_iter().filter_map(|(sent, received)| self.arrow(sent, received)).collect()
    }

    fn arrow(&self, sent: usize, received: Option<usize>) -> Option<VNode> {
        let message = self.replay.trace().message(sent)?;
        let from = Point { x: self.x(message.from)?, y: self.y(sent) };
        let target_x = self.x(message.to).filter(|x| *x != from.x)?;
        let to = match received {
            Some(received) => Point { x: target_x, y: self.y(received) },
            // A lost message ends in a cross, short of its recipient.
            None => from.offset(
                target_x - from.x - (target_x - from.x).signum() * self.lane_width * 0.45,
                self.row_height * 0.5,
            ),
        };
        let ends = [Some(sent), received];
        let mark = ends.into_iter().flatten().find_map(|step| self.replay.mark(step));
        let is_reply = matches!(
            message.body,
            Body::RequestVoteReply { .. }
                | Body::PreVoteReply { .. }
                | Body::AppendEntriesReply { .. }
                | Body::InstallSnapshotReply
        );
        let classes = [
            Some("message"),
            is_reply.then_some("reply"),
            received.is_none().then_some("lost"),
            ends.contains(&Some(self.replay.step())).then_some("current"),
            mark,
        ];
        let class = Vec::from_iter(classes.into_iter().flatten()).join(" ");
        let shaft = VNode::new("line").lengths("x1 y1 x2 y2", &[from.x, from.y, to.x, to.y]);
        let length = (to.x - from.x).hypot(to.y - from.y);
        let heading = Point { x: (to.x - from.x) / length, y: (to.y - from.y) / length };
        let end = if received.is_some() {
            let tip = to.along(heading, -3.0);
            let barb = |side: f64| tip.along(heading, -ARROWHEAD).along(heading.left(), side * 3.0);
            VNode::polygon("", &[tip, barb(1.0), barb(-1.0)])
        } else {
            let arms = [(-3.0, -3.0), (3.0, 3.0), (3.0, -3.0), (-3.0, 3.0)];
            VNode::polygon("", arms.map(|(x, y)| [to, to.offset(x, y)]).as_flattened())
        };
        Some(VNode::of("g", class).child(shaft).child(end))
    }
}

/// The line at the cursor in full, with its place in the program and the time since the node's
/// previous event.
pub fn current_line(replay: &Replay) -> Vec<VNode> {
    let trace = replay.trace();
    let line = &replay.lines.all[replay.row()];
    let mut parts = vec![VNode::new("span").text(filter::text(replay, line))];
    if line.is_event() {
        let step = line.step as usize;
        let node = trace.steps[step].node;
        let previous = trace.steps[..step].iter().rposition(|earlier| earlier.node == node);
        let gap = previous.and_then(|previous| trace.elapsed_ms(previous, step));
        let gap = gap
            .filter(|ms| *ms >= 1.0)
            .map(|ms| format!("{} after its previous event", duration(ms)));
        parts.extend(trace.source(step).map(|at| VNode::new("code").text(at)));
        parts.extend(gap.map(|text| VNode::of("span", "muted").text(text)));
    }
    parts
}
