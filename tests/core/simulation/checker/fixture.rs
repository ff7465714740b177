//! A fake three-node cluster whose states a test builds by hand and shows to the checker.

use raft_kv_consensus::{
    Body, Configuration, Durable, Entry, HardState, Log, Member, Message, Payload, Progress,
    VoteRejection,
};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::api::{
    Command, Condition, OpResult, Receipt, ReplicaCount, TxnResult, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Revision, Term, WriteSeq};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::{ClusterTime, Instant};
use raft_kv_replica::{Effects, Envelope, Freshness, PeerBody};
use raft_kv_sim::Sometimes;
use raft_kv_sim::checker::{Check, Checker, Property, View};
use raft_kv_store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The property that `check` reports as violated. Panics if the check passed.
pub(crate) fn violated(check: Check) -> Property {
    check.expect_err("the checker missed a violation").property
}

pub(crate) fn entry(term: u64) -> Entry {
    Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop }
}

pub(crate) fn configuration(term: u64, configuration: &Configuration) -> Entry {
    Entry { payload: Payload::Configuration(Box::new(configuration.clone())), ..entry(term) }
}

pub(crate) fn voters(ids: &[u64]) -> Configuration {
    let voters: BTreeSet<NodeId> = ids.iter().copied().map(NodeId).collect();
    Configuration { voters, ..Configuration::default() }
}

pub(crate) fn set(key: &'static str, value: &'static str) -> Payload {
    let write = Write::set(key.into(), value.into(), Condition::Any);
    Payload::Command(Command::new(None, write).encode())
}

/// The reply to a set in the first entry.
pub(crate) fn written(replicas: Option<ReplicaCount>) -> Reply {
    Reply::Txn(TxnResult {
        revision: Revision(2),
        succeeded: true,
        results: vec![OpResult::Put { revision: Revision(2), previous: None }],
        receipt: Some(Receipt { index: Index(1), replicas, replaced: 0, conflict: None }),
    })
}

/// The state of a fake node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) entries: Vec<Entry>,
    pub(crate) leads: bool,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    pub(crate) store: Store,
    pub(crate) snapshot: EntryId,
    /// Whether the node considers its whole log durable. Otherwise it considers none of it durable.
    pub(crate) durable: bool,
}

impl Node {
    /// A follower that voted for itself, with no-op entries of the given `terms`.
    pub(crate) fn new(id: u64, term: u64, terms: &[u64]) -> Self {
        Self {
            id,
            term,
            vote: id,
            entries: terms.iter().map(|term| entry(*term)).collect(),
            leads: false,
            commit: 0,
            applied: 0,
            store: Store::default(),
            snapshot: EntryId::default(),
            durable: false,
        }
    }
}

