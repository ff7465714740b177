//! Going through time: along the timeline, event by event, and what time stops at.

use super::{Result, State, find};
use crate::draw::{panels, timeline};
use crate::layout::Point;
use crate::mark::length;
use crate::run::Run;
use crate::scene::timeline::{Timeline, Window};
use crate::scene::{PauseWhen, Turn};
use raft_core::time::{Instant, micros};

impl State {
    /// The run, to go to another moment of it and to stay there.
    pub(super) fn travel(&mut self) -> &mut Run {
        self.playing = false;
        self.branches.run_mut()
    }

    /// Goes to the moment under the pointer. Places are those of the window that the page is in.
    pub(crate) fn scrub(&mut self, x: i32, y: i32) -> Result<()> {
        self.complaint.clear();
        // Lanes and overview have other scales: a pointer that slips from one to the other keeps
        // its own.
        let began = self.scrubs.unwrap_or((x, y));
        let (x, y) = if self.frame.down { (began.0, y) } else { (x, began.1) };
        let place = find(&self.root, "#timeline")?.get_bounding_client_rect();
        let at = Point { x: f64::from(x) - place.left(), y: f64::from(y) - place.top() };
        let moment = self.frame.moment(&self.timeline(), at);
        if !self.look_back(|_, _| moment) {
            self.travel().seek_time(moment);
        }
        self.draw(true)
    }

    /// Goes a part of the window on, or back.
    pub(crate) fn page(&mut self, on: bool) -> Result<()> {
        self.complaint.clear();
        let part = self.view.window.length / 4;
        let turned = |now: Instant, end: Instant| {
            if on { (now + part).min(end) } else { Instant(now.0.saturating_sub(micros(part))) }
        };
        if !self.look_back(turned) {
            let now = self.run().sim().now();
            let to = turned(now, self.run().record().end().max(now));
            self.travel().seek_time(to);
        }
        self.draw(true)
    }

    /// Waits for what the form says.
    pub(crate) fn choose_pause(&mut self) -> Result<()> {
        let chosen = self.chosen("#pause")?;
        let known = PauseWhen::ALL.iter().find(|(_, name, _)| *name == chosen);
        self.pause = known.map(|(pause, _, _)| *pause);
        Ok(())
    }

    /// Says at which fault time has stopped: the cluster does not show it yet.
    pub(super) fn name_fault(&mut self) -> Result<()> {
        let run = self.branches.run();
        let fault = run.record().happenings_at(run.steps()).find(|told| told.turn == Turn::Fault);
        let (Some(fault), Some(PauseWhen::Fault)) = (fault, self.pause) else { return Ok(()) };
        let words = format!("Paused at a fault: {}.", fault.says);
        self.complain(&words)
    }

    /// Fits the timeline to its frame.
    pub(super) fn fit_timeline(&mut self) -> Result<()> {
        let scrub = find(&self.root, "#scrub")?;
        let (width, height) = (scrub.client_width(), scrub.client_height());
        let (width, height) = (f64::from(width.max(200)), f64::from(height.max(120)));
        self.frame = if self.wants_narrow.matches() && !self.embed.is_embedded {
            timeline::Frame { down: true, along: height, across: width }
        } else {
            timeline::Frame { down: false, along: width, across: height }
        };
        Ok(())
    }

    /// The window that holds the moment. It stays while a pointer moves inside it.
    pub(super) fn turn_page(&self) -> Window {
        let (now, window) = (self.here(), self.view.window);
        let is_inside = (window.from..=window.until()).contains(&now);
        if let Some(window) = self.window_live() {
            return window;
        }
        // The present of a live cluster is at the very edge, and who freezes it wants to look at
        // what came before.
        let stays = self.scrubs.is_some() || self.attached.is_some();
        if stays && is_inside { window } else { window.holding(now) }
    }

    /// Draws the timeline and the branches.
    pub(super) fn draw_timeline(&mut self) -> Result<()> {
        let timeline = self.timeline();
        let before = self.timed.take().filter(|(_, frame)| *frame == self.frame);
        let before = before.as_ref().map(|(before, _)| before);
        self.show("#timeline", timeline::draw(&timeline, &self.frame, before))?;
        self.show("#branches", panels::branches(&timeline))?;
        let (width, height) = self.frame.size();
        self.set("#timeline", "viewBox", &format!("0 0 {} {}", length(width), length(height)))?;
        let Timeline { now, end, crowded, window, kept_from, .. } = timeline;
        // While time runs a screen reader would say each of them.
        if !self.playing {
            self.set("#scrub", "aria-valuemax", &end.0.to_string())?;
            self.set("#scrub", "aria-valuenow", &now.0.to_string())?;
            let words = format!("{} s of {} s", panels::seconds(now), panels::seconds(end));
            self.set("#scrub", "aria-valuetext", &words)?;
        }
        let crowded = match crowded {
            _ if window.until() < kept_from => "Messages of so long ago are not kept.",
            true => "Too many messages to draw each: zoom in.",
            false => "",
        };
        self.write("#crowded", crowded)?;
        // The foot takes its line from the diagram.
        let foot = !timeline.branches.is_empty();
        self.timed = Some((timeline, self.frame));
        if std::mem::replace(&mut self.foot, foot) == foot {
            return Ok(());
        }
        self.fit_timeline()?;
        self.draw_timeline()
    }
}
