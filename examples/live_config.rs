//! Live configuration: keeps a local copy of the keys under `config/`. The keys of one transaction
//! change together, so the copy is always a state that the store really had.
//!
//!     cargo run --example live_config
//!     raft-cli set config/color blue

use raft_kv_client::Error::Compacted;
use raft_kv_client::{Bytes, Client, ClientError, Item, KeyRange, Watch};
use std::{collections::BTreeMap, env, time::Duration};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ClientError> {
    let cluster = env::var("RAFT_CLUSTER").unwrap_or_else(|_| "localhost:8001".to_owned());
    let addresses = cluster.split(',').map(str::to_owned).collect();
    let client = Client::new(addresses, Duration::from_secs(5));
    loop {
        match follow(&client).await {
            // The watch fell behind the retained history, so load everything again.
            Err(ClientError::Api(Compacted { .. })) => {}
            result => return result,
        }
    }
}

/// Loads the configuration, then applies every change to it.
async fn follow(client: &Client) -> Result<(), ClientError> {
    let keys = KeyRange::Prefix("config/".into());
    let (mut items, revision) = client.list(keys.clone()).await?;
    let watch = Watch { from_revision: Some(revision.next()), ..Watch::new(keys) };
    let mut watcher = client.watch(watch).await?;
    let mut config = BTreeMap::new();
    loop {
        for Item { key, value, .. } in items {
            match value {
                Some(value) => config.insert(text(&key), text(&value)),
                None => config.remove(&text(&key)),
            };
        }
        println!("{config:?}");
        items = watcher.next().await?.into_iter().map(|change| change.item).collect();
    }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
