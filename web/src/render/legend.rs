//! The legend of the message symbols.

use crate::render::shapes;
use crate::render::vnode::VNode;
use crate::simulation::message::MessageKind::{self, *};

const ITEMS: [(MessageKind, Option<bool>, &str, &str); 11] = [
    (Vote, None, "RequestVote", "A candidate requests a vote"),
    (Vote, Some(true), "Vote granted", "The node votes for the candidate"),
    (Vote, Some(false), "Vote rejected", "The node does not vote for the candidate"),
    (Append(2), None, "AppendEntries", "The leader replicates this many entries"),
    (Append(2), Some(true), "Ack", "The follower has stored the entries"),
    (Append(2), Some(false), "Rejection", "The follower has not stored the entries"),
    (Heartbeat, None, "Heartbeat", "AppendEntries without entries"),
    (Forward, None, "Client request", "A read or a write"),
    (PreVote, None, "PreVote", "A node checks whether it could win an election"),
    (Snapshot, None, "InstallSnapshot", "The whole state, for a follower that is far behind"),
    (TimeoutNow, None, "TimeoutNow", "The leader transfers its leadership"),
];

/// A list of the message symbols with their names.
pub fn messages() -> Vec<VNode> {
    let items = ITEMS.iter().map(|&(kind, reply, name, description)| {
        let icon = VNode::of("svg", if kind == Forward { "term-0" } else { "term-1" })
            .set("viewBox", "-13 -13 26 26")
            .set("aria-hidden", "true")
            .children(shapes::message(kind, reply));
        VNode::new("li").set("title", description).child(icon).child(VNode::new("span").text(name))
    });
    vec![VNode::of("ul", "message-legend").children(items)]
}
