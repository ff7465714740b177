//! Keeps a membership change from removing the only copy of a part of the undo history.

use crate::error::CliError;
use crate::output::Output;
use crate::survey::{NODE_TIMEOUT, Survey};
use raft_kv_client::Client;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::NotReady;
use raft_kv_protocol::request::Status;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the `leaving` member runs, and has undo history that no other has.
pub(super) async fn is_only_copy(client: &Client, leaving: NodeId) -> bool {
    only_holder(&statuses(client).await, leaving).is_some()
}

/// Waits while another member is getting undo history that only the `leaving` one has.
pub(super) async fn await_backfill(client: &Client, leaving: NodeId, output: &Output) {
    let mut is_announced = false;
    while let Some(receiver) = receiver(&statuses(client).await, leaving) {
        if !std::mem::replace(&mut is_announced, true) {
            output.info(&format!(
                "Waiting until node {receiver} has the undo history that only node {leaving} has; \
                 to do without it, stop node {leaving}"
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the new `learner` has all that it can get of the undo history of the `leaving`
/// member.
///
/// # Errors
/// The learner has not responded as a member for `timeout`.
pub(super) async fn await_handover(
    client: &Client,
    leaving: NodeId,
    learner: NodeId,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    output.info(&format!("Waiting until node {learner} has the undo history of node {leaving}"));
    let mut seen_at = Instant::now();
    loop {
        let statuses = statuses(client).await;
        let Some(holder) = only_holder(&statuses, leaving) else { return Ok(()) };
        let is_member = holder.configuration.members.contains_key(&learner);
        if let Some(status) = statuses.iter().find(|it| is_member && it.node == learner) {
            if status.applied_index >= holder.configuration_index && !is_receiving(status) {
                return Ok(());
            }
            seen_at = Instant::now();
        } else if seen_at.elapsed() >= timeout {
            let message = format!(
                "node {learner} does not respond as a learner, and node {leaving} has not been \
                 replaced; check the log of node {learner}, and run the command again"
            );
            return Err(CliError::Other { code: "unreachable", message, exit_code: 5 });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The status of each node that responds.
async fn statuses(client: &Client) -> Vec<Status> {
    let survey = Survey::open(&client.addresses(), client.options(), NODE_TIMEOUT).await;
    let nodes = survey.into_iter().flat_map(|survey| survey.nodes);
    nodes.filter_map(|node| Some(node.result.ok()?.status)).collect()
}

/// The status of the `leaving` member, if some history would be lost with it.
fn only_holder(statuses: &[Status], leaving: NodeId) -> Option<&Status> {
    let holder = statuses.iter().find(|status| status.node == leaving)?;
    let oldest = |status: &Status| status.store.oldest_revision.0.max(1);
    // A node that has yet to apply its admission has an empty history, which begins at revision 1.
    let has_all = |other: &Status| {
        !is_catching_up(other)
            && other.store.revision >= holder.store.compact_revision
            && oldest(other) <= oldest(holder)
    };
    let has_history = oldest(holder) < holder.store.compact_revision.0;
    (has_history && !fellows(statuses, holder).any(has_all)).then_some(holder)
}

/// A member that is about to get history which would be lost with the `leaving` one, if any.
fn receiver(statuses: &[Status], leaving: NodeId) -> Option<NodeId> {
    let mut fellows = fellows(statuses, only_holder(statuses, leaving)?);
    fellows.find(|status| is_receiving(status)).map(|status| status.node)
}

/// The other members of the cluster of `own`.
fn fellows<'a>(statuses: &'a [Status], own: &'a Status) -> impl Iterator<Item = &'a Status> {
    let members = &own.configuration.members;
    statuses.iter().filter(move |it| it.node != own.node && members.contains_key(&it.node))
}

fn is_catching_up(status: &Status) -> bool {
    status.not_ready.contains(&NotReady::CatchingUp)
}

fn is_receiving(status: &Status) -> bool {
    is_catching_up(status) || status.undo.is_some_and(|undo| undo.is_backfilling)
}
