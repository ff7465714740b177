//! Looking at a run: from a simulation at one moment to a scene.

pub mod chance;
pub mod checks;
mod client;
pub mod inspector;
mod logs;
mod meaning;
mod menu;
pub mod message;
pub mod timeline;

use crate::simulation::record::newest;
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::simulation::text;
use crate::view::layout::{Layout, Point};
use crate::view::scene::menu::Menu;
use crate::view::scene::timeline::Window;
use crate::view::scene::{
    Awaited, Ballot, BallotState, Degradation, Link, Machine, Membership, Node, Role, Scene, Side,
};
use raft_core::id::{EntryId, Index, NodeId, Term};
use raft_core::raft::disk::Durable;
use raft_core::raft::membership::{Configuration, Goal};
use raft_core::raft::message::{Body, Payload};
use raft_core::raft::{self, Raft, quorum};
use raft_core::replica::{Envelope, PeerBody, Replica};
use raft_core::time::{Instant, micros};
use raft_sim::{Endpoint, Flight, Packet, Sim};
use std::time::Duration;

/// How a visitor looks at a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ViewOptions {
    /// What is picked.
    pub picked: Option<Selection>,
    /// Whether the screen is narrow.
    pub narrow: bool,
    /// How many times as high as wide the stage's frame is.
    pub aspect: f64,
    /// Whether messages stand still half-way, for visitors who want less motion.
    pub still: bool,
    /// Whether time runs too fast to follow single messages.
    pub fast: bool,
    /// The stretch of time on the timeline.
    pub window: Window,
}

/// How many times as high as wide the stage is where nothing says otherwise.
const ASPECT: f64 = 0.7;

impl ViewOptions {
    /// In a wide frame, with nothing picked.
    pub const fn of(window: Window) -> Self {
        Self { picked: None, narrow: false, aspect: ASPECT, still: false, fast: false, window }
    }

    pub(crate) fn has_picked(&self, node: NodeId) -> bool {
        match self.picked {
            Some(Selection::Node(picked)) => picked == node,
            Some(Selection::Group(group)) => group.contains(node),
            _ => false,
        }
    }

    /// The entry that is picked.
    pub(crate) fn entry(&self) -> Option<Index> {
        match self.picked {
            Some(Selection::Entry(index)) => Some(index),
            _ => None,
        }
    }

    /// The indexes shown of logs of which the longest ends at `last`: the newest, or those round
    /// the picked one.
    pub(crate) fn log_indexes(&self, last: Index) -> Vec<Index> {
        let columns = if self.narrow { 6 } else { 10 };
        // One column stays free: the next entry has a place to appear in.
        let newest = last.0.saturating_add(2).saturating_sub(columns);
        let picked = self.entry().map_or(newest, |index| index.0.saturating_sub(columns / 2));
        let first = newest.min(picked).max(1);
        (first..first + columns).map(Index).collect()
    }
}

/// A disk that takes so long for a sync hangs: no election waits for it.
pub(crate) const HUNG: Duration = Duration::from_secs(60);

/// The most events shown: what one cares to scroll through.
pub(crate) const STORY_MAX: usize = 120;

/// What there is to see of a run at its moment.
pub fn scene(run: &Run, view: &ViewOptions) -> Scene {
    let sim = run.sim();
    let stage = Stage::new(started(sim).map(raft_sim::Node::id).collect(), view);
    let members = configuration(run);
    let nodes: Vec<Node> =
        started(sim).map(|node| self::node(run, view, &stage, members, node)).collect();
    // Too fast for single messages, only those are shown that stand still.
    let shown = sim.flights().filter(|flight| !view.fast || flight.held);
    let messages = shown.filter_map(|flight| message::message(sim, view, &stage, flight)).collect();
    let mut scene = Scene {
        now: sim.now(),
        links: links(sim, view, &stage),
        everywhere: trouble(sim.network_degradation()),
        sides: sides(sim, members),
        joint: members.and_then(joint),
        outlook: chance::outlook(sim),
        messages,
        fast: view.fast,
        crowd: None,
        logs: logs::of(run, view, &nodes),
        requests: client::requests(run),
        asks_first: sim.preferred_node(),
        group: match view.picked {
            Some(Selection::Group(group)) => Some(group),
            _ => None,
        },
        menu: Menu::default(),
        tries: Menu::default(),
        story: newest(run.record().events_until(run.steps()), STORY_MAX, &|_| true),
        violation: sim.violation().map(|violation| {
            format!("{} does not hold any more: {}", violation.property, text::summary(violation))
        }),
        over: run.next_at().is_none() && sim.options().faults.is_some(),
        events: sim.counters().events,
        trace_hash: sim.trace_hash(),
        nodes,
        layout: stage.layout,
    };
    scene.menu = menu::picked(run, &scene, view.picked);
    scene.tries = menu::tries(run, &scene);
    scene
}