/// A checker and the fake cluster that it observes.
pub(crate) struct Fixture {
    pub(crate) checker: Checker,
    pub(crate) configuration: Configuration,
    pub(crate) followers: BTreeMap<NodeId, Progress>,
    limits: Limits,
    /// The last state shown for each node.
    nodes: BTreeMap<u64, Node>,
    writes: u64,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(crate) fn with(limits: Limits) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: format!("node-{id}:8000"),
            incarnation: Incarnation::UNKNOWN,
        };
        let members: Vec<Member> = (1..=3).map(member).collect();
        let configuration = Configuration::initial(&members);
        let mut cluster = Self {
            checker: Checker::new(configuration.clone(), limits.clone()),
            limits,
            configuration,
            followers: BTreeMap::new(),
            nodes: (1..=3).map(|id| (id, Node::new(id, 0, &[]))).collect(),
            writes: 0,
        };
        cluster.bootstrap();
        cluster
    }

    /// Replaces the checker with a new one whose initial configuration is `self.configuration`.
    pub(crate) fn bootstrap(&mut self) {
        self.checker = Checker::new(self.configuration.clone(), self.limits.clone());
        (1..=3).for_each(|id| self.checker.on_wipe(NodeId(id), Incarnation(id)));
    }

    /// Shows the checker a step without output.
    pub(crate) fn show(&mut self, node: Node) -> Check {
        self.step(node, &Effects::default())
    }

    /// Elects node `id` unanimously as leader of `term`, with entries of the given `terms`.
    pub(crate) fn elect(&mut self, id: u64, term: u64, terms: &[u64]) -> Check {
        for voter in (1..=3).filter(|voter| *voter != id) {
            self.vote(voter, id, term)?;
        }
        self.write(id, term, id, Vec::new());
        self.show(Node { leads: true, ..Node::new(id, term, terms) })
    }

    /// Makes `voter` persist and send a vote for `candidate`.
    pub(crate) fn vote(&mut self, voter: u64, candidate: u64, term: u64) -> Check {
        self.vote_for_incarnation(voter, candidate, Incarnation(candidate), term)
    }

    /// Like [`Fixture::vote`], for a specific incarnation of the candidate.
    pub(crate) fn vote_for_incarnation(
        &mut self,
        voter: u64,
        candidate: u64,
        incarnation: Incarnation,
        term: u64,
    ) -> Check {
        self.send_vote(voter, candidate, incarnation, term, None)
    }

    /// Like [`Fixture::vote`], for a voter that is unconfirmed.
    pub(crate) fn vote_unconfirmed(&mut self, voter: u64, candidate: u64, term: u64) -> Check {
        let rejection = Some(VoteRejection::Unconfirmed);
        self.send_vote(voter, candidate, Incarnation(candidate), term, rejection)
    }

    fn send_vote(
        &mut self,
        voter: u64,
        candidate: u64,
        incarnation: Incarnation,
        term: u64,
        rejection: Option<VoteRejection>,
    ) -> Check {
        self.write(voter, term, candidate, Vec::new());
        let node = Node { term, vote: candidate, leads: false, ..self.nodes[&voter].clone() };
        let body = Body::RequestVoteReply {
            election_term: Term(term),
            pre_vote: false,
            incarnation,
            rejection,
        };
        self.step(node, &send_effects(voter, candidate, term, body))
    }

    /// Elects node `id`, writes entries of the given `terms` to every disk, and commits them all.
    pub(crate) fn commit(&mut self, id: u64, term: u64, terms: &[u64]) -> Check {
        self.elect(id, term, terms)?;
        for node in 1..=3 {
            let entries = terms.iter().map(|term| entry(*term)).collect();
            self.write(node, term, id, entries);
        }
        let commit = terms.len() as u64;
        self.show(Node { leads: true, commit, ..Node::new(id, term, terms) })
    }

    /// Like [`Fixture::commit`], with entries of `term` that carry the payloads in `log`.
    pub(crate) fn commit_payloads(&mut self, id: u64, term: u64, log: &[Payload]) -> Check {
        self.elect(id, term, &[])?;
        let entry = |payload: &Payload| Entry { payload: payload.clone(), ..entry(term) };
        let entries: Vec<Entry> = log.iter().map(entry).collect();
        for node in 1..=3 {
            self.write(node, term, id, entries.clone());
        }
        let commit = entries.len() as u64;
        self.show(Node { leads: true, commit, entries, ..Node::new(id, term, &[]) })
    }

    /// Makes node `id` sync `term`, a log, and its vote in that term (for itself if it has none).
    pub(crate) fn sync(&mut self, id: u64, term: u64, terms: &[u64]) {
        let before = &self.nodes[&id];
        let vote = if before.term == term { before.vote } else { id };
        self.write(id, term, vote, terms.iter().map(|term| entry(*term)).collect());
    }

    pub(crate) fn write(&mut self, id: u64, term: u64, vote: u64, entries: Vec<Entry>) {
        self.writes += 1;
        let seq = WriteSeq(self.writes);
        let hard_state = Some(HardState { term: Term(term), vote: Some(NodeId(vote)) });
        let write = DiskWrite { seq, hard_state, first: Index(1), entries, ..DiskWrite::default() };
        let effects = Effects { write: Some(write), ..Effects::default() };
        let node = self.nodes[&id].clone();
        let leads = node.leads && node.term == term;
        self.step(Node { term, vote, leads, ..node }, &effects).unwrap();
        self.checker.on_sync(NodeId(id), seq).unwrap();
    }

    /// Like [`Fixture::show`], but lets the node's vote change within a term.
    pub(crate) fn show_exactly(&mut self, node: Node) -> Check {
        let log = log(&node);
        let view = view(&node, &log, &self.configuration, &self.followers);
        self.checker.on_step(&view, &Effects::default(), &mut Sometimes::default())
    }

    /// Makes node `id`, in `term` and with an empty log, send `body` to node 2.
    pub(crate) fn send(&mut self, id: u64, term: u64, body: Body) -> Check {
        self.send_from(Node::new(id, term, &[]), body)
    }

    pub(crate) fn send_from(&mut self, node: Node, body: Body) -> Check {
        let effects = send_effects(node.id, 2, node.term, body);
        self.step(node, &effects)
    }

    /// Makes node `id` submit a disk write that is never synced.
    pub(crate) fn submit_write(&mut self, id: u64) -> Check {
        self.writes += 1;
        let write = DiskWrite { seq: WriteSeq(self.writes), ..DiskWrite::default() };
        let effects = Effects { write: Some(write), ..Effects::default() };
        self.step(self.nodes[&id].clone(), &effects)
    }

    /// Runs the final check on `node`, whose disk holds entries of the terms in `disk`.
    pub(crate) fn check_final(&mut self, node: Node, disk: &[u64]) -> Check {
        let node = Node { vote: self.nodes[&node.id].vote, ..node };
        let hard_state = HardState { term: Term(node.term), vote: Some(NodeId(node.vote)) };
        let entries = disk.iter().map(|term| entry(*term)).collect();
        let found = Durable { hard_state, snapshot: None, entries, ..Durable::default() };
        let log = log(&node);
        let view = view(&node, &log, &self.configuration, &self.followers);
        self.checker.check_final(&view, &found, &Store::default())
    }

    /// Shows the checker a step. Within a term, the node keeps its previous vote.
    pub(crate) fn step(&mut self, mut node: Node, effects: &Effects) -> Check {
        let before = &self.nodes[&node.id];
        if before.term == node.term {
            node.vote = before.vote;
        }
        let log = log(&node);
        let view = view(&node, &log, &self.configuration, &self.followers);
        self.checker.on_step(&view, effects, &mut Sometimes::default())?;
        self.nodes.insert(node.id, node);
        Ok(())
    }
}

