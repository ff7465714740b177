//! Has a running node decide again whenever it has heard more.

use crate::api::Api;
use crate::node::{Exit, inquiry, refusal};
use raft_kv_protocol::id::ClusterId;
use raft_kv_replica::startup::{Answer, Decision};
use std::future::pending;
use tracing::info;

/// Resolves when the node, which has `started` with this decision, must restart or stop.
pub(super) async fn run(api: &Api, started: &Decision) -> Exit {
    let Api { settings, transport, inbox, restore_orders, .. } = api;
    let options = &settings.options;
    let mut news = transport.fencing.subscribe();
    let mut dialed_by = transport.rejected_cluster.subscribe();
    let mut awaited = None;
    let mut decision = started.clone();
    loop {
        if let Decision::Wait(present) = &decision
            && awaited.replace(present.clone()).as_ref() != Some(present)
        {
            info!("{}", refusal::awaited_message(options, present));
        }
        tokio::select! {
            _ = news.changed() => {}
            _ = dialed_by.changed() => {}
        }
        let Some(position) = inbox.position().await else { continue };
        let mut answers = transport.fencing.answers();
        // Another node has restored the same backup, so the client was about to commit this order.
        let mut with_data =
            answers.iter().filter_map(Answer::announcement).filter(|it| it.has_data);
        if with_data.any(|other| restore_orders.commit(other.cluster)) {
            return pending().await;
        }
        let dialer = Some(*dialed_by.borrow()).filter(|cluster| *cluster != ClusterId::default());
        answers.extend(dialer.map(Answer::DialedBy));
        if !position.has_data {
            answers.extend(inquiry::missing_siblings(options));
        }
        decision = transport.fencing.decide(&position, &answers);
        let must_restart = match &decision {
            Decision::Stop(refusal) if settings.runs_as_etcd && refusal::is_temporary(refusal) => {
                true
            }
            Decision::Stop(refusal) => return Exit::Refused(Box::new(refusal.clone())),
            _ => decision.needs_restart(started, settings.identity.cluster),
        };
        if must_restart {
            return Exit::Decided(Box::new(options.clone()), answers);
        }
    }
}
