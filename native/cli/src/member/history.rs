//! Keeps a membership change from removing the only copy of a part of the undo history.

use crate::output::Output;
use crate::survey::{NODE_TIMEOUT, Survey};
use raft_kv_client::Client;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::NotReady;
use raft_kv_protocol::request::Status;
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits while another member is getting undo history that only the `leaving` one has.
pub(super) async fn await_backfill(client: &Client, leaving: NodeId, output: &Output) {
    let mut is_announced = false;
    while let Ok(survey) = Survey::open(&client.addresses(), client.options(), NODE_TIMEOUT).await {
        let contacts = survey.nodes.iter().filter_map(|node| node.result.as_ref().ok());
        let statuses = Vec::from_iter(contacts.map(|contact| &contact.status));
        let Some(receiver) = receiver(&statuses, leaving) else { return };
        if !std::mem::replace(&mut is_announced, true) {
            output.info(&format!(
                "Waiting until node {receiver} has the undo history that only node {leaving} has; \
                 to do without it, stop node {leaving}"
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A member that is about to get history which would be lost with the `leaving` one, if any.
fn receiver(statuses: &[&Status], leaving: NodeId) -> Option<NodeId> {
    let source = statuses.iter().find(|status| status.node == leaving)?;
    let members = &source.configuration.members;
    let others = statuses.iter().filter(|it| it.node != leaving && members.contains_key(&it.node));
    let is_catching_up = |status: &Status| status.not_ready.contains(&NotReady::CatchingUp);
    let oldest = |status: &Status| status.store.oldest_revision.0.max(1);
    if others.clone().any(|other| !is_catching_up(other) && oldest(other) <= oldest(source)) {
        return None;
    }
    let has_history = oldest(source) < source.store.compact_revision.0;
    let is_receiving = |status: &&&Status| {
        is_catching_up(status) || status.undo.is_some_and(|undo| undo.is_backfilling)
    };
    others.filter(|_| has_history).find(is_receiving).map(|status| status.node)
}
