//! Drawing: what there is to see becomes marks, and those become the page.

use super::{Result, State, find, set};
use crate::controls;
use crate::draw::{inside, messages, panels, stage};
use crate::look::{self, View};
use crate::mark::length;
use crate::narration;
use crate::scene::inside::Picked;
use crate::scene::{Crowd, Scene};
use wasm_bindgen::JsCast;
use web_sys::{Element, Event, MouseEvent};

/// How many parts are drawn beside the stage: see [`State::draw_panel`].
const PANELS: usize = 8;

/// Which of them is the table of nodes.
const TABLE: usize = 5;

/// While time stands still, a table below the window is drawn when nothing else was for this long,
/// in milliseconds: it would be a tenth of each seek. It is not left out, for a screen reader may
/// be there.
const TABLE_LATER_MS: i32 = 100;

/// While time runs, a panel below the window has one of so many turns: a screen reader may be
/// there.
const ROUNDS: usize = 8;

/// Of a real cluster, of which often nothing moves, they are drawn this often at most, in
/// milliseconds.
const PANELS_MS: f64 = 120.0;

/// A sentence stays for this long while time runs, in milliseconds.
const SENTENCE_MS: f64 = 1_400.0;

/// How long a notice to the visitor stays while time runs, in milliseconds.
const NOTICE_MS: f64 = 6_000.0;

/// Below this flights are too short to see, in milliseconds: three frames.
const FLIGHT_MS_MIN: f64 = 50.0;

/// More messages than these become a crowd, which moves as one until they are half as many: tails
/// would flicker else.
const CROWD: usize = 80;

impl State {
    /// Draws what there is to see. While time runs the panels take turns, one with each frame: none
    /// of them is read as fast as that, and no frame has to wait for all of them.
    pub(crate) fn draw(&mut self, all: bool) -> Result<()> {
        let flight_ms =
            look::usual_flight_us(self.run()) as f64 / 1_000.0 / controls::speed(self.notch);
        let still = self.wants_still.matches();
        self.view = View {
            narrow: self.wants_narrow.matches(),
            still,
            fast: self.attached.is_none() && self.playing && flight_ms < FLIGHT_MS_MIN,
            window: self.turn_page(),
            ..self.view
        };
        let mut scene = self.scene();
        scene.crowd = self.crowd(scene.messages.len());
        let now_ms = self.frame_at.unwrap_or_default();
        let panels = match (all || !self.playing, &self.attached) {
            (true, _) => 0..PANELS,
            (false, None) => self.turn % PANELS..self.turn % PANELS + 1,
            (false, Some(_)) if self.panels_due(now_ms) => 0..PANELS,
            (false, Some(_)) => 0..0,
        };
        if !panels.is_empty() {
            (self.panels_at, self.turn) = (now_ms, (self.turn + 1) % (ROUNDS * PANELS));
        }
        // Writing the clock has the whole page laid out: it shares the turns of two light panels,
        // requests and dock.
        let ticks = panels.contains(&2) || panels.contains(&6);
        // Under a crowd the timers take a turn as well, the table's: all nodes are painted again
        // with them.
        let timers_wait = scene.crowd == Some(Crowd::Moving) && !panels.contains(&TABLE);
        if let Some(drawn) = self.drawn.as_ref().filter(|_| timers_wait) {
            for (node, drawn) in scene.nodes.iter_mut().zip(&drawn.nodes) {
                node.timer = node.timer.and(drawn.timer);
            }
        }
        // Asked before anything is written: the browser would have to lay out the page for each
        // answer.
        let also_far = panels.len() > 1 || self.turn < PANELS;
        let table_waits = self.put_off_table(&scene)?;
        let is_due = |panel: &usize| !(table_waits && *panel == TABLE);
        let seen: Vec<usize> =
            panels.filter(|panel| is_due(panel) && self.is_seen(*panel, also_far)).collect();
        for panel in seen {
            self.draw_panel(panel, &scene, all)?;
        }
        if ticks || self.attached.is_some() {
            self.write("#clock", &panels::seconds(scene.now))?;
            let plural = if scene.events == 1 { "" } else { "s" };
            let events = || format!("{} event{plural}", scene.events);
            let time = self.attached.as_ref().and_then(|attached| attached.time_of_day(scene.now));
            self.write("#events", &time.unwrap_or_else(events))?;
        }
        let mut marks = stage::draw(&scene, self.drawn.as_ref());
        marks.extend(stage::lasso(&self.lasso));
        self.show("#stage", marks)?;
        self.drawn = Some(scene);
        Ok(())
    }

    /// The crowd that so many messages are.
    fn crowd(&self, messages: usize) -> Option<Crowd> {
        if !self.playing || self.view.still {
            return (messages > CROWD).then_some(Crowd::Standing);
        }
        let was_one = self.drawn.as_ref().is_some_and(|drawn| drawn.crowd.is_some());
        (messages > if was_one { CROWD / 2 } else { CROWD }).then_some(Crowd::Moving)
    }

