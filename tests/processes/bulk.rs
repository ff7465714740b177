//! Snapshots and large entries use a separate bulk connection, so a stalled transfer does not block
//! heartbeats or reads.

use crate::harness::{Cluster, CommandOutput, cli_command, join_command, wait_until};
use crate::load::write_enough_for_snapshot;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};

#[test]
fn stalled_snapshot_does_not_block_heartbeats_or_reads() {
    let mut cluster = Cluster::start_with_size(2, 1);
    let gate = add_behind_gate(&mut cluster, 3);

    cluster.kill(3);
    write_enough_for_snapshot(&cluster.addresses()[..2]);
    let leader = cluster.leader();
    wait_until("the leader has compacted the entries that node 3 needs", || {
        let report = cluster.report();
        let status = &report["nodes"][leader as usize - 1]["status"];
        status["snapshot_index"].as_u64().is_some_and(|index| index > 20_000)
    });
    start_behind_gate(&mut cluster, 3);
    gate.wait_for_large_frame();
    // Every read needs a quorum to confirm leadership. From here on, that requires node 3.
    let other = 3 - leader;
    cluster.kill(other);
    for _ in 0..50 {
        let get = cluster.cli(["--cluster", cluster.address(leader), "get", "key-1"]);
        assert_eq!(get.code, 0, "{get:?}\n{}", cluster.transcript());
    }
    assert!(gate.is_blocking(), "the snapshot should still be stalled");

    gate.release();
    // Committing this write requires node 3, too.
    let set = cluster.cli(["--timeout", "100", "set", "name", "Alice"]);
    assert_eq!(set.all(), (0, "OK (committed to 2/3 nodes)\n", ""));
}

#[test]
fn stalled_large_entry_does_not_block_heartbeats_or_reads() {
    let mut cluster = Cluster::start_with_size(1, 1);
    let gate = add_behind_gate(&mut cluster, 2);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    assert_eq!(cluster.leader(), 1);
    let mut set = cli_command();
    set.args(["--cluster", cluster.address(1), "set", "long", &"x".repeat(100_000)]);
    let writer = std::thread::spawn(move || CommandOutput::run(&mut set));
    gate.wait_for_large_frame();

    let get = cluster.cli(["--cluster", cluster.address(1), "get", "name"]);
    assert_eq!(get.all(), (0, "Alice\n", ""), "{}", cluster.transcript());
    gate.release();
    assert_eq!(writer.join().unwrap().code, 0);
}

/// Starts a joining node behind a [`Gate`], adds it, and waits until it is a voter.
fn add_behind_gate(cluster: &mut Cluster, id: u64) -> Gate {
    let (advertised, bind) = addresses(cluster, id);
    let gate = Gate::open(&advertised, &bind);
    start_behind_gate(cluster, id);
    cluster.lines(id).wait_for("the waiting line", |line| line.contains("Waiting to be added"));
    assert_eq!(cluster.cli(["member", "add", &advertised]).code, 0);
    cluster.lines(id).wait_for("the promotion", |line| line == "[FOLLOWER] Promoted to voter");
    gate
}

fn start_behind_gate(cluster: &mut Cluster, id: u64) {
    let (_, bind) = addresses(cluster, id);
    cluster.start_as(id, join_command(id, &cluster.list(), &bind, &cluster.data_dir(id)));
}

/// The node's advertised address, where the gate listens, and the address that the node binds.
fn addresses(cluster: &Cluster, id: u64) -> (String, String) {
    let (_, port) = cluster.address(id).rsplit_once(':').unwrap();
    (format!("127.0.0.1:{port}"), format!("127.0.0.2:{port}"))
}

/// A TCP proxy in front of a node. Until released, it stalls every connection on which a frame of
/// 64 KiB or more begins.
#[derive(Clone)]
struct Gate(Arc<(Mutex<GateState>, Condvar)>);

#[derive(Default)]
struct GateState {
    saw_large_frame: bool,
    released: bool,
}

impl Gate {
    /// Starts proxying from `advertised` to `bind`.
    fn open(advertised: &str, bind: &str) -> Self {
        let gate = Self(Arc::default());
        let (listener, bind) = (TcpListener::bind(advertised).unwrap(), bind.to_owned());
        let proxy = gate.clone();
        std::thread::spawn(move || {
            for peer in listener.incoming().map_while(Result::ok) {
                // The node may be down.
                let Ok(node) = TcpStream::connect(&bind) else { continue };
                node.set_nodelay(true).unwrap();
                let (mut from_node, mut to_peer) =
                    (node.try_clone().unwrap(), peer.try_clone().unwrap());
                let proxy = proxy.clone();
                std::thread::spawn(move || {
                    (proxy.forward(&peer, &node), node.shutdown(Shutdown::Both))
                });
                std::thread::spawn(move || {
                    (io::copy(&mut from_node, &mut to_peer), to_peer.shutdown(Shutdown::Both))
                });
            }
        });
        gate
    }

    fn wait_for_large_frame(&self) {
        wait_until("a large frame arrives", || self.0.0.lock().unwrap().saw_large_frame);
    }

    fn is_blocking(&self) -> bool {
        let state = self.0.0.lock().unwrap();
        state.saw_large_frame && !state.released
    }

    fn release(&self) {
        self.0.0.lock().unwrap().released = true;
        self.0.1.notify_all();
    }

    /// Forwards the WebSocket upgrade request and then the frames (RFC 6455 §5.2).
    fn forward(&self, from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let (mut from, mut request) = (BufReader::new(from), String::new());
        while !request.ends_with("\r\n\r\n") && from.read_line(&mut request)? > 0 {}
        to.write_all(request.as_bytes())?;
        loop {
            // The first 2 bytes are followed by an optional extended length and a 4-byte mask.
            let mut head = [0; 4];
            from.read_exact(&mut head)?;
            to.write_all(&head)?;
            let rest = match head[1] & 0x7f {
                127 => {
                    self.block();
                    u64::MAX
                }
                126 => 4 + u64::from(u16::from_be_bytes([head[2], head[3]])),
                length => 2 + u64::from(length),
            };
            io::copy(&mut from.by_ref().take(rest), &mut to)?;
        }
    }

    /// Blocks until the gate is released.
    fn block(&self) {
        let mut state = self.0.0.lock().unwrap();
        state.saw_large_frame = true;
        drop(self.0.1.wait_while(state, |state| !state.released));
    }
}