pub(crate) fn send_effects(from: u64, to: u64, term: u64, body: Body) -> Effects {
    let body = PeerBody::Raft(Message {
        term: Term(term),
        cluster_incarnation: Incarnation::UNKNOWN,
        recipient: Incarnation::UNKNOWN,
        body,
    });
    let (from, to, incarnation) = (NodeId(from), NodeId(to), Incarnation(from));
    Effects { send: vec![Envelope { from, incarnation, to, body }], ..Effects::default() }
}

/// Builds the node's log, either entirely durable or entirely unsynced.
fn log(node: &Node) -> Log {
    if node.durable {
        return Log::restore(EntryId::default(), node.entries.clone());
    }
    let mut log = Log::restore(EntryId::default(), Vec::new());
    node.entries.iter().cloned().for_each(|entry| _ = log.append(entry));
    log
}

fn view<'a>(
    node: &'a Node,
    log: &'a Log,
    configuration: &'a Configuration,
    followers: &'a BTreeMap<NodeId, Progress>,
) -> View<'a> {
    static LIMITS: LazyLock<Limits> = LazyLock::new(Limits::default);
    let index = Index(node.applied);
    let applied = EntryId { index, term: log.term_at(index).unwrap_or_default() };
    View {
        limits: &LIMITS,
        node: NodeId(node.id),
        term: Term(node.term),
        vote: Some(NodeId(node.vote)),
        followers: node.leads.then_some(followers),
        leader_since: None,
        has_leader: node.leads,
        leader_heard_at: Instant::default(),
        commit: Index(node.commit),
        applied: Index(node.applied),
        freshness: Freshness { applied, answered_term: applied.term, ..Freshness::default() },
        snapshot: node.snapshot,
        disk_is_full: false,
        is_receiving_snapshot: false,
        is_loading: false,
        is_unavailable: false,
        holds_watch_responses: false,
        holds_writes: false,
        configuration,
        log,
        store: &node.store,
    }
}
