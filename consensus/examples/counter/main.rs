//! A counter that three processes replicate: `cargo run -p raft-kv-consensus --example counter`.
//!
//! `node.rs` drives Raft. This file starts the nodes, breaks them, and checks the results.

#![allow(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a driver does the I/O that the library must not"
)]

mod network;
mod node;
mod old_entries;
mod storage;

use network::{CLIENT, Network, Packet, Reply, Request};
use raft_kv_consensus::NodeId;
use std::collections::BTreeMap;
use std::io::Result;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn main() -> Result<()> {
    if let [_, flag, dir, id] = &Vec::from_iter(std::env::args())[..]
        && flag == "--node"
    {
        return node::run(Path::new(dir), NodeId(id.parse().expect("the ID is a number")));
    }
    let dir = tempfile::tempdir()?;
    let start = |id| (id, Process::start(dir.path(), id).expect("the node starts"));
    let mut client = Client { network: Network::bind(dir.path(), CLIENT)?, number: 0 };

    println!("Starting three nodes, and adding 1.");
    let mut processes = BTreeMap::from(NODES.map(start));
    let leader = client.call(&NODES, Request::Add(1)).from;

    println!("Killing node {leader}, and adding 2 to 40.");
    processes.remove(&leader);
    (2..=40).for_each(|amount| _ = client.call(&NODES, Request::Add(amount)));

    println!("Restarting it. The others have compacted the entries that it lacks.");
    processes.extend([start(leader)]);
    let reply = client.call(&[leader], Request::Read);
    assert!(reply.total == 820 && reply.snapshots_received > 0);

    println!("It reads {}. Killing it again, and adding 7 ten times.", reply.total);
    processes.remove(&leader);
    (0..10).for_each(|_| _ = client.call(&NODES, Request::Add(7)));

    println!("Restarting all nodes. It gets the compacted entries from another node's disk.");
    processes.clear();
    processes.extend(NODES.map(start));
    let reply = client.call(&[leader], Request::Read);
    assert!(reply.total == 890 && reply.snapshots_received == 0);
    let Reply { from: leader, total, .. } = client.call(&NODES, Request::Add(10));
    assert_eq!(total, 900);

    println!("Adding 10 gives {total}. Removing node {leader}, the leader.");
    client.call(&NODES, Request::Remove(leader));
    let Reply { from, total, .. } = client.call(&NODES, Request::Add(100));
    assert!(total == 1_000 && from != leader);
    println!("Node {from} has taken over, and adding 100 gives {total}.");
    Ok(())
}

fn random() -> u64 {
    getrandom::u64().expect("the system has random numbers")
}

/// A node's process, which is killed when this is dropped.
struct Process(Child);

impl Process {
    fn start(dir: &Path, id: NodeId) -> Result<Self> {
        std::fs::create_dir_all(dir.join(id.to_string()))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--node").arg(dir).arg(id.to_string()).spawn().map(Self)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Client {
    network: Network,
    number: u64,
}

impl Client {
    /// Sends `request` to `nodes` until one of them replies.
    fn call(&mut self, nodes: &[NodeId], request: Request) -> Reply {
        self.number += 1;
        let (start, packet) = (Instant::now(), Packet::Request(self.number, request));
        while start.elapsed() < Duration::from_secs(60) {
            nodes.iter().for_each(|node| self.network.send(*node, &packet));
            while let Some(packet) = self.network.receive(Duration::from_millis(200)) {
                match packet {
                    Packet::Reply(number, reply) if number == self.number => return reply,
                    _ => {}
                }
            }
        }
        panic!("no node has replied for a minute");
    }
}
