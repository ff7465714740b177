//! Leader election: of all running copies, exactly one leads. Ctrl-C hands over at once; after a
//! crash, the next candidate takes over when the lease expires.
//!
//!     cargo run --example leader_election -- NAME

use raft_kv_client::{Client, ClientError, Lease, Op, Put, Txn};
use std::{env, error::Error, time::Duration};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = env::args().nth(1).ok_or("usage: leader_election NAME")?;
    let cluster = env::var("RAFT_CLUSTER").unwrap_or_else(|_| "localhost:8001".to_owned());
    let addresses = cluster.split(',').map(str::to_owned).collect();
    let client = Client::new(addresses, Duration::from_secs(5));

    let lease = client.lease(10).await?;
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => println!("{name} resigns"),
        result = lead(&client, &name, &lease) => return Ok(result?),
    }
    client.revoke(lease.id()).await?;
    Ok(())
}

/// Waits to be elected, and returns when the leadership is lost.
async fn lead(client: &Client, name: &str, lease: &Lease) -> Result<(), ClientError> {
    println!("{name} is a candidate");
    let leadership = client.campaign("election", name, lease).await?;

    // The guard makes this write fail if another candidate has taken over in the meantime.
    let put = Op::Put(Put::new("last-leader".into(), name.into()));
    if client.txn(Txn { compare: vec![leadership.guard()], ..put.into() }).await?.succeeded {
        println!("{name} leads with fencing token {}", leadership.token());
        leadership.lost().await;
    }
    println!("{name} has lost the leadership");
    Ok(())
}
