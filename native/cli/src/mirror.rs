//! A copy of one key or of a prefix that a watch keeps current, for `render` and `exec`.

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

/// Reads the keys in `range` once.
pub(super) async fn read(
    client: &Client,
    range: &KeyRange,
) -> Result<(Keys, Revision), ClientError> {
    let (items, revision) = client.list(range.clone()).await?;
    let entries = items.into_iter().filter_map(|item| Some((name(range, &item), item.value?)));
    Ok((Arc::new(entries.collect()), revision))
}

fn name(range: &KeyRange, item: &Item) -> Bytes {
    match range {
        KeyRange::Key(start) | KeyRange::Prefix(start) => {
            item.key.slice(start.len()..item.key.len())
        }
        _ => item.key.clone(),
    }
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
        range: &KeyRange,
    ) -> Result<(Self, Revision), ClientError> {
        let (keys, revision) = read(client, range).await?;
        let is_used = !keys.is_empty() || has_history(client, range, revision).await?;
        Ok((Self { keys, is_used }, revision))
    }
}

/// Whether the cluster remembers a change in `range`, up to the revision `until`.
async fn has_history(
    client: &Client,
    range: &KeyRange,
    until: Revision,
) -> Result<bool, ClientError> {
    let mut query = ChangeQuery::new(range.clone(), None);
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
    /// Starts to follow `range`, through any outage or refusal. The first change is the first
    /// complete list.
    pub(super) fn start(client: &Client, range: &KeyRange, output: Output) -> Self {
        let (sender, state) = watch::channel(Snapshot::default());
        let (client, range) = (client.clone(), range.clone());
        tokio::spawn(async move {
            across_restores(client, output, |client| follow(client, &range, &sender, output)).await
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

    /// Like [`Mirror::changed`], for a change that has already arrived, and without a pause.
    pub(super) fn take_change(&mut self) -> Option<Snapshot> {
        let latest = self.state.borrow_and_update();
        latest.has_changed().then(|| latest.clone())
    }
}

async fn follow(
    client: Client,
    range: &KeyRange,
    state: &watch::Sender<Snapshot>,
    output: Output,
) -> Infallible {
    let subscribe = || async {
        let (snapshot, revision) = Snapshot::read(&client, range).await?;
        let all = Watch::new(range.clone());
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
                        match (name(range, &change.item), change.item.value) {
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
