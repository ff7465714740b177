//! The tutorial with raft-kv's Rust client. Enter starts the next chapter.
//!
//! There is no code for failovers here: the client retries at another node, and each write takes
//! effect once.

use raft_kv_client::{
    Client, Compare, Condition, Item, KeyRange, Op, Put, Range, Revision, Txn, Watch,
};
use std::{env, error::Error, io, time::Duration};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const COLOR: &str = "tutorial/config/color";

fn text(item: &Item) -> String {
    String::from_utf8_lossy(item.value.as_deref().unwrap_or_default()).into_owned()
}

/// Reads the color at a revision, or else now.
async fn color(client: &Client, revision: Option<Revision>) -> Result<Item> {
    let range = Range { revision, ..Range::new(KeyRange::Key(COLOR.into())) };
    Ok(client.range(range).await?.items.pop().ok_or("there is no color")?)
}

async fn attempt(client: &Client, txn: Txn) -> Result<&'static str> {
    Ok(if client.txn(txn).await?.succeeded { "written" } else { "refused" })
}

async fn next_change(client: &Client, keys: KeyRange, after: Revision) -> Result<Item> {
    let watch = Watch { from_revision: Some(after.next()), ..Watch::new(keys) };
    Ok(client.watch(watch).await?.next().await?.remove(0).item)
}

async fn revisions(client: &Client) -> Result {
    client.delete(KeyRange::Prefix("tutorial/".into())).await?;
    let first = client.set(COLOR, "blue").await?.revision;
    client.set(COLOR, "green").await?;
    let (now, before) = (color(client, None).await?, color(client, Some(first)).await?);
    println!("revisions: {} now, {} before", text(&now), text(&before));
    Ok(())
}

async fn compare_and_set(client: &Client) -> Result {
    let seen = color(client, None).await?.mod_revision;
    let set = |value: &str| Condition::Revision(seen).put(Put::new(COLOR.into(), value.into()));
    let ann = attempt(client, set("red")).await?;
    let bob = attempt(client, set("pink")).await?;
    println!("compare-and-set: red {ann}, pink {bob}");
    Ok(())
}

async fn list_then_watch(client: &Client) -> Result {
    let config = KeyRange::Prefix("tutorial/config/".into());
    let (listed, revision) = client.list(config.clone()).await?;
    // This happens between the list and the watch.
    client.set("tutorial/config/size", "large").await?;
    let change = next_change(client, config, revision).await?;
    println!("list-then-watch: listed {}, saw {}", text(&listed[0]), text(&change));
    Ok(())
}

async fn leases(client: &Client) -> Result {
    let key = "tutorial/services/web";
    // A live service would use `Client::lease`, which renews it. This one has crashed.
    let lease = Some(client.grant(3).await?.id);
    let put = Put { lease, ..Put::new(key.into(), "10.0.0.7:80".into()) };
    let written = client.put(put, Condition::Any).await?;
    if next_change(client, KeyRange::Key(key.into()), written.revision).await?.value.is_none() {
        println!("leases: {key} has expired");
    }
    Ok(())
}

async fn locks(client: &Client) -> Result {
    let (ann_lease, bob_lease) = (client.lease(30).await?, client.lease(30).await?);
    let ann_lock = client.lock("tutorial/lock", &ann_lease).await?;
    client.revoke(ann_lease.id()).await?; // As if Ann had stalled until her lease ended.
    let bob_lock = client.lock("tutorial/lock", &bob_lease).await?;
    let report = |guard: Compare, name: &str| Txn {
        compare: vec![guard],
        ..Op::Put(Put::new("tutorial/report".into(), name.into())).into()
    };
    let bob = attempt(client, report(bob_lock.guard(), "bob")).await?;
    let ann = attempt(client, report(ann_lock.guard(), "ann")).await?;
    bob_lock.release().await?;
    println!("locks: bob {bob}, ann {ann}");
    Ok(())
}

async fn undo(client: &Client) -> Result {
    let before = client.revision().await?;
    client.delete(KeyRange::Key(COLOR.into())).await?;
    let old = color(client, Some(before)).await?;
    // The condition protects a value that somebody else has written since.
    client.put(Put::new(old.key, old.value.unwrap_or_default()), Condition::Absent).await?;
    println!("undo: {} is back", text(&color(client, None).await?));
    Ok(())
}

#[tokio::main]
async fn main() -> Result {
    let nodes = env::var("RAFT_CLUSTER");
    let nodes = nodes.as_deref().unwrap_or("localhost:8001,localhost:8002,localhost:8003");
    let client =
        Client::new(nodes.split(',').map(str::to_owned).collect(), Duration::from_secs(10));
    let enter = || io::stdin().read_line(&mut String::new());
    revisions(&client).await?;
    enter()?;
    compare_and_set(&client).await?;
    enter()?;
    list_then_watch(&client).await?;
    enter()?;
    leases(&client).await?;
    enter()?;
    locks(&client).await?;
    enter()?;
    undo(&client).await
}
