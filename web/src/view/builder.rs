//! Builds the scene from a run at its current moment.

pub mod checks;
pub mod events;
pub mod inspector;
mod logs;
mod menu;
pub mod message;
mod message_fields;
mod message_text;
mod network;
mod node;
mod requests;
pub mod rules;
mod side_clients;
pub mod timeline;

pub use crate::view::options::ViewOptions;

use crate::simulation::record::newest;
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::layout::Layout;
use crate::view::scene::menu::Menu;
use crate::view::scene::{Node, Outlook, Scene, SideClients};
use crate::view::{election, query};
use raft_kv_consensus::Body;
use raft_kv_sim::{Endpoint, Flight, Sim};

/// The maximum number of events in a scene.
pub(crate) const EVENTS_MAX: usize = 120;

/// Builds the scene for the run's current moment.
pub fn scene(run: &Run, options: &ViewOptions) -> Scene {
    let sim = run.sim();
    let members = query::configuration(run);
    let sides = network::sides(sim, members);
    let ids: Vec<_> = query::started_nodes(sim).map(raft_kv_sim::Node::id).collect();
    let layout = Layout::new(&ids, options.viewport, &|from, to| sim.is_cut(from, to));
    let nodes: Vec<Node> = query::started_nodes(sim)
        .map(|node| node::build(run, options, &layout, members, node))
        .collect();
    let mut scene = Scene {
        now: sim.now(),
        links: network::links(sim, options, &layout),
        network: network::degradation(sim.network_degradation()),
        sides,
        joint: members.and_then(query::joint),
        extensions: sim.options().extensions,
        is_network_too_slow: is_network_too_slow(sim),
        is_unsafe: sim.violation().is_some(),
        outlook: outlook(sim),
        messages: message::build(sim, options, &layout),
        selected_message: match options.selection {
            Some(Selection::Message(id)) => message::details(sim, id),
            _ => None,
        },
        logs: logs::build(run, options, &nodes),
        requests: Vec::new(),
        side_clients: SideClients::default(),
        preferred_node: sim.preferred_node(),
        events: newest(query::past_events(run), EVENTS_MAX, &|_| true),
        selection: options.selection,
        toolbar: Menu::default(),
        cluster_menu: Menu::default(),
        selection_menu: Menu::default(),
        violation: failure_headline(run),
        finished: run.next_at().is_none() && sim.options().faults.is_some(),
        event_count: sim.counters().events,
        nodes,
        layout,
    };
    // These parts depend on the rest of the scene.
    scene.requests = requests::build(run, &scene);
    scene.side_clients = side_clients::build(run, &scene);
    scene.toolbar = menu::cluster::toolbar(&scene);
    scene.cluster_menu = menu::cluster::menu(run, &scene);
    scene.selection_menu = menu::for_selection(run, &scene).unwrap_or_default();
    scene
}

/// The headline of a run that a failed check has ended. If a bug is on, its banner has the details.
fn failure_headline(run: &Run) -> Option<String> {
    let finding = checks::finding(run.sim()).filter(|finding| finding.is_final)?;
    Some(if run.recipe().bug.is_some() {
        "The run has stopped. Rewind to see what led to this.".to_owned()
    } else {
        format!("{} {}", finding.title, finding.detail)
    })
}

fn is_network_too_slow(sim: &Sim) -> bool {
    let (options, (extra_delay, _)) = (sim.options(), sim.network_degradation());
    let round_trip = 2 * (options.network.delay_max + extra_delay);
    options.timing.heartbeat_interval + round_trip >= options.timing.election_timeout_min
}

fn outlook(sim: &Sim) -> Outlook {
    let mut running = sim.nodes().filter(|node| !node.is_paused());
    if running.any(|node| node.is_leader() || election::could_win(sim, node.id())) {
        Outlook::Open
    } else if sim.flights().any(|flight| will_deliver_entries(sim, flight)) {
        Outlook::EntriesInFlight
    } else {
        Outlook::Deadlocked
    }
}

fn will_deliver_entries(sim: &Sim, flight: &Flight) -> bool {
    let Some(Body::AppendEntries { entries, .. }) = query::raft_body(flight) else { return false };
    let is_blocked = flight.lost || flight.held || query::is_on_cut_link(sim, flight);
    !entries.is_empty()
        && !is_blocked
        && sim.nodes().any(|node| Endpoint::Node(node.id()) == flight.to && node.is_up())
}
