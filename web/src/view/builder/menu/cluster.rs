//! Actions on the whole cluster.

use crate::simulation::run::Run;
use crate::view::query;
use crate::view::scene::menu::{Item, Menu};
use crate::view::scene::{Link, Machine, Node, Scene};
use raft_kv_consensus::Goal;
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::options::PLAYGROUND_NODES_MAX;
use raft_kv_sim::{Command, MessageAction};
use std::collections::BTreeSet;

/// The levels of message loss, in millionths.
const LOSS_LEVELS_PPM: [u32; 3] = [100_000, 300_000, 600_000];

/// The levels of extra delay, as multiples of the mean message delay.
const DELAY_LEVELS: [u32; 3] = [1, 4, 9];

/// The three main actions.
pub(crate) fn toolbar(scene: &Scene) -> Menu {
    let items = vec![
        crash(scene).with_action("crash").with_shortcut('L'),
        partition(scene).with_action("partition").with_shortcut('P'),
        heal(scene).with_action("heal").with_shortcut('H'),
    ];
    Menu { title: "Faults".to_owned(), items }
}

/// The other actions.
pub(crate) fn menu(run: &Run, scene: &Scene) -> Menu {
    let mut items = vec![
        Item::new("Custom partition", "Choose the nodes to separate from the rest", Vec::new())
            .with_action("group:")
            .with_shortcut('G')
            .require(scene.nodes.len() > 1, "Needs at least two nodes"),
        isolate_leader(scene).with_action("isolate-leader"),
        loss(run, scene).with_action("loss").with_shortcut('O'),
        delay(run, scene).with_action("delay").with_shortcut('Y'),
    ];
    let spare = run.sim().nodes().find(|node| !node.has_started()).map(raft_kv_sim::Node::id);
    if let Some(spare) = spare.filter(|id| id.0 <= PLAYGROUND_NODES_MAX) {
        items.extend(new_node(scene, spare));
    }
    Menu { title: "Cluster".to_owned(), items }
}

fn crash(scene: &Scene) -> Item {
    let (target, description) = match scene.leader() {
        Some(leader) => (Some(leader), "Crash the leader"),
        None => {
            let voter = scene.voters().find(|node| node.is_running());
            let any = scene.nodes.iter().find(|node| node.role.is_up());
            (voter.or(any), "Crash a running node")
        }
    };
    Item::new("Crash", description, target.iter().map(|node| Command::Crash(node.id)).collect())
        .require(target.is_some(), "All nodes are down")
}

fn partition(scene: &Scene) -> Item {
    let description = if scene.leader().is_some() {
        "Split the network, with the leader in the minority"
    } else {
        "Split the network in two"
    };
    let minority = minority(scene);
    let is_up = |id: &NodeId| scene.node(*id).is_some_and(|node| node.role.is_up());
    let separates_nodes = minority.iter().any(is_up)
        && scene.nodes.iter().any(|node| node.role.is_up() && !minority.contains(&node.id));
    Item::new("Partition", description, vec![Command::Split(minority)])
        .require(scene.sides.is_empty(), "The network is already partitioned. Heal it first")
        .require(separates_nodes, "Needs at least two running nodes")
}

/// The leader and as many other voters as leave a majority on the other side. Crashed voters are
/// taken first, so that the other side can elect a leader whenever that is possible.
fn minority(scene: &Scene) -> BTreeSet<NodeId> {
    let mut voters: Vec<&Node> = scene.voters().collect();
    let size = (voters.len().saturating_sub(1) / 2).max(1);
    let first = scene.leader().or(scene.voters().find(|node| node.role.is_up()));
    let Some(first) = first.map(|node| node.id) else { return BTreeSet::new() };
    // Prefer the nodes that follow the first in the ring.
    voters.retain(|node| node.id != first);
    let next = voters.partition_point(|node| node.id < first);
    voters.rotate_left(next);
    let (up, down): (Vec<&Node>, Vec<&Node>) = voters.iter().partition(|node| node.role.is_up());
    [first].into_iter().chain(down.iter().chain(&up).map(|node| node.id)).take(size).collect()
}

