//! Service discovery: each instance registers under a lease, so it disappears when it stops or
//! crashes. Every instance prints the current set of instances.
//!
//!     cargo run --example service_discovery -- ADDRESS

use raft_kv_client::Error::Compacted;
use raft_kv_client::{Client, ClientError, Condition, KeyRange, Put, Watch};
use std::{env, error::Error, time::Duration};

const PREFIX: &str = "services/web/";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = env::args().nth(1).ok_or("usage: service_discovery ADDRESS")?;
    let cluster = env::var("RAFT_CLUSTER").unwrap_or_else(|_| "localhost:8001".to_owned());
    let addresses = cluster.split(',').map(str::to_owned).collect();
    let client = Client::new(addresses, Duration::from_secs(5));

    let lease = client.lease(10).await?;
    let put = Put::new(format!("{PREFIX}{address}").into(), address.into());
    client.put(Put { lease: Some(lease.id()), ..put }, Condition::Any).await?;
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {}
        () = lease.ended() => return Err("the registration has expired".into()),
        result = print_instances(&client) => result?,
    }
    client.revoke(lease.id()).await?;
    Ok(())
}

/// Lists the instances, and lists them again after each change.
async fn print_instances(client: &Client) -> Result<(), ClientError> {
    let keys = KeyRange::Prefix(PREFIX.into());
    loop {
        let (items, revision) = client.list(keys.clone()).await?;
        let values = items.iter().filter_map(|item| item.value.as_deref());
        let instances: Vec<_> = values.map(String::from_utf8_lossy).collect();
        println!("instances: {}", instances.join(" "));

        // Starting right after the list's revision leaves no gap in which a change could be missed.
        let watch = Watch { from_revision: Some(revision.next()), ..Watch::new(keys.clone()) };
        match client.watch(watch).await?.next().await {
            Ok(_) | Err(ClientError::Api(Compacted { .. })) => {}
            Err(error) => return Err(error),
        }
    }
}
