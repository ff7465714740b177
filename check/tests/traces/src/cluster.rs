//! Runs any [`Node`] with slow disks, crashes, partitions, and lost, late and repeated messages.

use crate::tracer::{self, Fields};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::rc::Rc;

/// The length of a run. An election timeout is 10 to 20 ticks.
const TICKS: u64 = 400;

pub(crate) type Tracer = tracer::Tracer<File>;

/// A file in memory, which several tracers may share.
#[derive(Clone, Default)]
pub(crate) struct File(Rc<RefCell<Vec<u8>>>);

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What a seed chooses for all nodes.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub nodes: u64,
    pub pre_vote: bool,
    pub check_quorum: bool,
    pub has_small_batches: bool,
    /// The number of applied entries after which a node takes a snapshot.
    pub snapshot_interval: u64,
}

pub(crate) enum Input<M> {
    Tick,
    Message(M),
    Propose,
    TransferLeadership(u64),
    /// The oldest pending write reaches the disk.
    Sync,
}

/// An implementation of Raft with its disk.
pub(crate) trait Node: Sized {
    const NAME: &str;
    type Disk: Default;
    type Message: Clone;

    fn start(id: u64, settings: Settings, disk: Self::Disk, now: u64, seed: u64) -> Self;
    /// Loses all pending writes.
    fn crash(self) -> Self::Disk;
    /// Returns false if the input did not apply, such as a proposal to a follower.
    fn step(&mut self, now: u64, input: Input<Self::Message>) -> bool;
    fn log_state(&self, tracer: &mut Tracer);
    /// Returns the messages to send, each with its recipient, and logs the applied entries.
    fn output(&mut self, now: u64, tracer: &mut Tracer) -> Vec<(u64, Self::Message)>;
    /// Passes on a message's type and fields.
    fn describe(message: &Self::Message, log: &mut dyn FnMut(&str, Fields));
}

struct Cluster<N: Node> {
    random: Pcg64,
    now: u64,
    up: BTreeMap<u64, (N, Tracer)>,
    /// By the tick of arrival: the sender, the recipient and the message.
    in_flight: BTreeMap<u64, Vec<(u64, u64, N::Message)>>,
    /// One bit for each node on the other side of a partition.
    sides: u64,
    loss_percent: u64,
}

/// Returns the trace of one run: one file for an even seed, and one per node for an odd one.
pub(crate) fn run<N: Node>(seed: u64) -> Vec<String> {
    let (up, in_flight, random) = (BTreeMap::new(), BTreeMap::new(), Pcg64::seed_from_u64(seed));
    let mut it = Cluster::<N> { random, now: 0, up, in_flight, sides: 0, loss_percent: 0 };
    let settings = Settings {
        nodes: [2, 3, 3, 3, 4, 5, 5][it.below(7) as usize],
        pre_vote: it.below(2) == 0,
        check_quorum: it.below(2) == 0,
        has_small_batches: it.below(2) == 0,
        snapshot_interval: [5, 20, 1_000][it.below(3) as usize],
    };
    it.loss_percent = it.below(20);
    let file_count = if seed.is_multiple_of(2) { 1 } else { settings.nodes };
    let files = Vec::from_iter((0..file_count).map(|_| File::default()));
    let mut disks = BTreeMap::from_iter((1..=settings.nodes).map(|id| (id, N::Disk::default())));
    for now in 0..TICKS {
        it.now = now;
        for (from, to, message) in it.in_flight.remove(&now).unwrap_or_default() {
            if let Some((_, tracer)) = it.up.get_mut(&to) {
                N::describe(&message, &mut |kind, fields| tracer.recv(from, kind, fields));
                it.step(to, Input::Message(message));
            }
        }
        for id in 1..=settings.nodes {
            if (now == 0 || it.below(10) == 0)
                && let Some(disk) = disks.remove(&id)
            {
                let node = N::start(id, settings, disk, now, it.random.next_u64());
                let mut tracer = Tracer::new(id, files[(id % file_count) as usize].clone());
                node.log_state(&mut tracer);
                it.up.insert(id, (node, tracer));
            }
            it.step(id, Input::Tick);
            while it.below(5) == 0 {
                it.step(id, Input::Propose);
            }
            while it.below(4) != 0 {
                it.step(id, Input::Sync);
            }
        }
        let victim = 1 + it.below(settings.nodes);
        match it.below(150) {
            0..3 => it.sides = it.below(1 << settings.nodes) << 1,
            3..6 => it.sides = 0,
            6 => (1..=settings.nodes).for_each(|id| it.step(id, Input::TransferLeadership(victim))),
            7..10 if let Some((node, mut tracer)) = it.up.remove(&victim) => {
                tracer.event("crash", &[]);
                disks.insert(victim, node.crash());
            }
            _ => {}
        }
    }
    files.iter().map(|file| String::from_utf8(file.0.take()).expect("a trace is text")).collect()
}

impl<N: Node> Cluster<N> {
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn step(&mut self, id: u64, input: Input<N::Message>) {
        let Some((node, tracer)) = self.up.get_mut(&id) else { return };
        if !node.step(self.now, input) {
            return;
        }
        let messages = node.output(self.now, tracer);
        for (to, message) in &messages {
            N::describe(message, &mut |kind, fields| tracer.send(*to, kind, fields));
        }
        node.log_state(tracer);
        for (to, message) in messages {
            let is_cut = (self.sides >> id ^ self.sides >> to) & 1 == 1;
            if is_cut || self.below(100) < self.loss_percent {
                continue;
            }
            for _ in 0..=u64::from(self.below(20) == 0) {
                let delay_max = if self.below(15) == 0 { 60 } else { 2 };
                let arrival = self.now + 1 + self.below(delay_max);
                self.in_flight.entry(arrival).or_default().push((id, to, message.clone()));
            }
        }
    }
}
