//! A real cluster, as its nodes show it to whoever watches: what was seen of each of them, over
//! time. Nothing here can command anything.
//!
//! Moments are those at which sightings came, by the clock of who watches: the clocks of nodes have
//! nothing to do with each other. Everything is bounded, and the oldest goes first.

mod belief;
mod door;
mod fork;
mod inspector;
mod members;
mod node;
mod quorum;
mod sample;
mod scene_builder;
mod seen;
mod trouble;
mod words;

pub(crate) use belief::NUMBER_MAX;
pub use belief::believe;
pub use door::Door;
pub use fork::Fork;
pub use quorum::Quorum;

use crate::cluster::trace::Moments;
use crate::simulation::describe::Told;
use crate::simulation::record::{RoleSpan, bound};
use crate::view::scene::{EventKind, Role, RunEvent};
use node::Node;
use raft_core::id::{Incarnation, NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::{Event, RoleName};
use raft_core::request::Status;
use raft_core::telemetry::{EVENTS_MAX, StatusReport};
use raft_core::time::{Instant, micros};
use sample::{FLIGHT, Samples};
use seen::Seen;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long a node may say nothing before it counts as not heard from. A watched node says
/// something four times a second; beyond that comes what a busy browser holds up.
pub const SILENCE_MAX: Duration = Duration::from_millis(750);

/// How often time is to [pass](Live::pass) at least, whether anything is drawn and heard or not.
pub const TICK: Duration = Duration::from_millis(250);

/// If no time has passed for longer than this, who listens was held up.
const HELD_UP: Duration = Duration::from_millis(500);

/// A recording is first looked at when all nodes have had the time to answer.
const OPENS_AT: Instant = Instant(50_000);

/// If no time has passed for so long, the page has stood still. A hidden one has a tick in a
/// second.
const STANDSTILL: Duration = Duration::from_secs(2);

/// How long to wait before a node is dialled again, in milliseconds, at first and at most: each
/// time in vain doubles it.
pub(crate) const DIAL_INTERVAL_MS: (i32, i32) = (250, 1_000);

/// Commits nearer to each other than this are told as one.
const COMMITS_APART: Duration = Duration::from_millis(750);

/// The most events and changes of a role kept, of each: far more than one reads.
const HAPPENINGS_MAX: usize = 10_000;

/// A cluster that is watched.
#[derive(Debug, Default)]
pub struct Live {
    now: Instant,
    /// The moment that is looked at; `None` for the present one.
    here: Option<Instant>,
    /// Nothing comes any more: all of it was recorded.
    is_recording: bool,
    nodes: BTreeMap<NodeId, Node>,
    /// Before this moment nodes were heard from that have made room for others.
    kept_from: Instant,
    events: Vec<Rc<RunEvent>>,
    /// The number of the next happening.
    next: u64,
    samples: Samples,
    /// From when to when nobody listened; the last may not have ended.
    away: Vec<(Instant, Option<Instant>)>,
    /// The node that was heard from first: the page is attached by it, and learns of the others
    /// from it.
    first: Option<NodeId>,
    /// The [founder](raft_core::raft::membership::Configuration::founder) of the cluster that is
    /// watched.
    founder: Incarnation,
    /// How many there were: nodes that are wiped found another cluster at the same addresses.
    clusters: u32,
}

impl Live {
    /// What was recorded of a cluster, from its beginning on. Where moments are far apart, the
    /// recorder stood still.
    pub fn of_recording(moments: Moments) -> Self {
        let mut live = Self { is_recording: true, ..Self::default() };
        let mut moments = moments.into_iter();
        while let Some((at, sighting)) = moments.next() {
            let Some(sighting) = sighting else {
                live.pass(at);
                continue;
            };
            let id = sighting.status.node;
            // A trace with anything in it that cannot be was refused as a whole.
            let _ = live.take_in(at, sighting);
            // A trace does not have the end of a connection, but it has what comes next. To wait
            // for the silence would leave a dead leader in office beside its successor.
            let mut listened = at;
            for (then, next) in moments.as_slice() {
                if *then > listened + HELD_UP {
                    break;
                } else if *then - at > SILENCE_MAX {
                    live.now.0 += 1;
                    live.silence(id, "it says nothing from here on");
                    break;
                } else if next.as_ref().is_some_and(|next| next.status.node == id) {
                    break;
                }
                listened = *then;
            }
        }
        live.stay(live.first_kept().max(OPENS_AT));
        live
    }

    /// Whether it was recorded, and nothing comes any more.
    pub fn is_recording(&self) -> bool {
        self.is_recording
    }

    /// Takes in what a node showed at a moment.
    ///
    /// # Errors
    /// Why no node can have shown it; then nothing of it is taken in.
    pub fn take_in(&mut self, at: Instant, sighting: StatusReport) -> Result<(), String> {
        self.pass(at);
        believe(&sighting)?;
        let (id, status) = (sighting.status.node, &sighting.status);
        self.first.get_or_insert(id);
        self.make_room(id);
        let Some(was) = self.nodes.get_mut(&id) else { return Ok(()) };
        let before = was.heard_at.replace(at);
        let disk = was.seen.last().map_or(DiskHealth::Healthy, |seen| seen.disk);
        let comes = before.is_none() || was.spell().role == Role::Unreachable;
        if comes {
            let says = format!("is heard from: {}", words::status(status));
            self.tell(id, status.term, Told::of(&says, "", EventKind::Started));
        }
        if sighting.missed > 0 {
            let says = format!("showed {} moments that this page missed", sighting.missed);
            self.tell(id, status.term, Told::of(&says, "", EventKind::Gap));
        }
        // By the status and not by events, for who comes later.
        if status.disk != disk {
            self.tell(
                id,
                status.term,
                Told::of(status.disk.describe_change(), "", EventKind::Fault),
            );
        }
        for event in sighting.events.iter().filter(|it| !matches!(it, Event::DiskFull { .. })) {
            self.event(id, status.leader == Some(id), event);
        }
        if sighting.events.len() >= EVENTS_MAX {
            self.tell(id, status.term, Told::of("did more than it could show", "", EventKind::Gap));
        }
        if status.role == RoleName::Leader {
            self.catch_up(id, status.term);
            self.doubt(id, status.term, before);
        }
        let seen = Seen::of(at, self.cluster_of(status), &sighting);
        self.turn_into(id, role(seen.role), seen.term);
        let before = self.nodes.get(&id).and_then(|node| node.seen.last());
        let has_stored = before.is_some_and(|before| before.durable < seen.durable);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.keep(seen);
        }
        // Not whom this one names: a node that catches up names members of long ago.
        self.members().iter().for_each(|(member, _)| self.make_room(*member));
        let known = sighting.sent.iter().filter(|sent| self.nodes.contains_key(&sent.to));
        self.samples.take_in(at, id, status.term, has_stored, known);
        Ok(())
    }

    /// The number of a node's cluster, if that is the one that is watched; else 0. Another one is
    /// watched from when it has a leader, and the one before has none.
    fn cluster_of(&mut self, status: &Status) -> u32 {
        let founder = status.configuration.cluster_incarnation;
        let is_led = |(id, node): (&NodeId, &Node)| {
            let is_led = |seen: &Seen| {
                seen.members.cluster_incarnation == self.founder && seen.leader.is_some()
            };
            *id != status.node && !node.is_silent(self.now) && node.seen.last().is_some_and(is_led)
        };
        let is_new =
            ![self.founder, Incarnation::UNKNOWN].contains(&founder) && status.leader.is_some();
        if is_new && (self.clusters == 0 || !self.nodes.iter().any(is_led)) {
            if self.clusters > 0 {
                let says = "is of a new cluster, without the data of the one before";
                self.tell(status.node, status.term, Told::of(says, "", EventKind::Fault));
            }
            (self.founder, self.clusters) = (founder, self.clusters.saturating_add(1));
        }
        if founder == self.founder { self.clusters } else { 0 }
    }

    /// Tells of an election that a node won since it was last seen, if no event has.
    fn catch_up(&mut self, id: NodeId, term: Term) {
        let Some(node) = self.nodes.get(&id) else { return };
        let led = |spell: &RoleSpan| (spell.role, spell.term) == (Role::Leader, term);
        let mut spells = node.spells.iter().rev().take_while(|spell| spell.term >= term);
        if !node.seen.is_empty() && !spells.any(led) {
            let says = format!("has become leader of term {term} meanwhile");
            self.tell(id, term, Told::of(&says, "", EventKind::Elected));
        }
    }

    /// Tells of a leader that is heard from for the first time since another was elected, and was
    /// `before` that.
    fn doubt(&mut self, id: NodeId, term: Term, before: Option<Instant>) {
        let leads_since = |node: &Node| {
            let spell = node.spell();
            (spell.role == Role::Leader && spell.term > term).then_some(spell.from)
        };
        let rival = self.nodes.iter().find_map(|(id, node)| Some((*id, leads_since(node)?)));
        if let Some((rival, since)) = rival
            && before.is_some_and(|before| before <= since)
        {
            let why = format!("node {rival} was elected since");
            let says = format!("still believes that it leads term {term}");
            let told = Told { why, ..Told::of(&says, "", EventKind::SecondLeader) };
            self.tell(id, term, told);
        }
    }

    /// The connection to a node is gone.
    pub fn lose(&mut self, at: Instant, id: NodeId) {
        self.pass(at);
        // Nodes hang up on a page that has not listened. One that is gone does not answer again in
        // time.
        if !self.was_away(self.now, quorum::DIALLED_WITHIN) {
            self.silence(id, "the connection to it ended");
        }
    }

    /// Nobody listens any more. That the nodes are not heard from is no fault of theirs.
    pub fn leave(&mut self) {
        self.away.push((self.now, None));
        bound(&mut self.away, HAPPENINGS_MAX);
        for id in self.nodes.keys().copied().collect::<Vec<NodeId>>() {
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            if node.heard_at.take().is_some() {
                node.left_at = self.now;
            }
            let term = node.spell().term;
            self.turn_into(id, Role::Unreachable, term);
        }
    }

    /// Time passes: who has said nothing for too long is not heard from any more. Of time that
    /// passes all at once, as when a laptop wakes, nothing is known.
    pub fn pass(&mut self, at: Instant) {
        if at > self.now + HELD_UP {
            self.stand_still(at - self.now);
        }
        self.now = self.now.max(at);
        let now = self.now;
        if let Some((_, back)) = self.away.last_mut() {
            back.get_or_insert(now);
        }
        let is_late = |node: &Node| node.heard_at.is_some_and(|heard| now - heard > SILENCE_MAX);
        let late = self.nodes.iter().filter(|(_, node)| is_late(node)).map(|(id, _)| *id);
        for id in late.collect::<Vec<NodeId>>() {
            self.silence(id, "it said nothing for too long");
        }
    }

    /// The page was held up: what the nodes said meanwhile has not been read yet.
    fn stand_still(&mut self, time: Duration) {
        let is_heard = self.nodes.values().any(|node| !node.is_silent(self.now));
        if time > STANDSTILL && (is_heard || self.is_recording) {
            self.leave();
        }
        for node in self.nodes.values_mut() {
            node.heard_at = node.heard_at.map(|heard| heard + (time - TICK));
        }
    }

    fn silence(&mut self, id: NodeId, why: &str) {
        let Some(node) = self.nodes.get(&id) else { return };
        let RoleSpan { role, term, .. } = *node.spell();
        if role == Role::Unreachable {
            return;
        }
        let says = "is not heard from: it crashed, stands still or is cut off";
        let told = Told { why: why.to_owned(), ..Told::of(says, "", EventKind::Fault) };
        self.tell(id, term, told);
        self.turn_into(id, Role::Unreachable, term);
    }

    fn event(&mut self, id: NodeId, leads: bool, event: &Event) {
        let Some(before) = self.nodes.get(&id).map(|node| *node.spell()) else { return };
        // It may have stepped down since.
        if matches!(event, Event::Committed { .. }) && !leads && before.role != Role::Leader {
            return;
        }
        let others = self.nodes.iter().filter(|(other, _)| **other != id);
        let others = others.map(|(other, node)| (*other, *node.spell()));
        // Whether another still leads shows when it is heard from next.
        let others = others.filter(|_| !matches!(event, Event::BecameLeader { .. }));
        let told = Told::of_event(event, Some(before), others);
        let (role, term) = match event {
            Event::PreVoteStarted { .. } => (Role::PreCandidate, before.term),
            Event::ElectionStarted { term } => (Role::Candidate, *term),
            Event::BecameLeader { term } => (Role::Leader, *term),
            Event::BecameFollower { term, .. } => (Role::Follower, *term),
            _ => (before.role, before.term),
        };
        let told_in = match event {
            // A follower enters a later term without an event of its own.
            Event::VoteGranted { election_term: term, pre_vote: false, .. }
            | Event::LeaderKnown { term, .. } => *term,
            _ => term,
        };
        self.tell(id, told_in, told);
        self.turn_into(id, role, term);
    }

    /// Adds to the story. Of commits in quick succession only the last stays: a busy cluster has
    /// twenty a second.
    fn tell(&mut self, id: NodeId, term: Term, told: Told) {
        let is_commit = |happening: &Rc<RunEvent>| {
            (happening.node, happening.turn) == (Some(id), EventKind::Committed)
                && self.now - happening.at < COMMITS_APART
        };
        if told.reaches.is_some() && self.events.last().is_some_and(is_commit) {
            self.events.pop();
        }
        let (number, at) = (self.next, self.now);
        self.next += 1;
        self.events.push(Rc::new(RunEvent {
            id: number,
            step: number,
            at,
            node: Some(id),
            by: told.by,
            term,
            says: told.says,
            why: told.why,
            event: None,
            turn: told.turn,
            reaches: told.reaches,
            discards: told.discards,
        }));
        bound(&mut self.events, HAPPENINGS_MAX);
    }

    fn turn_into(&mut self, id: NodeId, role: Role, term: Term) {
        let spell = RoleSpan {
            step: self.next.saturating_sub(1),
            from: self.now,
            role,
            term,
            frozen: false,
        };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let last = *node.spell();
        if (last.role, last.term) != (role, term) {
            node.spells.push(spell);
            bound(&mut node.spells, HAPPENINGS_MAX);
        }
    }

    /// Whether something is on its way on the stage.
    pub fn moves(&self) -> bool {
        self.follows() && self.samples.between(before(self.now, FLIGHT), self.now).next().is_some()
    }

    /// How many moments, changes, events and messages are kept.
    pub fn kept(&self) -> usize {
        let nodes = self.nodes.values().map(|node| node.seen.len() + node.spells.len());
        nodes.sum::<usize>() + self.events.len() + self.samples.kept()
    }

    /// The moment that is looked at.
    pub fn here(&self) -> Instant {
        self.here.unwrap_or(self.now)
    }

    /// The newest moment.
    pub fn end(&self) -> Instant {
        self.now
    }

    /// Whether what is looked at moves on with time.
    pub fn follows(&self) -> bool {
        self.here.is_none()
    }

    /// Looks at the present from now on.
    pub fn follow(&mut self) {
        self.here = None;
    }

    /// Looks at this moment and stays there, while what happens goes on being kept.
    pub fn stay(&mut self, at: Instant) {
        self.here = Some(at.min(self.now));
    }

    /// Looks at the moment of a happening.
    pub fn go(&mut self, step: u64) {
        let place = self.events.partition_point(|happening| happening.step < step);
        if let Some(happening) = self.events.get(place).or(self.events.last()) {
            self.stay(happening.at);
        }
    }

    /// Looks at the next thing that happened or, with `turns`, at the next of interest.
    pub fn go_on(&mut self, turns: bool) {
        let here = self.here();
        let later = self.events.iter().find(|happening| happening.at > here && happening.is(turns));
        self.here = later.map(|happening| happening.at);
    }

    /// Looks at the last thing that happened before or, with `turns`, at the last of interest.
    pub fn go_back(&mut self, turns: bool) {
        let here = self.here();
        let mut earlier = self.events.iter().rev();
        let earlier = earlier.find(|happening| happening.at < here && happening.is(turns));
        self.go(earlier.map_or(0, |happening| happening.step));
    }
}

impl RunEvent {
    fn is(&self, turns: bool) -> bool {
        !turns || self.turn.is_turning_point()
    }
}

/// The moment so long before another, or the first.
fn before(at: Instant, time: Duration) -> Instant {
    Instant(at.0.saturating_sub(micros(time)))
}

fn role(name: RoleName) -> Role {
    match name {
        RoleName::Follower => Role::Follower,
        RoleName::PreCandidate => Role::PreCandidate,
        RoleName::Candidate => Role::Candidate,
        RoleName::Leader => Role::Leader,
    }
}
