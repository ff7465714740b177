//! The details of one node.

use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::health::{ClusterState, capitalize};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::bundle::Diagnostics;

/// A heading and a list of facts, or the reason why there are none.
pub fn draw(state: Option<&ClusterState>, id: NodeId) -> Vec<VNode> {
    let back = VNode::of("a", "button small").set("href", "#cluster").text("Whole cluster");
    let heading = VNode::of("div", "row").child(VNode::new("h2").text(format!("Node {id}")));
    let member = state.and_then(|state| state.members.iter().find(|member| member.id == id));
    let note = |text: String| VNode::new("p").text(text);
    let body = match member.map(|it| (it.status.zip(it.diagnostics), it.error)) {
        Some((Some((status, diagnostics)), _)) => {
            let facts = facts(status, diagnostics).into_iter().map(|(name, value)| {
                let value = VNode::new("dd").text(value.unwrap_or_else(|| "unknown".to_owned()));
                VNode::new("div").child(VNode::new("dt").text(name)).child(value)
            });
            let reasons = status.not_ready.iter().map(|it| note(capitalize(&format!("{it}."))));
            reasons.chain([VNode::new("dl").children(facts)]).collect()
        }
        Some((None, Some(error))) => {
            vec![note(format!("This node does not report: {}.", format::truncate(error)))]
        }
        Some((None, None)) => vec![note("This node has not reported its details.".to_owned())],
        None => vec![note("No member with this ID is known.".to_owned())],
    };
    [heading.child(back)].into_iter().chain(body).collect()
}

fn facts(status: &Status, diagnostics: &Diagnostics) -> Vec<(&'static str, Option<String>)> {
    let Diagnostics { now, settings, requests, failed_requests, .. } = diagnostics;
    let (resources, size) = (&status.resources, |bytes: u64| format::bytes(bytes as f64));
    let of = |part, whole| format!("{} of {}", format::integer(part), format::integer(whole));
    let expires_at = diagnostics.certificates.iter().map(|it| it.expires_at).min();
    let certificate = match expires_at {
        None => "no TLS".to_owned(),
        Some(at) if at <= *now => "expired".to_owned(),
        Some(at) => format!("expires in {}", format::duration(at - *now)),
    };
    let round_trip = diagnostics.peers.iter().filter_map(|peer| peer.round_trip_us).max();
    let mut facts = vec![
        ("Version", Some(format::truncate(&settings.version))),
        ("Uptime", Some(format::duration(*now - diagnostics.started_at))),
        ("Memory", diagnostics.resident_bytes.map(size)),
        ("Free disk", resources.disk_free_bytes.map(size)),
        ("Certificate", Some(certificate)),
        ("Connections", Some(of(resources.connections, resources.connections_max))),
        ("Watches", Some(format::integer(status.store.watches))),
        ("Failed requests", Some(of(*failed_requests, *requests))),
        ("Applied entries", Some(of(status.applied_index.0, status.commit_index.0))),
    ];
    if !diagnostics.peers.is_empty() {
        facts.push(("Slowest peer", round_trip.map(|us| format::number(us as f64 / 1e3) + " ms")));
    }
    facts
}
