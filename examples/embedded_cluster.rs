//! Runs three nodes inside this process, and shows that the data outlives one of them. The argument
//! is a directory for their data: `cargo run --example embedded_cluster -- raft-data/embedded`.

use raft_kv_server::{Node, NodeOptions};
use std::{env, error::Error, path::PathBuf, time::Duration};

const ADDRESSES: &str = "localhost:8101,localhost:8102,localhost:8103";
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = PathBuf::from(env::args().nth(1).ok_or("usage: embedded_cluster DIR [A,B,C]")?);
    let addresses = env::args().nth(2).unwrap_or_else(|| ADDRESSES.to_owned());
    let cluster: Vec<&str> = addresses.split(',').collect();
    let start = |id| {
        let mut options = NodeOptions::initial_member(id, &cluster, dir.join(format!("node-{id}")));
        options.memory_bytes = Some(512 << 20);
        Node::start(options)
    };
    let (first, second, third) = (start(1).await?, start(2).await?, start(3).await?);

    first.client(TIMEOUT).set("color", "blue").await?;
    println!("node 1 wrote blue");
    first.shutdown().await?;
    println!("without node 1, node 2 reads {}", color(&second).await?);

    third.client(TIMEOUT).set("color", "green").await?;
    let first = start(1).await?;
    println!("after a restart, node 1 reads {}", color(&first).await?);

    for node in [first, second, third] {
        node.shutdown().await?;
    }
    Ok(())
}

async fn color(node: &Node) -> Result<String, Box<dyn Error>> {
    let item = node.client(TIMEOUT).get("color").await?;
    let value = item.and_then(|item| item.value).ok_or("the key is missing")?;
    Ok(String::from_utf8_lossy(&value).into_owned())
}
