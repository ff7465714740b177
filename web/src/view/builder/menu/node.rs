//! Actions on one node.

use super::group::{crash_or_restart, isolate_or_reconnect};
use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::simulation::selection::Group;
use crate::view::query::{self, HUNG_SYNC};
use crate::view::scene::menu::{Item, Menu};
use crate::view::scene::{Membership, Node, Scene};
use raft_kv_consensus::Goal;
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::Command;

/// The rate of a fast clock, in millionths: fast enough to be obvious.
const FAST_CLOCK_PPM: u32 = 4_000_000;

/// The rate of a slow clock, in millionths: slow enough for a read lease to outlast an election.
const SLOW_CLOCK_PPM: u32 = 100_000;

pub(super) fn menu(run: &Run, scene: &Scene, node: &Node) -> Menu {
    let (id, group) = (node.id, Group::of([node.id]));
    let mut common = vec![crash_or_restart(scene, group), isolate_or_reconnect(scene, group)];
    let mut advanced = Vec::new();
    if node.role.is_up() {
        common.extend([pause_or_resume(node), time_out(node)]);
        advanced.extend([make_leader(scene, node), snapshot(run, id)]);
        advanced.extend(clock_faults(node));
        advanced.extend(disk_faults(run, node));
    }
    if node.role.is_up() || scene.preferred_node == Some(id) {
        common.push(prefer(scene, id));
    }
    advanced.push(wipe(run, id));
    // A node that is not a voter yet is mostly selected in order to add or promote it.
    let section = if node.membership == Membership::Voter { &mut advanced } else { &mut common };
    section.extend(membership_changes(scene, node));
    advanced.push(
        Item::new("Select more nodes", "Start a group with this node", Vec::new())
            .with_action(&format!("group:{group}"))
            .with_shortcut('G')
            .require(scene.nodes.len() > 1, "There are no other nodes"),
    );
    Menu::new(format!("Node {id}"), common, advanced)
}

fn pause_or_resume(node: &Node) -> Item {
    let item = if node.machine.paused {
        Item::new("Resume node", "Let the process continue", vec![Command::Resume(node.id)])
    } else {
        let description = "Suspend the process, as in a long garbage collection. Messages queue up";
        Item::new("Pause node", description, vec![Command::Pause(node.id)])
    };
    item.with_shortcut('Z')
}

fn require_eligible(item: Item, node: &Node) -> Item {
    item.require(node.role != Role::Leader, "This node is already a leader")
        .require(node.membership == Membership::Voter, "Only a voter can become leader")
}

fn time_out(node: &Node) -> Item {
    let description = "Expire the node's election timeout (§5.2)";
    let item = Item::new("Time out now", description, vec![Command::FireTimer(node.id)]);
    require_eligible(item.with_shortcut('T'), node)
        .require(node.timer_us.is_some(), "This node cannot start an election now")
}

fn make_leader(scene: &Scene, node: &Node) -> Item {
    let description = "Transfer leadership to this node (thesis §3.10)";
    let item = Item::new("Make leader", description, vec![Command::Transfer(Some(node.id))]);
    require_eligible(item, node).require(scene.leader().is_some(), "Needs a leader")
}

fn prefer(scene: &Scene, id: NodeId) -> Item {
    Item::toggle(
        "Send requests here",
        "The client tries this node first, instead of a random one",
        scene.preferred_node == Some(id),
        [Some(id), None].map(Command::PreferNode),
    )
}

fn snapshot(run: &Run, id: NodeId) -> Item {
    let has_new_entries = (query::node(run.sim(), id).and_then(raft_kv_sim::Node::replica))
        .is_some_and(|replica| replica.applied_index() > replica.raft().snapshot_last().index);
    let description = "Save the state machine to disk, and compact the log (§7)";
    Item::new("Take snapshot", description, vec![Command::Snapshot(id)])
        .require(has_new_entries, "No new entries have been applied")
}

fn clock_faults(&Node { id: node, machine, .. }: &Node) -> [Item; 2] {
    let commands = |rate| [rate, 1_000_000].map(|rate_ppm| Command::SetClock { node, rate_ppm });
    let (slow, fast) = (commands(SLOW_CLOCK_PPM), commands(FAST_CLOCK_PPM));
    [
        Item::toggle("Slow clock", "Timers run 10 times slower", machine.has_slow_clock(), slow),
        Item::toggle("Fast clock", "Timers run 4 times faster", machine.has_fast_clock(), fast),
    ]
}

fn disk_faults(run: &Run, &Node { id: node, machine, .. }: &Node) -> [Item; 3] {
    let commands = |sync| [Some(sync), None].map(|sync| Command::SlowDisk { node, sync });
    let (slow, hung) = (commands(query::delay_unit(run) * 8), commands(HUNG_SYNC));
    let full = [true, false].map(|is_full| Command::FullDisk { node, is_full });
    [
        Item::toggle("Slow disk", "Each fsync takes 4 round trips", machine.slow_disk, slow),
        Item::toggle("Hung disk", "Each fsync blocks for a minute", machine.hung_disk, hung),
        Item::toggle("Full disk", "The node cannot store new writes", machine.full_disk, full),
    ]
}

fn wipe(run: &Run, id: NodeId) -> Item {
    let description = "Erase the node's data. It cannot vote again until it has caught up";
    let reason = "A majority must keep its data, with no membership change in progress";
    Item::new("Wipe disk", description, vec![Command::Wipe(id)])
        .require(run.sim().may_wipe(id), reason)
}

fn membership_changes(scene: &Scene, &Node { id: node, membership, .. }: &Node) -> Vec<Item> {
    let change = |label: &str, description, command| {
        Item::new(label, description, vec![command])
            .require(scene.leader().is_some(), "Needs a leader")
    };
    let remove = change("Remove", "Remove the node from the cluster (§6)", Command::Remove(node));
    match membership {
        Membership::NonMember => vec![
            change(
                "Add as voter",
                "The node catches up as a learner, and then becomes a voter (thesis §4.2.1)",
                Command::Add { node, goal: Goal::Vote },
            ),
            change(
                "Add as learner",
                "The node receives the log, but does not vote until you promote it",
                Command::Add { node, goal: Goal::Stay },
            ),
        ],
        Membership::Learner => {
            let description = "Make the learner a voter, if it has caught up (thesis §4.2.1)";
            vec![change("Promote", description, Command::Promote(node)), remove]
        }
        Membership::Voter => {
            let mut items = vec![remove.require(scene.nodes.len() > 1, "There are no other nodes")];
            let is_spare =
                |node: &&Node| node.membership == Membership::NonMember && node.role.is_up();
            if let Some(&Node { id: by, .. }) = scene.nodes.iter().find(is_spare) {
                items.push(change(
                    &format!("Replace with node {by}"),
                    "The new node catches up, and joint consensus then swaps the two (§6)",
                    Command::Replace { node, by },
                ));
            }
            items
        }
    }
}