    /// Has the table drawn later, if nobody sees it and no frame is to come. Returns whether it is
    /// so.
    fn put_off_table(&mut self, scene: &Scene) -> Result<bool> {
        // Rows do not wait: the length of the page and the stops of the keyboard depend on them.
        let has_rows = self.drawn.as_ref().is_some_and(|it| it.nodes.len() == scene.nodes.len());
        let can_wait = !self.playing && has_rows && !self.is_seen(TABLE, false);
        let Some((draw, timer)) = self.table_later.as_mut().filter(|_| can_wait) else {
            return Ok(false);
        };
        self.window.clear_timeout_with_handle(*timer);
        *timer = self
            .window
            .set_timeout_with_callback_and_timeout_and_arguments_0(draw, TABLE_LATER_MS)?;
        Ok(true)
    }

    /// Draws the table that was put off.
    pub(crate) fn draw_table(&mut self) -> Result<()> {
        let rows = self.drawn.as_ref().map(panels::table);
        self.show("#table", rows.unwrap_or_default())
    }

    /// Gives the stage the tooltip of the message under the pointer: the words of all would be a
    /// tenth of each frame.
    pub(crate) fn point_at(&self, target: Option<&Element>, event: &Event) -> Result<()> {
        let says = target.and_then(|target| {
            let id = match self.in_crowd(target, event).ok()? {
                Some(Picked::Message(id)) => id,
                _ => {
                    let act = target.closest(".message").ok()??.get_attribute("data-act")?;
                    act.strip_prefix("message:")?.parse().ok()?
                }
            };
            match &self.attached {
                Some(attached) => attached.live.message_says(id),
                None => look::message::says(self.run().sim(), id),
            }
        });
        self.set("#frame", "title", &says.unwrap_or_default())
    }

    /// The message of a crowd that an event of the pointer is on: it has no element to be the
    /// `target`.
    pub(crate) fn in_crowd(&self, target: &Element, event: &Event) -> Result<Option<Picked>> {
        // One that stands out has its element, and lies on top.
        let is_on_stage = target.matches("#stage, #stage :not(.message *)")?;
        let crowd = self.drawn.as_ref().filter(|drawn| drawn.crowd.is_some() && is_on_stage);
        let (Some(scene), Some(event)) = (crowd, event.dyn_ref::<MouseEvent>()) else {
            return Ok(None);
        };
        let at = self.on_stage(event.client_x(), event.client_y())?;
        let mut nearest = (messages::REACH, None);
        for message in &scene.messages {
            if message.at.distance(at) < nearest.0 {
                nearest = (message.at.distance(at), Some(Picked::Message(message.id)));
            }
        }
        Ok(nearest.1)
    }

    /// Scrolls down to what can be done with what is picked, if a small screen has that under the
    /// buttons of time.
    pub(super) fn show_dock(&self) -> Result<()> {
        let (dock, time) = (find(&self.root, "#dock")?, find(&self.root, ".transport")?);
        let is_under =
            dock.get_bounding_client_rect().bottom() > time.get_bounding_client_rect().top();
        let has_menu = dock.query_selector("[data-act=done]")?.is_some();
        if is_under && has_menu && !self.embed.is_embedded && !self.is_answered_by_picks() {
            dock.scroll_into_view_with_bool(false);
        }
        Ok(())
    }

    pub(super) fn panels_due(&self, now_ms: f64) -> bool {
        now_ms - self.panels_at >= PANELS_MS
    }

    /// Whether a panel has a place on the page, or may be needed without one. One below the window
    /// counts only `also_far`.
    fn is_seen(&self, panel: usize, also_far: bool) -> bool {
        let ids = ["#logs", "#story", "#requests", "#inspector", "#timeline", "#cluster-title"];
        let part = ids.get(panel).and_then(|id| find(&self.root, id).ok());
        let Some(part) = part else { return true };
        let bottom = self.window.inner_height().ok().and_then(|height| height.as_f64());
        part.get_client_rects().item(0).is_some_and(|place| also_far || Some(place.top()) < bottom)
    }

    /// Draws one of the parts beside the stage.
    fn draw_panel(&mut self, panel: usize, scene: &Scene, all: bool) -> Result<()> {
        match panel {
            0 => self.show("#logs", panels::logs(scene)),
            1 => self.show("#story", panels::story(scene)),
            2 => self.show("#requests", panels::requests(scene)),
            3 => {
                let marks = self.inside().as_ref().map_or(Vec::new(), inside::draw);
                // How far the help was scrolled says nothing of what takes its place.
                if !marks.is_empty() && find(&self.root, "#inspector:empty").is_ok() {
                    find(&self.root, ".picked")?.set_scroll_top(0);
                }
                self.show("#inspector", marks)
            }
            4 => self.draw_timeline(),
            TABLE => self.show("#table", panels::table(scene)),
            6 => {
                self.show("#dock", panels::dock(scene))?;
                match &self.attached {
                    Some(_) => self.draw_live(),
                    None => self.draw_lesson(scene),
                }
            }
            _ => self.draw_words(scene, all),
        }
    }

