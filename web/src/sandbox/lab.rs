//! The Lab drawer: the cluster's setup, further faults, injected bugs and the safety checks.

use super::menu;
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::render::checks;
use crate::render::vnode::VNode;
use crate::simulation::event::PauseWhen;
use crate::simulation::recipe::{Cluster, Recipe, Timing};
use crate::simulation::run::Run;
use crate::simulation::search::{self, Task};
use crate::view::builder;
use crate::view::scene::Scene;
use raft_kv_consensus::Extensions;
use raft_kv_sim::options::PLAYGROUND_NODES_MAX;
use web_sys::Element;
use web_sys::js_sys::Math;

/// The fields of a [`Timing`], in its order.
const TIMING_FIELDS: [&str; 4] = ["#timeout-min", "#timeout-max", "#heartbeat", "#latency"];

pub(super) struct Lab {
    root: Element,
    faults: Region,
    bugs: Region,
    checks: Region,
}

impl Lab {
    pub(super) fn new(root: Element) -> Result<Self> {
        let region = |selector| dom::find(&root, selector).map(Region::new);
        let option = |value, label| VNode::new("option").set("value", value).text(label);
        let targets = search::TARGETS.iter().map(|it| option(it.name, it.description));
        region("#search-target")?.show(targets.collect())?;
        let mut pauses = vec![option("", "never")];
        pauses.extend(PauseWhen::ALL.map(|(_, name, label)| option(name, label)));
        region("#pause-when")?.show(pauses)?;
        let sizes = (1..=PLAYGROUND_NODES_MAX).map(|it| VNode::new("option").text(it.to_string()));
        region("#nodes")?.show(sizes.collect())?;
        Ok(Self {
            faults: region("#faults")?,
            bugs: region("#bugs")?,
            checks: region("#checks")?,
            root,
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.root.matches(":popover-open").unwrap_or_default()
    }

    pub(super) fn draw(&mut self, run: &Run, scene: &Scene) -> Result {
        let fingerprint = format!("{:016x}", run.sim().trace_hash());
        dom::set_text(&dom::find(&self.root, "#fingerprint")?, &fingerprint);
        self.faults.show(menu::buttons(&scene.cluster_menu))?;
        self.bugs.show(checks::what_ifs(run.recipe().bug))?;
        self.checks.show(checks::list(&builder::checks::checks(run)))
    }

    /// Fills the setup fields from a run that was just opened.
    pub(super) fn show_setup(&self, run: &Run) -> Result {
        let options = run.sim().options();
        dom::set_value(&dom::find(&self.root, "#nodes")?, &options.nodes.to_string())?;
        let Timing { timeout_min, timeout_max, heartbeat, latency } = run.recipe().timing;
        for (field, ms) in TIMING_FIELDS.iter().zip([timeout_min, timeout_max, heartbeat, latency])
        {
            dom::set_value(&dom::find(&self.root, field)?, &ms.to_string())?;
        }
        // The seed of a test run determines its timing.
        dom::set_hidden(&dom::find(&self.root, "#lab-timing")?, options.faults.is_some())?;
        for name in ["paper", "raft-kv"] {
            let button = dom::find(&self.root, &format!("[data-action='protocol:{name}']"))?;
            dom::set_flag(&button, "aria-pressed", protocol(name) == Some(options.extensions))?;
        }
        dom::set_value(&dom::find(&self.root, "#seed")?, &options.seed.to_string())
    }

    /// The seed in the form, if it is a number.
    pub(super) fn seed(&self) -> Option<u64> {
        self.field("#seed").trim().parse().ok()
    }

    /// The timing in the form, if it is valid.
    pub(super) fn timing(&self) -> Option<Timing> {
        Timing::parse(&TIMING_FIELDS.map(|field| self.field(field)).join("-"))
    }

    /// A new recipe of the size in the form, with the `current` run's protocol, timing and bug.
    pub(super) fn recipe(&self, seed: u64, current: &Run) -> Recipe {
        let nodes = self.nodes();
        let is_swarm =
            current.recipe().cluster == Cluster::Swarm && current.sim().options().nodes == nodes;
        let cluster = if is_swarm { Cluster::Swarm } else { Cluster::Playground(nodes) };
        let &Recipe { extensions, timing, bug, .. } = current.recipe();
        Recipe { extensions, timing, bug, ..Recipe::new(seed, cluster) }
    }

    pub(super) fn search_task(&self, current: &Run) -> Option<Task> {
        let target = search::target(&self.field("#search-target"))?;
        Some(Task { target, nodes: self.nodes(), seed: random_seed(), bug: current.recipe().bug })
    }

    pub(super) fn show_search_status(&self, status: &str, is_searching: bool) -> Result {
        dom::set_text(&dom::find(&self.root, "#search-status")?, status);
        let label = if is_searching { "Stop" } else { "Search" };
        dom::set_text(&dom::find(&self.root, "#search")?, label);
        Ok(())
    }

    pub(super) fn pause_when(&self) -> Option<PauseWhen> {
        let chosen = self.field("#pause-when");
        PauseWhen::ALL.iter().find(|(_, name, _)| *name == chosen).map(|(when, ..)| *when)
    }

    fn nodes(&self) -> u64 {
        self.field("#nodes").parse().unwrap_or(PLAYGROUND_NODES_MAX)
    }

    fn field(&self, selector: &str) -> String {
        dom::find(&self.root, selector).map(|field| dom::value(&field)).unwrap_or_default()
    }
}

/// The extensions of the protocol with this name.
pub(super) fn protocol(name: &str) -> Option<Extensions> {
    match name {
        "paper" => Some(Extensions::NONE),
        "raft-kv" => Some(Extensions::default()),
        _ => None,
    }
}

/// A seed that is short enough to read aloud.
pub(super) fn random_seed() -> u64 {
    (Math::random() * 1e6) as u64
}
