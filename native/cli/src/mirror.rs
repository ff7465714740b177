//! A copy of the keys under a prefix that a watch keeps current, for `render` and `exec`.

use super::outage::{RETRY_DELAY, across_restores, is_outage, retry};
use super::output::Output;
use raft_kv_client::{Bytes, Client, ClientError, Item, KeyRange, Revision, Watch};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Moment, Read};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// After a change has been handled, later ones are collected for at least the first of these times.
/// It doubles for as long as the burst lasts, up to the second.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The values at one revision, by their keys without the prefix.
pub(super) type Keys = Arc<BTreeMap<Bytes, Bytes>>;

/// Reads the keys under `prefix` once.
pub(super) async fn read(client: &Client, prefix: &Bytes) -> Result<(Keys, Revision), ClientError> {
    let (items, revision) = client.list(KeyRange::Prefix(prefix.clone())).await?;
    let entries = items.into_iter().filter_map(|item| Some((name(prefix, &item), item.value?)));
    Ok((Arc::new(entries.collect()), revision))
}

fn name(prefix: &[u8], item: &Item) -> Bytes {
    item.key.slice(prefix.len()..item.key.len())
}

/// A prefix at one revision.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    pub(super) keys: Keys,
    /// Whether the prefix has keys, or is known to have had some. Otherwise nobody has emptied it:
    /// it is mistyped, or the cluster has lost its data.
    pub(super) is_used: bool,
}

impl Snapshot {
    pub(super) async fn read(
        client: &Client,
        prefix: &Bytes,
    ) -> Result<(Self, Revision), ClientError> {
        let (keys, revision) = read(client, prefix).await?;
        let is_used = !keys.is_empty() || has_history(client, prefix, revision).await?;
        Ok((Self { keys, is_used }, revision))
    }
}

/// Whether the cluster remembers a change under `prefix`, up to the revision `until`.
async fn has_history(
    client: &Client,
    prefix: &Bytes,
    until: Revision,
) -> Result<bool, ClientError> {
    let mut query = ChangeQuery::new(KeyRange::Prefix(prefix.clone()), None);
    query.until = Some(until);
    loop {
        let page: ChangePage = match client.call(Read::Changes(query.clone())).await {
            Ok(page) => page,
            Err(error) if is_outage(&error) => return Err(error),
            // A history that has just been compacted proves nothing.
            Err(_) => return Ok(false),
        };
        match page.next {
            Some((since, skip)) if page.changes.is_empty() => {
                query.since = Some(Moment::Revision(since));
                query.skip = skip;
            }
            _ => return Ok(!page.changes.is_empty()),
        }
    }
}

pub(super) struct Mirror {
    state: watch::Receiver<Snapshot>,
    pause: Duration,
}

impl Mirror {
    /// Starts to follow `prefix`, through any outage or refusal. The first change is the first
    /// complete list.
    pub(super) fn start(client: &Client, prefix: &Bytes, output: Output) -> Self {
        let (sender, state) = watch::channel(Snapshot::default());
        let (client, prefix) = (client.clone(), prefix.clone());
        tokio::spawn(async move {
            across_restores(client, output, |client| follow(client, &prefix, &sender, output)).await
        });
        Self { state, pause: Duration::ZERO }
    }

    /// Waits for a change, and returns the latest keys. A change after a quiet time is returned at
    /// once. Cancel safe.
    pub(super) async fn changed(&mut self) -> Snapshot {
        let quiet_at = Instant::now() + self.pause;
        // A clone leaves the change unseen if the pause is canceled.
        self.state.clone().changed().await.expect("the task never ends");
        if Instant::now() < quiet_at {
            sleep_until(quiet_at).await;
            self.pause = PAUSE_MAX.min(2 * self.pause);
        } else {
            self.pause = PAUSE_MIN;
        }
        self.state.borrow_and_update().clone()
    }
}

async fn follow(
    client: Client,
    prefix: &Bytes,
    state: &watch::Sender<Snapshot>,
    output: Output,
) -> Infallible {
    let subscribe = || async {
        let (snapshot, revision) = Snapshot::read(&client, prefix).await?;
        let all = Watch::new(KeyRange::Prefix(prefix.clone()));
        let watcher = client.watch(Watch { from_revision: Some(revision.next()), ..all }).await?;
        Ok((snapshot, watcher))
    };
    loop {
        if let Ok((snapshot, mut watcher)) = retry(output, |_| true, subscribe).await {
            state.send_replace(snapshot);
            // Whatever ends the watch, the next list either succeeds or reports the cause.
            while let Ok(changes) = watcher.next().await {
                state.send_modify(|snapshot| {
                    snapshot.is_used |= !changes.is_empty();
                    let keys = Arc::make_mut(&mut snapshot.keys);
                    for change in changes {
                        match (name(prefix, &change.item), change.item.value) {
                            (name, Some(value)) => keys.insert(name, value),
                            (name, None) => keys.remove(&name),
                        };
                    }
                });
            }
        }
        sleep(RETRY_DELAY).await;
    }
}
