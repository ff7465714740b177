//! The busiest clients, as in `raft-cli top`.

use crate::cluster::model::clients::Clients;
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::health::{ClusterState, list_nodes};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::time::Instant;

const ROWS_MAX: usize = 20;

/// One table row per node, user and address, the heaviest first.
pub fn rows(clients: &Clients, now: Instant) -> Vec<VNode> {
    let rows = clients.busiest(now).into_iter().take(ROWS_MAX).map(|(node, rates)| {
        let user = match &rates.user {
            Some(user) => format::truncate(&escape::key(user.as_bytes())),
            None if rates.needs_login => "no log-in".to_owned(),
            None => "anonymous".to_owned(),
        };
        let client = VNode::new("td")
            .child(VNode::new("bdi").text(user))
            .child(VNode::of("span", "muted").text(format::truncate(&rates.address)));
        let figures = [
            node.to_string(),
            format::integer(rates.requests),
            format::bytes(rates.received_bytes as f64),
            format::bytes(rates.sent_bytes as f64),
            format::integer(rates.work),
            format::integer(rates.refusals),
            format::integer(rates.watches),
            format::bytes(rates.memory_bytes as f64),
        ];
        VNode::new("tr").child(client).children(figures.map(|text| VNode::new("td").text(text)))
    });
    rows.collect()
}

/// What the table lacks, or an empty string.
pub fn remark(clients: &Clients, state: Option<&ClusterState>, now: Instant) -> String {
    let members = state.into_iter().flat_map(|state| &state.members).map(|member| member.id);
    let missing = members.filter(|node| clients.of(*node, now).is_none());
    match (&clients.refusal, list_nodes(missing)) {
        (Some(Error::Auth { .. }), _) => "Only a user with the role root may see this.".to_owned(),
        (Some(error), _) => {
            format!("A node has refused: {}.", format::truncate(&error.to_string()))
        }
        (None, Some(nodes)) => format!("No figures yet from {nodes}."),
        (None, None) => String::new(),
    }
}
