//! Draws the Sandbox.

use super::challenge::{Control, Verdict, panel};
use super::headline::Headline;
use super::lab::Lab;
use super::menu::{self, Popover};
use super::player::Player;
use crate::browser::dom::{self, Result};
use crate::browser::notice;
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::browser::timeline::TimelineView;
use crate::render::{self, format::seconds};
use crate::simulation::playback::typical_latency_us;
use crate::view::options::ViewOptions;
use crate::view::scene::{Scene, SideClients};
use crate::view::{builder, narration};
use web_sys::Element;

/// A message that crosses the stage in less than three frames cannot be followed.
const VISIBLE_FLIGHT_MS_MIN: f64 = 50.0;

/// The length of the event list. Laying out a longer one dominates the cost of a seek.
const EVENTS_MAX: usize = 30;

/// During playback, each part is drawn once in this many frames.
const FRAMES_PER_ROUND: usize = 8;

/// The views of the details card, by their names in actions and links.
const PANELS: [&str; 4] = ["events", "client", "rules", "inspector"];

/// Why the screen is drawn.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cause {
    /// The user did something, or playback stopped. Everything is drawn.
    Input,
    /// Playback advanced. The stage is drawn, and at most one other part, to keep frames short.
    Frame,
}

#[derive(Clone, Copy)]
enum Part {
    Headline,
    Logs,
    Details,
    Controls,
    Timeline,
}

/// The timeline comes first, because it measures its container.
const PARTS: [Part; 5] =
    [Part::Timeline, Part::Headline, Part::Logs, Part::Details, Part::Controls];

pub(super) struct Screen {
    root: Element,
    pub(super) stage: StageView,
    pub(super) timeline: TimelineView,
    pub(super) popover: Popover,
    pub(super) lab: Lab,
    headline: Headline,
    regions: Regions,
    /// One of [`PANELS`].
    panel: &'static str,
    /// The last frame's position in its round, and so the index of the part that it drew, if any.
    turn: usize,
}

struct Regions {
    banner: Region,
    challenge: Region,
    challenges: Region,
    senders: Region,
    advice: Region,
    side_options: Region,
    toolbar: Region,
    logs: Region,
    details: Region,
    branches: Region,
}

impl Screen {
    pub(super) fn new(root: Element) -> Result<Self> {
        let find = |selector| dom::find(&root, selector);
        let region = |selector| find(selector).map(Region::new);
        region("#log-legend")?.show(render::logs::legend())?;
        Ok(Self {
            stage: StageView::new(&find("#stage")?)?,
            timeline: TimelineView::new(&find("#timeline")?)?,
            popover: Popover::new(find("#menu")?),
            lab: Lab::new(find("#lab")?)?,
            headline: Headline::default(),
            regions: Regions {
                banner: region("#bug-banner")?,
                challenge: region("#challenge")?,
                challenges: region("#challenge-list")?,
                senders: region("#senders")?,
                advice: region("#advice")?,
                side_options: region("#side")?,
                toolbar: region("#toolbar")?,
                logs: region("#logs")?,
                details: region("#details")?,
                branches: region("#branches")?,
            },
            panel: PANELS[0],
            turn: 0,
            root,
        })
    }

    /// Prepares for a run that was just opened.
    pub(super) fn reset(&mut self, player: &Player) -> Result {
        self.headline = Headline::default();
        self.popover.is_open = false;
        self.timeline.reset();
        let challenge = player.attempt.as_ref().map(|attempt| attempt.challenge);
        let has_client = challenge.is_none_or(|it| it.controls.contains(&Control::Client));
        dom::set_class(&self.root, "in-challenge", challenge.is_some())?;
        dom::set_class(&self.root, "without-client", !has_client)?;
        self.stage.options.show_client = has_client || !player.run().sim().history().is_empty();
        self.lab.show_setup(player.run())
    }

