//! A copy of the keys under a prefix that a watch keeps current, for `render` and `exec`.

use super::outage::{across_restores, is_outage, retry};
use super::output::Output;
use raft_kv_client::{Bytes, Client, ClientError, Error, Item, KeyRange, Revision, Watch};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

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

pub(super) struct Mirror {
    /// An error is final.
    state: watch::Receiver<Result<Keys, ClientError>>,
    pause: Duration,
}

impl Mirror {
    /// Starts to follow `prefix`. The first change is the first complete list.
    pub(super) fn start(client: &Client, prefix: &Bytes, output: Output) -> Self {
        let (sender, state) = watch::channel(Ok(Keys::default()));
        let (client, prefix) = (client.clone(), prefix.clone());
        tokio::spawn(async move {
            let work = |client| follow(client, &prefix, &sender, output);
            let Err(error) = across_restores(client, output, work).await;
            sender.send_modify(|state| *state = Err(error));
        });
        Self { state, pause: Duration::ZERO }
    }

    /// Waits for a change, and returns the latest keys. A change after a quiet time is returned at
    /// once. Cancel safe.
    ///
    /// # Errors
    /// The cluster refuses to show the keys. It does not end with an outage.
    pub(super) async fn changed(&mut self) -> Result<Keys, ClientError> {
        let quiet_at = Instant::now() + self.pause;
        // A clone leaves the change unseen if the pause is canceled.
        let _ = self.state.clone().changed().await;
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
    state: &watch::Sender<Result<Keys, ClientError>>,
    output: Output,
) -> Result<std::convert::Infallible, ClientError> {
    let must_list_again = |error: &ClientError| {
        is_outage(error) || matches!(error, ClientError::Api(Error::Compacted { .. }))
    };
    loop {
        let (keys, revision) = retry(output, must_list_again, || read(&client, prefix)).await?;
        state.send_modify(|state| *state = Ok(keys));
        let all = Watch::new(KeyRange::Prefix(prefix.clone()));
        let mut watcher =
            client.watch(Watch { from_revision: Some(revision.next()), ..all }).await?;
        loop {
            let changes = match watcher.next().await {
                Err(error) if must_list_again(&error) => break,
                changes => changes?,
            };
            state.send_modify(|state| {
                let Ok(keys) = state.as_mut().map(Arc::make_mut) else { return };
                for change in changes {
                    match (name(prefix, &change.item), change.item.value) {
                        (name, Some(value)) => keys.insert(name, value),
                        (name, None) => keys.remove(&name),
                    };
                }
            });
        }
    }
}
