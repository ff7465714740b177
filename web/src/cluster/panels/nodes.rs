//! The table of nodes.

use crate::cluster::model::format;
use crate::cluster::model::state::{ClusterState, Fault, Member};
use crate::render::format::term_class;
use crate::render::vnode::VNode;
use raft_core::raft::readiness::NotReady;
use raft_core::time::Instant;

/// One table row per member.
pub fn rows(state: &ClusterState, now: Instant) -> Vec<VNode> {
    state.members.iter().map(|member| row(state, member, now)).collect()
}

fn row(state: &ClusterState, member: &Member, now: Instant) -> VNode {
    let cell = |text: Option<String>| VNode::new("td").text(text.unwrap_or_else(|| "–".into()));
    let (role, term) = state.role(member);
    let is_known = member.status.is_some()
        || (state.is_observed() && (state.leader.is_some() || !state.is_connecting));
    let role_name = match role {
        _ if !is_known => "unknown",
        _ if role.is_up() && !member.is_voter => "learner",
        _ => role.name(),
    };
    let badge = format!("badge {role_name} {}", term_class(term.unwrap_or_default()));
    let silence = member.last_contact.or(member.lost_at.map(|at| now - at)).filter(|_| is_known);
    let role_cell = VNode::new("td")
        .child(VNode::of("span", "role-name").text(role_name))
        .children(remark(member).map(|text| VNode::new("span").text(format!(" · {text}"))));
    VNode::of("tr", if is_known && member.fault.is_some() { "faulty" } else { "" })
        .key(member.id.0)
        .set("data-node", member.id.to_string())
        .set("data-role", role_name)
        .child(VNode::new("td").child(VNode::of("span", badge).text(member.id.to_string())))
        .child(cell(Some(format::truncate(member.address))))
        .child(role_cell)
        .child(cell(term.map(|term| term.to_string())))
        .child(cell(member.lag.filter(|_| is_known).map(format::integer)))
        .child(cell(silence.map(|silence| format::duration(silence) + " ago")))
}

fn remark(member: &Member) -> Option<&'static str> {
    Some(match (member.fault, member.status) {
        (Some(Fault::CutOff), _) => "cut off",
        (Some(Fault::NoData), _) => "no data",
        (Some(Fault::DiskFull), _) => "disk full",
        (Some(Fault::DiskHung), _) => "disk hung",
        (Some(Fault::Diverged), _) => "diverged",
        (None, None) => "seen by its peers only",
        (None, Some(status)) if status.not_ready.contains(&NotReady::CatchingUp) => "catching up",
        (Some(Fault::Unreachable) | None, _) => return None,
    })
}