    pub(super) fn panel(&self) -> &'static str {
        self.panel
    }

    /// Switches the details card to a panel. An unknown name is ignored.
    pub(super) fn set_panel(&mut self, name: &str) {
        self.panel = PANELS.into_iter().find(|panel| *panel == name).unwrap_or(self.panel);
    }

    pub(super) fn draw(&mut self, player: &Player, cause: Cause) -> Result {
        let (run, playback) = (player.run(), &player.playback);
        let flight_ms = typical_latency_us(run) as f64 / 1_000.0 / playback.speed.factor();
        let mut options = ViewOptions {
            selection: player.selection,
            fast: playback.is_playing() && flight_ms < VISIBLE_FLIGHT_MS_MIN,
            ..ViewOptions::DEFAULT
        };
        self.stage.measure(&mut options);
        self.stage.options.names_messages = !playback.is_playing();
        let mut scene = builder::scene(run, &options);
        if let Some(attempt) = &player.attempt {
            for menu in [&mut scene.toolbar, &mut scene.selection_menu] {
                menu.items.retain(|it| it.commands.iter().all(|it| attempt.challenge.allows(it)));
            }
            scene.side_clients = SideClients::default();
        }
        self.turn = (self.turn + 1) % FRAMES_PER_ROUND;
        let is_outdated = self.headline.follow(&scene);
        let parts = if cause == Cause::Input {
            &PARTS[..]
        } else if is_outdated {
            &[Part::Headline]
        } else {
            PARTS.get(self.turn..=self.turn).unwrap_or_default()
        };
        for part in parts {
            match part {
                Part::Headline => self.draw_headline(player, &scene, cause)?,
                Part::Logs => self.regions.logs.show(render::logs::draw(&scene, true))?,
                Part::Details => self.draw_details(player, &scene, &options)?,
                Part::Controls => self.draw_controls(player, &scene)?,
                Part::Timeline => self.draw_timeline(player)?,
            }
        }
        self.stage.draw(scene, playback.is_playing())?;
        self.popover.draw(&self.stage)
    }

    /// Draws the current challenge, and the list of all with the `solved` ones marked.
    pub(super) fn draw_challenge(
        &mut self,
        player: &Player,
        verdict: Option<Verdict>,
        solved: &[&str],
    ) -> Result {
        let card = (player.attempt.as_ref().zip(verdict))
            .map(|(attempt, verdict)| panel::card(attempt, verdict, player.playback.is_playing()));
        self.regions.challenge.show(card.unwrap_or_default())?;
        self.regions.challenges.show(panel::list(solved))
    }

    fn draw_headline(&mut self, player: &Player, scene: &Scene, cause: Cause) -> Result {
        let banner = builder::checks::banner(player.run());
        self.regions.banner.show(render::checks::banner(banner.as_ref()))?;
        let (now_ms, is_input) = (dom::now_ms(), cause == Cause::Input);
        let element = self.find("#headline")?;
        let text = self.headline.update(narration::headline(scene), now_ms, is_input);
        dom::set_text(&element, &narration::bind_numbers(text));
        if self.timeline.is_dragging() {
            return Ok(());
        }
        let text =
            self.headline.announcement(scene, now_ms, player.playback.is_playing(), is_input);
        text.map_or(Ok(()), |text| notice::announce(&text))
    }

    fn draw_details(&mut self, player: &Player, scene: &Scene, options: &ViewOptions) -> Result {
        if self.panel == "inspector" && player.selection.is_none() {
            self.panel = PANELS[0];
        }
        for panel in PANELS {
            let button = self.find(&format!("#show-{panel}"))?;
            dom::set_flag(&button, "aria-pressed", panel == self.panel)?;
        }
        dom::set_hidden(&self.find("#show-inspector")?, player.selection.is_none())?;
        dom::set_hidden(&self.find("#client-forms")?, self.panel != "client")?;
        dom::set_attribute(&self.root, "data-panel", self.panel)?;
        self.regions.details.show(match self.panel {
            "client" => render::requests::draw(&scene.requests),
            "inspector" => builder::inspector::inspect(player.run(), options)
                .map_or_else(Vec::new, |inspector| render::inspector::draw(&inspector)),
            "rules" => render::rules::draw(&builder::rules::rules(player.run(), player.selection)),
            // Votes and other details are listed in the inspector of their node.
            _ => render::events::draw(&builder::events::key_events(player.run(), EVENTS_MAX)),
        })
    }

    fn draw_controls(&mut self, player: &Player, scene: &Scene) -> Result {
        let (run, playback) = (player.run(), &player.playback);
        self.regions.senders.show(render::requests::buttons(&scene.side_clients))?;
        self.regions.advice.show(render::requests::advice(&scene.side_clients))?;
        self.regions.side_options.show(render::requests::side_options(&scene.side_clients))?;
        self.regions.toolbar.show(menu::buttons(&scene.toolbar))?;
        dom::set_flag(&self.find("#play")?, "data-playing", playback.is_playing())?;
        let (slider, speed) = (self.find("#speed")?, playback.speed.to_string());
        dom::set_value(&slider, &playback.speed.notch().to_string())?;
        dom::set_attribute(&slider, "aria-valuetext", &speed)?;
        let label = if playback.is_hurrying(run) { "skipping" } else { &speed };
        dom::set_text(&self.find("#speed-label")?, label);
        let clock = self.find("#clock")?;
        dom::set_text(&clock, &format!("{} s", seconds(scene.now)));
        dom::set_attribute(&clock, "data-events", &scene.event_count.to_string())?;
        dom::set_attribute(&clock, "data-trace-hash", &format!("{:016x}", run.sim().trace_hash()))?;
        if self.lab.is_open() { self.lab.draw(run, scene) } else { Ok(()) }
    }

    fn draw_timeline(&mut self, player: &Player) -> Result {
        self.timeline.draw_run(&player.branches, player.selection, player.playback.is_playing())?;
        let branches = self.timeline.timeline().map(render::branches::draw);
        self.regions.branches.show(branches.unwrap_or_default())
    }

    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.root, selector)
    }
}
