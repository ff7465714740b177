//! Draws the stage and the panels that the current step declares.

use super::lesson::{Panel, Task};
use super::player::{Phase, Player};
use super::{catalog, panels};
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::browser::timeline::TimelineView;
use crate::render::logs;
use crate::render::stage::StageOptions;
use crate::simulation::branches::Branches;
use crate::simulation::selection::Selection;
use crate::view::builder::{self, ViewOptions};
use crate::view::scene::Scene;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::linearizability::Outcome;
use raft_kv_sim::{Node, Sim};
use web_sys::Element;

/// The most entries that the narrow table of logs shows without scrolling.
const SHORT_LOG_MAX: u64 = 5;

/// Everything above the narrator that changes during an animation.
pub(super) struct Illustration {
    root: Element,
    stage: StageView,
    timeline: TimelineView,
    logs: Region,
    panels: Region,
    banner: Region,
}

impl Illustration {
    pub(super) fn new(root: &Element) -> Result<Self> {
        let region = |selector| dom::find(root, selector).map(Region::new);
        region("#logs-legend")?.show(logs::legend())?;
        Ok(Self {
            root: root.clone(),
            stage: StageView::new(&dom::find(root, "#stage")?)?,
            timeline: TimelineView::new(&dom::find(root, "#timeline")?)?,
            logs: region("#logs")?,
            panels: region("#lesson-panels")?,
            banner: region("#banner")?,
        })
    }

    /// Shows the parts that the step needs, and hides the others.
    pub(super) fn configure(&mut self, player: &Player) -> Result {
        let step = player.step();
        for (selector, is_shown) in [
            ("#panels", step.panels.iter().any(|panel| *panel != Panel::Timeline)),
            ("#logs-panel", step.panels.contains(&Panel::Logs)),
            ("#timeline", step.panels.contains(&Panel::Timeline)),
        ] {
            dom::set_hidden(&dom::find(&self.root, selector)?, !is_shown)?;
        }
        let lesson = player.lesson();
        dom::set_class(&self.root, "no-progress-markers", !lesson.mentions_follower_progress())?;
        self.stage.options = StageOptions {
            interactive: matches!(player.phase(), Phase::Waiting(Task::Node(_))),
            selectable_messages: !lesson.hides_protocol,
            names_messages: !lesson.hides_protocol,
            show_client: !lesson.hides_client,
            show_timers: !lesson.hides_protocol,
            show_terms: !lesson.hides_protocol,
            show_roles: !lesson.hides_protocol,
            spotlight: step.spotlight.clone(),
            spotlight_client: !step.spotlight.is_empty(),
            ..StageOptions::default()
        };
        self.timeline.reset();
        Ok(())
    }

    /// Draws the player's current moment.
    pub(super) fn draw(&mut self, player: &Player) -> Result {
        let (run, shown) = (player.run(), &player.step().panels);
        let is_playing = player.phase() == Phase::Playing;
        self.banner.show(panels::notices(run))?;
        self.panels.show(shown.iter().filter_map(|panel| panels::render(*panel, run)).collect())?;
        if shown.contains(&Panel::Timeline) {
            self.timeline.draw_run(&Branches::from(run.clone()), None, is_playing)?;
        }
        if player.lesson().hides_protocol {
            let running = run.sim().nodes().filter(|node| node.is_up());
            self.stage.options.captions =
                running.map(|node| (node.id(), panels::key_values(node).join(", "))).collect();
        } else {
            let watched = run.sim().watcher().node().map(|node| (node, "watch".to_owned()));
            self.stage.options.captions = Vec::from_iter(watched);
        }
        let selection = player.message().map(Selection::Message);
        let mut options = ViewOptions { selection, ..ViewOptions::DEFAULT };
        self.stage.measure(&mut options);
        // Short logs are easier to read in the few, wide columns of a narrow screen.
        let mut replicas = player.clip().end.sim().nodes().filter_map(Node::replica);
        options.narrow |= replicas.all(|it| it.raft().log().last_index().0 <= SHORT_LOG_MAX);
        dom::set_class(&self.root, "short-logs", options.narrow)?;
        let mut scene = builder::scene(run, &options);
        if catalog::core_course().iter().any(|lesson| lesson.name == player.lesson().name) {
            simplify_response(&mut scene, run.sim());
        }
        if shown.contains(&Panel::Logs) {
            self.logs.show(logs::draw(&scene, false))?;
        }
        self.stage.draw(scene, is_playing)
    }
}

/// Omits the revision and latency of the client's results, which the core course does not explain.
fn simplify_response(scene: &mut Scene, sim: &Sim) {
    for request in &mut scene.requests {
        let operation = sim.scripted_requests()[request.id as usize].operation;
        request.status = match operation.and_then(|it| sim.history()[it].result.as_ref()) {
            Some(Outcome::Written { .. }) => "Confirmed".to_owned(),
            Some(Outcome::Value { value, .. }) => format!("Returned {}", Abbreviated(value)),
            _ => continue,
        };
    }
}