/// The nodes that were ever started: the others are nobody yet.
fn started(sim: &Sim) -> impl Iterator<Item = &raft_sim::Node> {
    sim.nodes().filter(|node| node.has_started())
}

/// The members as the node sees them that knows best: the leader of the latest term, or who could
/// be the next, unless a node that is down knows later ones to be committed.
fn configuration(run: &Run) -> Option<&Configuration> {
    let sim = run.sim();
    if let Some(leader) = latest_leader(sim) {
        return Some(leader.raft().configuration());
    }
    let running = sim.nodes().filter_map(raft_sim::Node::replica).map(Replica::raft);
    // A change that only a deposed leader has will be discarded. Who has just started for the first
    // time knows nobody.
    let knows = |raft: &&Raft| {
        let knows_some = !raft.configuration().members.is_empty();
        (chance::could_win(sim, raft.id()), knows_some, raft.term(), raft.log().last())
    };
    let best = running.max_by_key(knows);
    // Those who run may all have been removed, and have missed what was committed since.
    let disks = sim.nodes().filter_map(|node| committed_configuration(run.on_disk(node.id())?));
    let missed = disks.filter(|(at, _)| best.is_none_or(|best| *at > best.log().last()));
    missed.max_by_key(|(at, _)| *at).map(|(_, members)| members).or(best.map(Raft::configuration))
}

/// The last members that a disk knows to be committed, and the entry at which they hold.
fn committed_configuration(disk: &Durable) -> Option<(EntryId, &Configuration)> {
    let base = disk.snapshot.as_ref().map(|meta| (meta.last, &meta.configuration));
    let first = base.map_or(0, |(last, _)| last.index.0) + 1;
    let entries = disk.entries.iter().zip(first..=disk.commit.0);
    let changes = entries.filter_map(|(entry, index)| match &entry.payload {
        Payload::Configuration(members) => {
            Some((EntryId { term: entry.term, index: Index(index) }, &**members))
        }
        Payload::Noop | Payload::Command(_) => None,
    });
    changes.last().or(base)
}

/// The leader of the latest term, if some node leads.
pub(crate) fn latest_leader(sim: &Sim) -> Option<&Replica> {
    let running = sim.nodes().filter_map(raft_sim::Node::replica);
    let leaders = running.filter(|replica| matches!(replica.raft().role(), raft::Role::Leader(_)));
    leaders.max_by_key(|replica| replica.raft().term())
}

fn standing(sim: &Sim, members: Option<&Configuration>, node: NodeId) -> Membership {
    match members {
        Some(members) if members.is_voter(node) => Membership::Voter,
        Some(members) if members.learners.contains_key(&node) => Membership::Learner,
        Some(_) => Membership::Outside,
        // With every node down and no change on a disk, the founders are the members.
        None if node.0 <= sim.options().nodes => Membership::Voter,
        None => Membership::Outside,
    }
}

/// Who stands where.
pub(crate) struct Stage {
    pub(crate) layout: Layout,
    pub(crate) ids: Vec<NodeId>,
    places: Vec<Point>,
}

impl Stage {
    /// These nodes in a ring.
    pub(crate) fn new(ids: Vec<NodeId>, view: &ViewOptions) -> Self {
        let layout = Layout::new(ids.len(), view.narrow, view.aspect);
        let places = (0..ids.len()).map(|place| layout.node(place)).collect();
        Self { layout, ids, places }
    }

    pub(crate) fn at(&self, node: NodeId) -> Point {
        let place = self.ids.iter().position(|id| *id == node);
        place.map_or_else(|| self.layout.center(), |place| self.places[place])
    }

    fn rim(&self, place: Endpoint) -> (Point, f64) {
        match place {
            Endpoint::Node(node) => (self.at(node), self.layout.radius),
            Endpoint::Client(_) => (self.layout.client(), self.layout.client_radius()),
        }
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let ids = &self.ids;
        (0..ids.len()).flat_map(move |a| (a + 1..ids.len()).map(move |b| (ids[a], ids[b])))
    }
}

