//! Drives the lifecycle of a running node.

use crate::api::Api;
use crate::inbox::Inbound;
use crate::node::{inquiry, messages};
use raft_kv_disk::error::NodeError;
use raft_kv_disk::files::layout;
use raft_kv_disk::startup::{hold, succession};
use raft_kv_protocol::wire::RestoreOrder;
use raft_kv_replica::Standing;
use raft_kv_replica::lifecycle::{Action, Answer, Event, Record, Restart};
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};

/// Polls the lifecycle of a node that has started with this `standing` and `record`, and carries
/// out its actions. Resolves when the node must start again.
///
/// # Errors
/// The node must exit.
pub(super) async fn run(
    api: &Api,
    mut standing: Standing,
    mut record: Record,
) -> Result<Restart, NodeError> {
    let Api { settings, transport, inbox, view, .. } = api;
    let (life, options) = (&transport.life, &settings.options);
    let mut holds = view.holds.subscribe();
    messages::log_holds(&Record::default(), &record);
    loop {
        // A driver that has stopped has reported why.
        standing = inbox.standing().await.unwrap_or(standing);
        life.publish(&standing);
        let mut results = Vec::new();
        for (order, sender) in life.take_orders() {
            results.push((sender, life.lock().order(&standing, order)));
        }
        if let Some(order) = committed_restore(api) {
            life.lock().report(Event::Uploaded(Box::new(order)));
        }
        let local = if standing.has_data { vec![] } else { inquiry::missing_siblings(options) };
        let actions = life.lock().poll(&standing, local);
        let (mut failure, mut end) = (None, None);
        for action in actions {
            match action {
                Action::Step(input) => inbox.send(Inbound::Peer(*input)).await,
                Action::Store(latest) => {
                    messages::log_holds(&record, &latest);
                    record = (*latest).clone();
                    let dir = options.data_dir.clone();
                    let stored = spawn_blocking(move || hold::write(&dir, &latest)).await;
                    failure = stored.ok().and_then(Result::err);
                    if let Some(error) = &failure {
                        error!(%error, "cannot record this node's hold; do not restart it");
                    }
                }
                Action::StoreSuccession(learned) => {
                    let files = layout::member(&options.data_dir);
                    let cluster = settings.identity.cluster;
                    let write = move || succession::write(&files, cluster, &learned);
                    if let Ok(Err(error)) = spawn_blocking(write).await {
                        warn!(%error, "cannot record where this cluster came from");
                    }
                }
                Action::Wait(awaited) => info!("{}", messages::awaited(options, &awaited)),
                Action::Restart(restart) => {
                    messages::log_restart(options, &restart);
                    end = Some(Ok(restart));
                    break;
                }
                Action::Exit(refusal) => {
                    end = Some(Err(messages::exit_of_run(settings, &refusal)));
                    break;
                }
            }
        }
        for (sender, result) in results {
            let stored = failure.as_ref().map_or(Ok(()), |error| Err(error.to_string()));
            let _ = sender.send(result.and(stored));
        }
        if let Some(end) = end {
            return end;
        }
        tokio::select! {
            () = life.changed.notified() => {}
            _ = holds.changed() => {}
            _ = api.restore_orders.committed.wait() => {}
        }
    }
}

/// The restore that the node must carry out. If another node has restored the same backup, the
/// client was about to commit the prepared one, and the node must not join that cluster empty.
fn committed_restore(api: &Api) -> Option<RestoreOrder> {
    let answers = api.transport.life.lock().fence.answers();
    for other in answers.iter().filter_map(Answer::announcement).filter(|other| other.has_data) {
        api.restore_orders.commit(other.cluster);
    }
    api.restore_orders.committed.get().cloned()
}
