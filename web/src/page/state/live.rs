//! The view of a cluster that is watched: the same parts of the page, and nothing that commands.

use super::{CATCH_UP_MS, Result, State, find, notch_for};
use crate::controls::{self, Action, File, Panel};
use crate::draw;
use crate::live::Live;
use crate::look;
use crate::look::View;
use crate::narration;
use crate::page::live::Attached;
use crate::scene::Scene;
use crate::scene::inside::{Inside, Picked};
use crate::scene::timeline::{Timeline, Window};
use crate::trace;
use raft_core::time::{Instant, micros};
use std::time::Duration;

/// How much time is in view at first.
const WINDOW: Duration = Duration::from_secs(20);

/// How much that was watched is kept for the way back: each may be megabytes.
const LEFT_MAX: usize = 4;

/// While the present is followed, the window moves on by such a part of itself at a time: what
/// stands still in between need not be drawn anew.
const WINDOW_PARTS: u64 = 40;

impl State {
    /// Shows a cluster from now on, and nothing of it yet.
    pub(crate) fn attach(&mut self, attached: Attached) -> Result<()> {
        self.leave_lesson();
        self.end_hunt("")?;
        if self.panel == Panel::Client {
            self.panel = Panel::default();
            self.show_panel()?;
        }
        (self.playing, self.frame_at) = (attached.live.follows(), None);
        if attached.live.is_recording() {
            // It is in the time of clocks, and begins at their pace.
            self.notch = 0;
        }
        let name = attached.began_ms.into();
        // A browser that refuses only loses its way back here.
        let _ = self.window.history()?.replace_state(&name, "");
        if let Some(left) = self.attached.replace(attached) {
            self.put_aside(left);
        }
        self.complaint.clear();
        let window = Window { from: Instant(0), length: WINDOW };
        self.view = View { picked: None, window, ..self.view };
        // To who comes back, what was is no news.
        self.said = (self.scene().events.saturating_sub(1), 0.0);
        self.show_attached()
    }

    /// Goes back to the simulator.
    pub(crate) fn detach(&mut self) -> Result<()> {
        let was_recording = self.is_recording();
        let Some(attached) = self.attached.take() else { return Ok(()) };
        self.put_aside(attached);
        if was_recording {
            self.notch = notch_for(self.run());
        }
        self.view.window = look::timeline::first_window(self.run());
        self.playing = false;
        self.show_attached()
    }

    fn put_aside(&mut self, attached: Attached) {
        if self.left.len() == LEFT_MAX {
            self.left.remove(0);
        }
        self.left.push(attached.put_aside());
    }

    fn show_attached(&mut self) -> Result<()> {
        let is_attached = self.attached.is_some();
        let is_recording = self.is_recording();
        self.root.class_list().toggle_with_force("attached", is_attached)?;
        self.root.class_list().toggle_with_force("recording", is_recording)?;
        find(&self.root, "#attached")?.toggle_attribute_with_force("hidden", !is_attached)?;
        self.show_lesson()?;
        self.measure()
    }

    /// Whether what is seen was recorded.
    pub(super) fn is_recording(&self) -> bool {
        self.attached.as_ref().is_some_and(|attached| attached.live.is_recording())
    }

    /// Shows what a trace has recorded, at its beginning, or says why it cannot. A run of the
    /// simulator is played again to its end, so that there is more to see of it than was recorded.
    pub(crate) fn show_trace(&mut self, text: &str) -> Result<()> {
        let before_cut = trace::before_cut(text);
        let (run, moments) = (trace::run(text), trace::read(before_cut.unwrap_or(text)));
        let moments = match moments {
            Ok(moments) => moments,
            Err(complaint) => return self.complain(&complaint),
        };
        // Back leads to what was there before.
        if self.attached.is_none() {
            self.write_moment()?;
        }
        let page = self.window.location().pathname()?;
        self.push_link(Some(&page))?;
        match run {
            Some(end) => {
                self.open(end)?;
                self.complain("This is the run itself, at its end. The timeline leads back.")
            }
            None => {
                self.attach(Attached::recorded(Live::of_recording(moments), self.now_ms()?))?;
                before_cut.map_or(Ok(()), |_| {
                    self.complain("This trace ends within a line. All before that one is here.")
                })
            }
        }
    }

    /// The browser's clock, in milliseconds.
    pub(crate) fn now_ms(&self) -> Result<f64> {
        Ok(self.window.performance().ok_or("no clock")?.now())
    }