fn node(
    run: &Run,
    view: &ViewOptions,
    stage: &Stage,
    members: Option<&Configuration>,
    node: &raft_sim::Node,
) -> Node {
    let (sim, id) = (run.sim(), node.id());
    let place = stage.ids.iter().position(|other| *other == id).unwrap_or_default();
    let scene = Node {
        id,
        at: stage.places[place],
        outwards: stage.layout.outwards(place),
        role: Role::Down,
        term: Term(0),
        vote: None,
        leader: None,
        timer_us: None,
        timer: None,
        ballots: Vec::new(),
        majority: None,
        last: Index(0),
        durable: Index(0),
        commit: Index(0),
        applied: Index(0),
        selected: view.has_picked(id),
        standing: standing(sim, members, id),
        is_unadmitted: members.is_some_and(|members| members.is_unadmitted(id, node.incarnation())),
        awaits: None,
        machine: Machine {
            frozen: node.is_paused(),
            slow_disk: node.slow_sync().is_some_and(|sync| sync < HUNG),
            hung_disk: node.slow_sync().is_some_and(|sync| sync >= HUNG),
            full_disk: node.disk_is_full(),
            clock_ppm: match node.clock_rate_ppm() {
                // Where no clock is quite right, none is wrong.
                800_000..=1_200_000 => 1_000_000,
                rate => rate,
            },
        },
    };
    let Some(replica) = node.replica() else {
        let state = run.on_disk(id).map(|disk| disk.hard_state).unwrap_or_default();
        return Node { term: state.term, vote: state.vote, ..scene };
    };
    let raft = replica.raft();
    let longest_us = micros(sim.options().timing.election_timeout_max) as f64;
    let timer_us = patience_us(sim, raft, node.time(sim.now()));
    let last = raft.log().last_index();
    Node {
        role: Role::of(raft),
        term: raft.term(),
        vote: raft.vote(),
        leader: raft.leader(),
        timer_us: timer_us.map(|left| left * 1_000_000 / node.clock_rate_ppm().max(1)),
        timer: timer_us.map(|left| left as f64 / longest_us),
        ballots: ballots(sim, stage, raft, scene.outwards),
        last,
        durable: raft.log().durable().min(last),
        majority: majority(raft.configuration()),
        commit: raft.commit_index(),
        applied: replica.applied_index(),
        awaits: awaits(raft),
        ..scene
    }
}

/// The most pressing of what a node waits for, if it leads.
fn awaits(raft: &Raft) -> Option<Awaited> {
    if let Some(heir) = raft.transfer_target() {
        return Some(Awaited::Transferee(heir));
    }
    if raft.is_confirming_reads() {
        return Some(Awaited::Confirmation);
    }
    let (learner, _) =
        raft.configuration().learners.iter().find(|(_, goal)| **goal != Goal::Stay)?;
    (Role::of(raft) == Role::Leader).then_some(Awaited::Learner(*learner))
}

/// How many voters are a majority, unless two sets of them count.
pub(crate) fn majority(members: &Configuration) -> Option<usize> {
    (!members.is_joint()).then_some(quorum::majority(members.voters.len()))
}

/// The old voters and the new, while both count.
pub(crate) fn joint(members: &Configuration) -> Option<[Vec<NodeId>; 2]> {
    let sets = || [&members.outgoing, &members.voters].map(|set| set.iter().copied().collect());
    members.is_joint().then(sets)
}

/// Microseconds until the node stands for election or, if it leads, until it steps down because it
/// has heard from no quorum; none of one that will not stand. `now` is what its own clock shows.
fn patience_us(sim: &Sim, raft: &Raft, now: Instant) -> Option<u64> {
    if let Some(due) = raft.election_deadline() {
        return raft.can_campaign().then(|| due.0.saturating_sub(now.0));
    }
    let raft::Role::Leader(leader) = raft.role() else { return None };
    let heard_at = |voter: &NodeId| match leader.followers.get(voter) {
        Some(progress) => progress.heard_at.unwrap_or_default(),
        None => now,
    };
    let voters = || raft.configuration().all_voters();
    // The latest moment since which a quorum has been heard from.
    let heard_at = voters()
        .map(|voter| heard_at(&voter))
        .filter(|moment| raft.configuration().has_quorum(|voter| heard_at(&voter) >= *moment))
        .max()?;
    let due = heard_at + sim.options().timing.election_timeout_max;
    (heard_at > Instant(0)).then(|| due.0.saturating_sub(now.0))
}