/// Each command becomes an event and a step, so commands without effect are left out.
fn heal(scene: &Scene) -> Item {
    let mut commands = Vec::new();
    if scene.links.iter().any(Link::has_faults) || scene.network.delay_ms > 0 {
        commands.push(Command::HealAll);
    }
    if scene.nodes.iter().any(|node| node.machine.paused) {
        commands.push(Command::ResumeAll);
    }
    if scene.nodes.iter().any(|node| !node.role.is_up()) {
        commands.push(Command::RestartAll);
    }
    if scene.network.loss_percent > 0 {
        commands.push(Command::Lose(None));
    }
    for &Node { id: node, machine, .. } in &scene.nodes {
        if machine.slow_disk || machine.hung_disk {
            commands.push(Command::SlowDisk { node, sync: None });
        }
        if machine.full_disk {
            commands.push(Command::FullDisk { node, is_full: false });
        }
        if machine.clock_ppm != Machine::HEALTHY.clock_ppm {
            commands.push(Command::SetClock { node, rate_ppm: 1_000_000 });
        }
    }
    for message in scene.messages.iter().filter(|message| message.held) {
        commands.push(Command::Message { id: message.id, action: MessageAction::Release });
    }
    // Otherwise a lost request would seem to hang in a healthy cluster, until the client times out.
    if scene.requests.iter().any(|request| request.lost) {
        commands.push(Command::Retry);
    }
    let has_effect = !commands.is_empty();
    Item::new("Heal", "Restart crashed nodes, and repair all links, disks and clocks", commands)
        .require(has_effect, "Nothing is broken")
}

fn isolate_leader(scene: &Scene) -> Item {
    let leader = scene.leader();
    let commands = leader.iter().map(|leader| Command::Split([leader.id].into())).collect();
    Item::new("Isolate the leader", "Cut all of the leader's links", commands)
        .require(scene.nodes.len() > 1, "Needs at least two nodes")
        .require(leader.is_some(), "Needs a leader")
}

fn loss(run: &Run, scene: &Scene) -> Item {
    let (_, current) = run.sim().network_degradation();
    let next = LOSS_LEVELS_PPM.into_iter().find(|level| *level > current);
    let label = level_label("Message loss", scene.network.loss_percent.into(), "%");
    let description = "Lose messages on all links: 10 %, 30 %, 60 %, then none";
    Item::new(&label, description, vec![Command::Lose(next)]).with_pressed(current > 0)
}

fn delay(run: &Run, scene: &Scene) -> Item {
    let (current, _) = run.sim().network_degradation();
    let levels = DELAY_LEVELS.map(|factor| query::delay_unit(run) * factor);
    let next = levels.into_iter().find(|level| *level > current).unwrap_or_default();
    let label = level_label("Network delay", scene.network.delay_ms, "ms");
    let description = "Make all messages take 2, 5 or 10 times as long, then normal again";
    Item::new(&label, description, vec![Command::Slow(next)]).with_pressed(!current.is_zero())
}

fn level_label(name: &str, level: u64, unit: &str) -> String {
    if level == 0 { name.to_owned() } else { format!("{name}: {level} {unit}") }
}

fn new_node(scene: &Scene, node: NodeId) -> [Item; 2] {
    let add = Item::new(
        &format!("Add node {node}"),
        "Start a new node, which catches up as a learner and then becomes a voter",
        vec![Command::Restart(node), Command::Add { node, goal: Goal::Vote }],
    );
    let start = Item::new(
        &format!("Start spare node {node}"),
        "Start a node outside the cluster, to add later or to replace a member",
        vec![Command::Restart(node)],
    );
    [
        add.with_action("add-node").require(scene.leader().is_some(), "Needs a leader"),
        start.with_action("start-node"),
    ]
}
