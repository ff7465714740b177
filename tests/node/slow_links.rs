//! Clients behind a proxy that buffers much and forwards slowly.

use crate::harness::Cluster;
use crate::load::block_on;
use raft_kv_client::Client;
use raft_kv_protocol::api::{Condition, RangeResult, Read, Write};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

const BYTES_PER_SECOND: u32 = 100_000;

async fn copy_slowly(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    let mut buffer = [0; 2_000];
    while let count @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..count]).await?;
        tokio::time::sleep(Duration::from_secs(count as u64) / BYTES_PER_SECOND).await;
    }
    Ok(())
}

/// Starts a proxy for the node at `target`, and returns its address.
async fn start_proxy(target: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (from_client, to_client) = client.into_split();
            let (from_node, to_node) = TcpStream::connect(&target).await.unwrap().into_split();
            tokio::spawn(copy_slowly(from_client, to_node));
            tokio::spawn(copy_slowly(from_node, to_client));
        }
    });
    address
}

#[test]
fn request_and_response_may_take_longer_than_the_timeout_while_they_move() {
    let cluster = Cluster::start_with_size(1, 0);
    let value = vec![7; 5 * BYTES_PER_SECOND as usize];
    block_on(async {
        let proxy = start_proxy(cluster.address(1).to_owned()).await;
        let client = Client::new(vec![proxy], Duration::from_secs(4));
        let put = Write::set("large".into(), value.clone().into(), Condition::Any);
        client.request(put.into()).await.unwrap();
        let found: RangeResult = client.call(Read::get("large".into())).await.unwrap();
        assert!(found.items[0].value.as_deref() == Some(&value[..]));
    });
}