fn ballots(sim: &Sim, stage: &Stage, raft: &Raft, outwards: Point) -> Vec<Ballot> {
    let raft::Role::Candidate(candidate) = raft.role() else { return Vec::new() };
    let is_coming = |voter: NodeId| {
        sim.flights().filter_map(envelope).any(|envelope| {
            let answer = matches!(&envelope.body, PeerBody::Raft(message) if matches!(message.body,
                Body::RequestVoteReply { election_term, pre_vote, rejection: None, .. }
                    if election_term == candidate.election_term && pre_vote == candidate.pre_vote));
            envelope.from == voter && envelope.to == raft.id() && answer
        })
    };
    let own = stage.at(raft.id());
    let ballot = |voter: &NodeId| Ballot {
        voter: *voter,
        towards: if *voter == raft.id() { outwards } else { own.towards(stage.at(*voter)) },
        state: match candidate.votes.get(voter) {
            Some(true) => BallotState::Granted,
            Some(false) => BallotState::Refused,
            None if is_coming(*voter) => BallotState::Coming,
            None => BallotState::Open,
        },
    };
    stage.ids.iter().filter(|id| raft.configuration().is_voter(**id)).map(ballot).collect()
}

fn envelope(flight: &Flight) -> Option<&Envelope> {
    match &flight.packet {
        Packet::Peer(envelope) => Some(envelope),
        Packet::Request { .. } | Packet::Response { .. } => None,
    }
}

fn links(sim: &Sim, view: &ViewOptions, stage: &Stage) -> Vec<Link> {
    let traffic = |from: NodeId, to: NodeId| {
        let along = |flight: &&Flight| {
            flight.from == Endpoint::Node(from) && flight.to == Endpoint::Node(to)
        };
        // Where messages are shown one by one, nobody counts them.
        if view.fast { sim.flights().filter(along).count() } else { 0 }
    };
    stage
        .pairs()
        .map(|(a, b)| Link {
            pair: (a, b),
            cut_there: sim.is_cut(a, b),
            cut_back: sim.is_cut(b, a),
            there: trouble(sim.link_degradation(a, b)),
            back: trouble(sim.link_degradation(b, a)),
            traffic: (traffic(a, b), traffic(b, a)),
            selected: view.picked == Some(Selection::Link(a, b)),
        })
        .collect()
}

fn trouble((by, loss_ppm): (Duration, u32)) -> Degradation {
    Degradation { later_ms: by.as_millis() as u64, loss_percent: loss_ppm.div_ceil(10_000) }
}

/// The groups of running nodes that reach each other both ways, if there is more than one.
fn sides(sim: &Sim, members: Option<&Configuration>) -> Vec<Side> {
    let mut left: Vec<NodeId> =
        sim.nodes().filter(|node| node.is_up()).map(raft_sim::Node::id).collect();
    let mut sides = Vec::new();
    // No vote is passed on: who neither votes nor leads joins no two sides, and is with the leader
    // if it can be.
    let leader = latest_leader(sim).map(|leader| leader.raft().id());
    let leads = |id: &NodeId| leader == Some(*id);
    let counts = |id: &NodeId| leads(id) || members.is_some_and(|members| members.is_voter(*id));
    while !left.is_empty() {
        let first = left.iter().position(leads).or(left.iter().position(counts));
        let mut nodes = vec![left.remove(first.unwrap_or(0))];
        let mut reached = 0;
        while let Some(&from) = nodes.get(reached) {
            let is_linked = |to: &mut NodeId| {
                (counts(&from) || !counts(to)) && !sim.is_cut(from, *to) && !sim.is_cut(*to, from)
            };
            nodes.extend(left.extract_if(.., is_linked));
            reached += 1;
        }
        let quorum = members.is_some_and(|members| {
            let can = |node: &raft_sim::Node| {
                !node.is_paused() && !members.is_unadmitted(node.id(), node.incarnation())
            };
            members.has_quorum(|id| {
                nodes.contains(&id) && sim.nodes().any(|node| node.id() == id && can(node))
            })
        });
        sides.push(Side { nodes, quorum });
    }
    if sides.len() > 1 { sides } else { Vec::new() }
}

/// How many of a leader's voters have its entry on disk, those that are down too.
pub(crate) fn disks(run: &Run, leader: &Raft, index: Index) -> usize {
    let logs = leader.configuration().all_voters().filter_map(|id| logs::Log::of(run, id));
    logs.filter(|log| log.cell(index).term_on_disk() == leader.log().term_at(index)).count()
}

/// Whether anything is on its way at a moment; if not, there is nothing to see but time.
pub fn is_quiet(run: &Run) -> bool {
    run.sim().flights().next().is_none()
}

/// Whether some node leads.
pub fn has_leader(run: &Run) -> bool {
    run.sim()
        .nodes()
        .filter_map(raft_sim::Node::replica)
        .any(|replica| Role::of(replica.raft()) == Role::Leader)
}