    /// Does what a visitor wants of the view. Returns what there is to do besides, which commands
    /// nothing.
    pub(super) fn act_live(&mut self, action: Action) -> Result<Option<Action>> {
        // The present may have left the window since that was drawn, and be frozen now.
        self.view.window = self.window_live().unwrap_or(self.view.window);
        let Some(attached) = &mut self.attached else { return Ok(Some(action)) };
        let live = &mut attached.live;
        match action {
            Action::Play if live.is_recording() => {
                if !self.playing && live.here() >= live.end() {
                    live.stay(Instant(0));
                }
                return self.go_live(!self.playing).map(|()| None);
            }
            Action::End if live.is_recording() => live.stay(live.end()),
            Action::Faster | Action::Slower if live.is_recording() => return Ok(Some(action)),
            Action::Play if live.follows() => live.stay(live.end()),
            Action::Play | Action::End => live.follow(),
            Action::Start => live.go(0),
            Action::Step => live.go_on(false),
            Action::Back => live.go_back(false),
            Action::NextTurn => live.go_on(true),
            Action::LastTurn => live.go_back(true),
            Action::Go(step) => live.go(step),
            Action::Pick(Picked::Link(..) | Picked::Group(_))
            | Action::Open(Picked::Link(..) | Picked::Group(_)) => return Ok(None),
            Action::Pick(_)
            | Action::Open(_)
            | Action::Zoom(_)
            | Action::Panel(_)
            | Action::Escape
            | Action::AskToSave
            | Action::Save(File::Stage | File::Photo | File::Timeline)
            | Action::Help => return Ok(Some(action)),
            Action::Fork => return self.fork().map(|()| None),
            // What commands a cluster is of the simulator alone.
            _ => return Ok(None),
        }
        let follows = live.follows();
        self.go_live(follows)?;
        Ok(None)
    }

    fn go_live(&mut self, follows: bool) -> Result<()> {
        if follows != self.playing {
            (self.playing, self.frame_at) = (follows, None);
        }
        self.draw(true)
    }

    /// Looks at a moment of what was seen. Returns false if nothing is watched.
    pub(super) fn look_back(&mut self, to: impl FnOnce(Instant, Instant) -> Instant) -> bool {
        let Some(attached) = &mut self.attached else { return false };
        let live = &mut attached.live;
        live.stay(to(live.here(), live.end()));
        self.playing = false;
        true
    }

    /// One frame of what is watched.
    pub(super) fn frame_live(&mut self, now_ms: f64) -> Result<()> {
        let panels_due = self.panels_due(now_ms);
        let Some(attached) = &mut self.attached else { return Ok(()) };
        if attached.live.is_recording() {
            return self.play_back(now_ms);
        }
        let now = attached.moment(now_ms);
        attached.live.pass(now);
        // Between two looks at the panels only messages move.
        if !panels_due && (self.view.still || !attached.live.moves()) {
            return Ok(());
        }
        self.frame_at = Some(now_ms);
        self.draw(false)
    }

    /// One frame of what was recorded.
    fn play_back(&mut self, now_ms: f64) -> Result<()> {
        let speed = controls::speed(self.notch);
        let elapsed_ms = self.frame_at.map_or(0.0, |last| now_ms - last).clamp(0.0, CATCH_UP_MS);
        let due_us = self.fraction_us + elapsed_ms * 1_000.0 * speed;
        (self.frame_at, self.fraction_us) = (Some(now_ms), due_us.fract());
        let Some(Attached { live, .. }) = &mut self.attached else { return Ok(()) };
        // Beyond the end there is nothing to go to.
        live.stay(Instant(live.here().0.saturating_add(due_us as u64)));
        self.playing = live.here() < live.end();
        self.draw(!self.playing)
    }

    /// The moment that is looked at.
    pub(super) fn here(&self) -> Instant {
        match &self.attached {
            Some(attached) => attached.live.here(),
            None => self.run().sim().now(),
        }
    }

    pub(super) fn timeline(&self) -> Timeline {
        match &self.attached {
            Some(attached) => attached.live.timeline(&self.view),
            None => look::timeline::timeline(&self.branches, &self.view),
        }
    }

    pub(super) fn inside(&self) -> Option<Inside> {
        match &self.attached {
            Some(attached) => attached.live.inside(&self.view),
            None => look::inside::inside(self.run(), &self.view),
        }
    }

    pub(super) fn sentence(&self, scene: &Scene) -> String {
        let Some(attached) = &self.attached else { return narration::sentence(scene) };
        let is_awaited =
            scene.nodes.is_empty() && scene.events == 0 && !attached.live.is_recording();
        match (is_awaited, attached.trouble()) {
            (false, "") => attached.live.sentence(),
            (false, trouble) => format!("{} {trouble}", attached.live.sentence()),
            (true, "") => format!(
                "No node has answered at {} yet. A node answers pages that it or another node of its cluster \
                 serves.",
                attached.address()
            ),
            (true, trouble) => trouble.to_owned(),
        }
    }

    /// What is in view while the present is followed: it ends a little behind it.
    pub(super) fn window_live(&self) -> Option<Window> {
        let live = &self.attached.as_ref().filter(|attached| attached.live.follows())?.live;
        let length = self.view.window.length;
        let part_us = (micros(length) / WINDOW_PARTS).max(1);
        let parts = (live.end().0 / part_us + 2).saturating_sub(WINDOW_PARTS);
        Some(Window { from: Instant(parts * part_us), length })
    }

    pub(super) fn draw_live(&mut self) -> Result<()> {
        if let Some(attached) = &self.attached {
            self.show("#attached", draw::live::strip(&attached.live))?;
        }
        Ok(())
    }

    /// Goes on in the simulator from a beginning like the cluster's moment. Back leads to the
    /// cluster.
    fn fork(&mut self) -> Result<()> {
        let Some(attached) = &self.attached else { return Ok(()) };
        let fork = attached.live.fork();
        let link = format!("#{}", fork.link.print());
        self.push_link(Some(&link))?;
        self.open(fork.link)?;
        self.complain(&fork.says)
    }
}
