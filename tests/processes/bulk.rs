//! Snapshots have connections of their own: one that is stuck delays nothing else. Nor do long entries delay heartbeats.

use crate::harness::{Cluster, Ran, cli_command, join_command, wait_until};
use crate::load::write_a_lot;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};

#[test]
fn while_a_snapshot_is_stuck_its_receiver_answers_heartbeats_and_the_leader_reads() {
    let mut cluster = Cluster::start_of(2, 1);
    let gate = add_behind_a_gate(&mut cluster, 3);

    cluster.kill(3);
    write_a_lot(&cluster.addresses()[..2]);
    let leader = cluster.leader();
    wait_until("the leader has forgotten what node 3 lacks", || {
        let report = cluster.report();
        let status = &report["nodes"][leader as usize - 1]["status"];
        status["snapshot_index"].as_u64().is_some_and(|index| index > 20_000)
    });
    start_behind_the_gate(&mut cluster, 3);
    gate.wait_for_something_long();
    // From here on node 3 is the only one that can confirm that the leader leads, as each read needs.
    let other = 3 - leader;
    cluster.kill(other);
    for _ in 0..50 {
        let get = cluster.cli(["--cluster", cluster.address(leader), "get", "key-1"]);
        assert_eq!(get.code, 0, "{get:?}\n{}", cluster.transcript());
    }
    assert!(gate.is_shut(), "it was stuck all the time");

    gate.let_through();
    // And the only one on whose disk this can be.
    let set = cluster.cli(["--timeout", "100", "set", "name", "Alice"]);
    assert_eq!(set.all(), (0, "OK (committed to 2/3 nodes)\n", ""));
}

#[test]
fn while_a_long_entry_is_stuck_its_receiver_answers_heartbeats_and_the_leader_reads() {
    let mut cluster = Cluster::start_of(1, 1);
    let gate = add_behind_a_gate(&mut cluster, 2);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    assert_eq!(cluster.leader(), 1);
    let mut set = cli_command();
    set.args(["--cluster", cluster.address(1), "set", "long", &"x".repeat(100_000)]);
    let setting = std::thread::spawn(move || Ran::of(&mut set));
    gate.wait_for_something_long();

    let get = cluster.cli(["--cluster", cluster.address(1), "get", "name"]);
    assert_eq!(get.all(), (0, "Alice\n", ""), "{}", cluster.transcript());
    gate.let_through();
    assert_eq!(setting.join().unwrap().code, 0);
}

/// Starts a node that joins, and waits until it votes.
fn add_behind_a_gate(cluster: &mut Cluster, id: u64) -> Gate {
    let (known, listens) = addresses(cluster, id);
    let gate = Gate::open(&known, &listens);
    start_behind_the_gate(cluster, id);
    cluster.lines(id).wait_for("that it waits", |line| line.contains("Waiting to be added"));
    assert_eq!(cluster.cli(["member", "add", &known]).code, 0);
    cluster.lines(id).wait_for("that it votes", |line| line == "[FOLLOWER] Votes from now on");
    gate
}

fn start_behind_the_gate(cluster: &mut Cluster, id: u64) {
    let (_, listens) = addresses(cluster, id);
    cluster.start_as(id, join_command(id, &cluster.list(), &listens, &cluster.data_dir(id)));
}

/// The node is known by one address of this machine, where the gate is, and listens at another.
fn addresses(cluster: &Cluster, id: u64) -> (String, String) {
    let (_, port) = cluster.address(id).rsplit_once(':').unwrap();
    (format!("127.0.0.1:{port}"), format!("127.0.0.2:{port}"))
}

/// Stands before a node, and holds back each connection on which a frame of 64 KiB begins, until it is told otherwise.
#[derive(Clone)]
struct Gate(Arc<(Mutex<Held>, Condvar)>);

#[derive(Default)]
struct Held {
    has_come: bool,
    may_pass: bool,
}

impl Gate {
    /// Carries what comes to `known` on to `listens`.
    fn open(known: &str, listens: &str) -> Self {
        let gate = Self(Arc::default());
        let (listener, listens) = (TcpListener::bind(known).unwrap(), listens.to_owned());
        let carrier = gate.clone();
        std::thread::spawn(move || {
            for dialled in listener.incoming().map_while(Result::ok) {
                // The node may be down, and then nobody listens.
                let Ok(node) = TcpStream::connect(&listens) else { continue };
                node.set_nodelay(true).unwrap();
                let (mut from_node, mut to_dialler) =
                    (node.try_clone().unwrap(), dialled.try_clone().unwrap());
                let carrier = carrier.clone();
                std::thread::spawn(move || {
                    (carrier.carry(&dialled, &node), node.shutdown(Shutdown::Both))
                });
                std::thread::spawn(move || {
                    (io::copy(&mut from_node, &mut to_dialler), to_dialler.shutdown(Shutdown::Both))
                });
            }
        });
        gate
    }

    fn wait_for_something_long(&self) {
        wait_until("a long frame", || self.0.0.lock().unwrap().has_come);
    }

    fn is_shut(&self) -> bool {
        let held = self.0.0.lock().unwrap();
        held.has_come && !held.may_pass
    }

    fn let_through(&self) {
        self.0.0.lock().unwrap().may_pass = true;
        self.0.1.notify_all();
    }

    /// Carries the request for a WebSocket, and then its frames (RFC 6455 §5.2).
    fn carry(&self, from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let (mut from, mut request) = (BufReader::new(from), String::new());
        while !request.ends_with("\r\n\r\n") && from.read_line(&mut request)? > 0 {}
        to.write_all(request.as_bytes())?;
        loop {
            // Behind the first two bytes come a longer length, if there is one, and the four of the mask.
            let mut head = [0; 4];
            from.read_exact(&mut head)?;
            to.write_all(&head)?;
            let rest = match head[1] & 0x7f {
                127 => {
                    self.hold();
                    u64::MAX
                }
                126 => 4 + u64::from(u16::from_be_bytes([head[2], head[3]])),
                length => 2 + u64::from(length),
            };
            io::copy(&mut from.by_ref().take(rest), &mut to)?;
        }
    }

    /// Waits until it may pass.
    fn hold(&self) {
        let mut held = self.0.0.lock().unwrap();
        held.has_come = true;
        drop(self.0.1.wait_while(held, |held| !held.may_pass));
    }
}
