//! Formats a counterexample as readable lines.

use crate::explore::bounds::Bounds;
use crate::explore::cluster::Cluster;
use crate::explore::node::{Handling, Input, Node};
use crate::explore::space::Space;
use crate::explore::steps::Step;

/// Describes the steps from `root` along the fingerprints in `path`, and then the violating step.
pub(crate) fn trace(
    root: &Cluster,
    path: &[u64],
    space: &mut Space,
    bounds: &Bounds,
) -> Vec<String> {
    let nodes = &root.nodes[..usize::from(bounds.nodes)];
    let mut lines: Vec<String> =
        nodes.iter().map(|node| format!("   {}", summarize(space.node(*node)))).collect();
    let mut cluster = *root;
    let (mut steps, mut after) = (Vec::new(), Vec::new());
    for fingerprint in &path[1..] {
        cluster.steps(space, bounds, &mut steps);
        let found = steps.iter().find_map(|step| {
            cluster.successors(*step, space, bounds, &mut after).ok()?;
            let next = after.iter().find(|next| next.fingerprint(space, bounds) == *fingerprint)?;
            Some((*step, *next))
        });
        let (step, next) = found.expect("a visited state can be reached again");
        describe_step(&mut lines, &cluster, step, Some(&next), space);
        cluster = next;
    }
    // The replayed state may be a permutation of the original, so search for the violating step
    // again.
    cluster.steps(space, bounds, &mut steps);
    let breaks = |step: &&Step| cluster.successors(**step, space, bounds, &mut after).is_err();
    if let Some(step) = steps.iter().find(breaks) {
        describe_step(&mut lines, &cluster, *step, None, space);
    }
    lines
}

fn describe_step(
    lines: &mut Vec<String>,
    cluster: &Cluster,
    step: Step,
    next: Option<&Cluster>,
    space: &mut Space,
) {
    let number = 1 + lines.iter().filter(|line| !line.starts_with(' ')).count();
    let what = match step.input {
        Input::Deliver(packet) => {
            let packet = space.packets.get(packet);
            let kept = if step.duplicated { ", which also stays in flight" } else { "" };
            format!("receives from node {}: {}{kept}", packet.from, packet.message)
        }
        Input::Timeout => "is woken at its deadline".to_owned(),
        Input::LateWake => "is not woken at its deadline yet".to_owned(),
        Input::Pass(us) => format!("advances its clock by {us} us"),
        Input::Synced => "syncs its oldest write".to_owned(),
        Input::Crash { kept } => {
            format!("crashes and restarts, keeping {kept} unsynced writes")
        }
        Input::Write(value) => format!("is asked to write command {value}"),
        Input::Read(token) => format!("is asked to read ({token})"),
        Input::Snapshot => "compacts its log".to_owned(),
        Input::Change(node) => format!("is asked to add or remove node {node}"),
        Input::Replace { node, by } => {
            format!("is asked to replace node {node} with node {by}")
        }
        Input::Transfer(to) => format!("is asked to transfer leadership to node {to}"),
        Input::DiskFull(true) => "has a full disk".to_owned(),
        Input::DiskFull(false) => "has free disk space again".to_owned(),
        Input::Wipe => "loses its disk and restarts as a new incarnation".to_owned(),
        Input::Flush => "flushes its batched output".to_owned(),
    };
    let how = match step.handling {
        Handling::Immediate => "",
        Handling::SlowDisk => " (slow disk)",
        Handling::Batched => " (batched)",
    };
    lines.push(format!("{number}. node {} {what}{how}", step.node_index + 1));
    if let Ok((node, effects)) =
        space.execute(cluster.nodes[step.node_index], step.input, step.handling)
    {
        lines.extend(effects.events.iter().map(|event| format!("     {event}")));
        for packet in effects.sent {
            lines.push(format!("     sends to node {}: {}", packet.to, packet.message));
        }
        for read in effects.reads {
            lines.push(format!("     serves read {} at entry {}", read.token, read.index));
        }
        lines.push(format!("   {}", summarize(&node)));
    }
    for lost in next
        .into_iter()
        .flat_map(|next| cluster.net.packets().iter().filter(|p| !next.net.packets().contains(p)))
    {
        if Input::Deliver(*lost) != step.input {
            let packet = space.packets.get(*lost);
            lines.push(format!(
                "     lost, from {} to {}: {}",
                packet.from, packet.to, packet.message
            ));
        }
    }
}

/// A one-line summary of a node.
fn summarize(node: &Node) -> String {
    let raft = &node.raft;
    let log: Vec<String> = (raft.log().base().index.0..=raft.log().last_index().0)
        .filter_map(|index| raft.log().term_at(raft_kv_protocol::id::Index(index)))
        .map(|term| term.to_string())
        .collect();
    format!(
        "node {}: {} t{} vote {} log [{}] commit {} durable {} writes in flight {}",
        node.id(),
        raft.role_name(),
        raft.term(),
        raft.vote().map_or("-".to_owned(), |vote| vote.to_string()),
        log.join(" "),
        raft.commit_index(),
        raft.log().durable(),
        node.disk.in_flight.len(),
    )
}
