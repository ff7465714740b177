//! The table of nodes.

use crate::cluster::model::node_history::NodeHistories;
use crate::cluster::model::{format, roles};
use crate::render::format::term_class;
use crate::render::vnode::VNode;
use raft_kv_admin::health::{ClusterState, Fault, Member};
use raft_kv_consensus::NotReady;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// One table row per member. A row opens its node's details, and the `selected` one closes them.
pub fn rows(
    state: &ClusterState,
    history: &NodeHistories,
    now: Instant,
    selected: Option<NodeId>,
) -> Vec<VNode> {
    let rows = state.members.iter().map(|member| {
        let lost_at = history.lost_contact_at(state.reference.node, member.id);
        row(state, member, lost_at.map(|at| now - at), selected == Some(member.id))
    });
    rows.collect()
}

fn row(state: &ClusterState, member: &Member, lost: Option<Duration>, is_selected: bool) -> VNode {
    let path =
        if is_selected { "cluster".to_owned() } else { format!("cluster/node/{}", member.id) };
    let link = VNode::new("a").set("href", format!("#{path}")).flag("aria-current", is_selected);
    let cell = |text: Option<String>| VNode::new("td").text(text.unwrap_or_else(|| "–".into()));
    let (role, term) = roles::present(state, member);
    let is_known = member.status.is_some()
        || (state.is_observed() && (state.leader.is_some() || !state.is_connecting));
    let role_name = match role {
        _ if !is_known => "unknown",
        _ if role.is_up() && !member.is_voter => "learner",
        _ => role.name(),
    };
    let badge = format!("badge {role_name} {}", term_class(term.unwrap_or_default()));
    let silence = member.last_contact.or(lost).filter(|_| is_known);
    let role_cell =
        VNode::new("td").child(VNode::of("span", "role-name").text(role_name)).children(
            remark(member)
                .filter(|_| is_known)
                .map(|text| VNode::new("span").text(format!(" · {text}"))),
        );
    VNode::of(
        "tr",
        if is_known && member.fault.is_some_and(Fault::is_loss) { "faulty" } else { "" },
    )
    .key(member.id.0)
    .set("data-node", member.id.to_string())
    .set("data-role", role_name)
    .set("data-action", format!("open:{path}"))
    .child(VNode::new("td").child(VNode::of("span", badge).text(member.id.to_string())))
    .child(VNode::new("td").child(link.text(format::truncate(member.address))))
    .child(role_cell)
    .child(cell(term.filter(|_| is_known).map(|term| term.to_string())))
    .child(cell(member.lag.filter(|_| is_known).map(format::integer)))
    .child(cell(silence.map(|silence| format::duration(silence) + " ago")))
}

fn remark(member: &Member) -> Option<&'static str> {
    Some(match member.fault? {
        Fault::Unreachable => return None,
        Fault::CutOff => "cut off",
        Fault::NoData => "no data",
        Fault::Foreign => "another cluster",
        Fault::DiskFull => "disk full",
        Fault::DiskHung => "disk hung",
        Fault::Held(_) => "held",
        Fault::NotReady(NotReady::CatchingUp) => "catching up",
        Fault::NotReady(_) | Fault::ApplyStalled => "not ready",
        Fault::Unknown => "health unknown",
    })
}