    fn draw_words(&mut self, scene: &Scene, all: bool) -> Result<()> {
        let now_ms = self.frame_at.map_or_else(|| self.now_ms(), Ok)?;
        let is_told = !self.complaint.is_empty() && self.sentence.1.starts_with(&self.complaint);
        if self.playing && is_told && now_ms - self.sentence.0 > NOTICE_MS {
            self.complaint.clear();
        }
        self.root.class_list().toggle_with_force("told", !self.complaint.is_empty())?;
        let sentence = match &*self.complaint {
            "" => self.sentence(scene),
            // A real cluster does not wait for a notice to be read.
            complaint if self.playing && self.attached.is_some() => {
                format!("{complaint} {}", self.sentence(scene))
            }
            complaint => complaint.to_owned(),
        };
        let (since, shown) = &self.sentence;
        // That a real node is gone is to be read at once.
        let stays_ms = if self.attached.is_some() { PANELS_MS } else { SENTENCE_MS };
        // Its numbers do not wait: they would contradict the stage.
        let counts_on = narration::is_same_but_for_numbers(shown, &sentence);
        if *shown != sentence && (all || !self.playing || counts_on || now_ms - since >= stays_ms) {
            self.write("#sentence", &narration::unbroken(&sentence))?;
            let is_refusal = sentence.starts_with(narration::REFUSAL);
            self.root.class_list().toggle_with_force("refused", is_refusal)?;
            let goes_on = counts_on || (is_told && !self.complaint.is_empty());
            self.sentence = (if goes_on { *since } else { now_ms }, sentence);
        }
        self.say(scene, all, now_ms)?;
        let view_box =
            format!("0 0 {} {}", length(scene.layout.width), length(scene.layout.height));
        self.set("#stage", "viewBox", &view_box)?;
        let narrow = if scene.layout.narrow { " narrow" } else { "" };
        let grouping = if self.is_grouping() { " grouping" } else { "" };
        self.set("#stage", "class", &format!("stage{narrow}{grouping}"))?;
        let hash = format!("{:016x}", scene.trace_hash);
        set(&self.root, "data-trace-hash", &hash)?;
        set(&self.root, "data-events", &scene.events.to_string())?;
        self.write("#hash", &hash)?;
        self.root.class_list().toggle_with_force("picks", !scene.menu.items.is_empty())?;
        let broken = scene.violation.is_some();
        self.root.class_list().toggle_with_force("broken", broken)?;
        if self.attached.is_none() {
            self.draw_checks()?;
        }
        find(&self.root, "#caption")?.toggle_attribute_with_force("hidden", !scene.fast)?;
        find(&self.root, "#legend")?.toggle_attribute_with_force("hidden", scene.fast)?;
        self.set("#play", "data-runs", if self.playing { "true" } else { "false" })?;
        let is_live = self.attached.is_some() && !self.is_recording();
        let word = match (is_live, self.playing) {
            (false, true) => "Pause",
            (false, false) => "Run",
            (true, true) => "Freeze",
            (true, false) => "Go live",
        };
        self.write("#play-word", word)?;
        let words = controls::speed_words(self.notch);
        let hurries = self.playing && self.pace() > controls::speed(self.notch);
        self.write("#speed-word", if hurries { "waiting …" } else { &words })?;
        self.input("#speed")?.set_value(&self.notch.to_string());
        self.set("#speed", "aria-valuetext", &words)?;
        self.tell_parent(scene)
    }

    /// Tells a screen reader how things are whenever the visitor has done something, and while time
    /// runs of turning points, answers, outages and their ends alone, each once.
    fn say(&mut self, scene: &Scene, is_asked: bool, now_ms: f64) -> Result<()> {
        let sentence = &self.sentence.1;
        let is_bad = self.attached.as_ref().is_some_and(|attached| attached.live.has_outage())
            || sentence.starts_with("No node is heard");
        let asks = is_asked || !self.playing;
        let waits = !asks && !is_bad && now_ms - self.said.1 < SENTENCE_MS;
        // A notice is said already, and only an outage cuts it short.
        if waits || !(self.complaint.is_empty() || is_bad) || self.scrubs.is_some() {
            return Ok(());
        }
        let news = narration::news(scene, self.said.0, self.playing && !is_bad, asks);
        let state = match asks {
            true => narration::picked(scene) + sentence,
            false if is_bad || self.said_outage => sentence.clone(),
            false => String::new(),
        };
        self.said_outage = is_bad;
        self.said.0 = scene.story.first().map_or(0, |newest| newest.id);
        let said = find(&self.root, "#live")?.text_content().unwrap_or_default();
        if news.is_empty() && said.ends_with(&state) {
            return Ok(());
        }
        self.said.1 = now_ms;
        self.write("#live", &(news + &state))
    }
}
