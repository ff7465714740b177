//! Looking at a cluster that is watched: from what was seen to a scene, as of a run of the
//! simulator.

use super::sample::FLIGHT;
use super::{Live, Seen, before, words};
use crate::simulation::record::{Arrow, between, newest};
use crate::view::build::timeline::{ARROWS_MAX, PARTS, flags};
use crate::view::build::{self, STORY_MAX, Stage, ViewOptions, majority};
use crate::view::scene::inspector::Selection;
use crate::view::scene::logs::{Believed, Cell, Logs, Row};
use crate::view::scene::menu::{Item, Menu};
use crate::view::scene::timeline::{Lane, Timeline};
use crate::view::scene::{
    self, Degradation, Link, Machine, Membership, Message, MessageKind, Role, Scene,
};
use raft_core::id::{Index, NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::request::FollowerStatus;
use raft_core::time::{Instant, micros};

impl Live {
    /// What there is to see at the moment that is looked at.
    pub fn scene(&self, view: &ViewOptions) -> Scene {
        let here = self.here();
        let stage = Stage::new(self.shown(here), view);
        let nodes: Vec<scene::Node> =
            stage.ids.iter().map(|id| self.scene_node(view, &stage, *id)).collect();
        Scene {
            now: here,
            links: links(&stage),
            everywhere: Degradation::default(),
            sides: Vec::new(),
            joint: self.best(here).and_then(|seen| build::joint(&seen.members)),
            outlook: scene::Outlook::Open,
            messages: self.messages(view, &stage),
            fast: false,
            crowd: None,
            logs: self.logs(view, &nodes),
            requests: Vec::new(),
            asks_first: None,
            story: newest(&self.events, STORY_MAX, &|told| told.at <= here),
            group: None,
            menu: Menu::default(),
            tries: self.tries(),
            violation: None,
            over: false,
            events: self.next,
            trace_hash: 0,
            layout: stage.layout,
            nodes,
        }
    }

    /// The nodes over time.
    pub fn timeline(&self, view: &ViewOptions) -> Timeline {
        let (window, now) = (view.window, self.here());
        let (from, until) = (window.from, window.until());
        let lane = |id: NodeId| {
            let spells =
                self.nodes.get(&id).map(|node| between(&node.spells, from, until).to_vec());
            Lane {
                node: id,
                selected: view.has_picked(id),
                votes: self.standing(id, now) == Membership::Voter,
                spells: spells.unwrap_or_default(),
                beside: Vec::new(),
            }
        };
        let all = || self.samples.between(from, until);
        let crowded = all().take(ARROWS_MAX + 1).count() > ARROWS_MAX;
        let is_shown = |arrow: &&Arrow| !crowded || arrow.kind != MessageKind::Heartbeat;
        let mut flags = flags(&self.events, window);
        flags.retain(|flag| flag.node.is_none_or(|id| self.nodes.contains_key(&id)));
        Timeline {
            window,
            now,
            end: self.end(),
            // Also who has gone or is still to come: it is of all moments.
            lanes: self.nodes.keys().copied().map(lane).collect(),
            arrows: all().filter(is_shown).take(ARROWS_MAX).copied().collect(),
            crowded,
            bands: Vec::new(),
            flags,
            density: self.samples.density(PARTS, self.end()),
            kept_from: self.samples.kept_from(),
            branches: Vec::new(),
            difference: None,
        }
    }

    /// The nodes that are shown: the members of the moment, and who was heard from besides.
    pub(super) fn shown(&self, at: Instant) -> Vec<NodeId> {
        if self.is_forgotten(at) {
            return Vec::new();
        }
        let best = self.best(at);
        let is_member = |id: NodeId| best.is_none_or(|seen| seen.members.members.contains_key(&id));
        let shown = self.nodes.iter().filter(|(id, node)| is_member(**id) || !node.is_silent(at));
        shown.map(|(id, _)| *id).collect()
    }

    /// What a node is to the cluster at a moment.
    pub(super) fn standing(&self, id: NodeId, at: Instant) -> Membership {
        match self.best(at).map(|seen| &seen.members) {
            Some(members) if members.is_voter(id) => Membership::Voter,
            Some(members) if members.learners.contains_key(&id) => Membership::Learner,
            Some(_) => Membership::Outside,
            None => Membership::Voter,
        }
    }

    fn scene_node(&self, view: &ViewOptions, stage: &Stage, id: NodeId) -> scene::Node {
        let here = self.here();
        let place = stage.ids.iter().position(|other| *other == id).unwrap_or_default();
        let spell = self.nodes.get(&id).map(|node| *node.spell_at(here));
        let seen = self.nodes.get(&id).and_then(|node| node.at(here));
        let index = |index: fn(&Seen) -> Index| seen.map_or(Index(0), index);
        scene::Node {
            id,
            at: stage.at(id),
            outwards: stage.layout.outwards(place),
            role: spell.map_or(Role::Unreachable, |spell| spell.role),
            term: spell.map_or(Term(0), |spell| spell.term),
            vote: None,
            leader: seen.and_then(|seen| seen.leader),
            timer_us: None,
            timer: None,
            ballots: Vec::new(),
            majority: seen.and_then(|seen| majority(&seen.members)),
            last: index(|seen| seen.last),
            durable: index(|seen| seen.durable.min(seen.last)),
            commit: index(|seen| seen.commit),
            applied: index(|seen| seen.applied),
            standing: self.standing(id, here),
            is_unadmitted: false,
            awaits: None,
            machine: Machine {
                frozen: false,
                slow_disk: false,
                hung_disk: self.disk(id, here) == DiskHealth::Hung,
                full_disk: self.disk(id, here) == DiskHealth::Full,
                clock_ppm: 1_000_000,
            },
            selected: view.has_picked(id),
        }
    }

    /// What a message under way says, in one line.
    pub fn message_says(&self, id: u64) -> Option<String> {
        let mut shown = self.samples.between(before(self.here(), FLIGHT), self.here());
        shown.find(|arrow| arrow.id == id).map(words::message)
    }

    /// Messages that were sent a moment ago, on their way.
    fn messages(&self, view: &ViewOptions, stage: &Stage) -> Vec<Message> {
        let here = self.here();
        let is_shown =
            |arrow: &&Arrow| [arrow.from, arrow.to].iter().all(|id| stage.ids.contains(id));
        let message = |arrow: &Arrow| {
            let flown = micros(here - arrow.sent) as f64 / micros(FLIGHT) as f64;
            let share = if view.still { 0.5 } else { flown.min(1.0) };
            let rim = |id: NodeId| (stage.at(id), stage.layout.radius);
            let lane = stage.layout.lane(rim(arrow.from), rim(arrow.to));
            Message {
                id: arrow.id,
                kind: arrow.kind,
                answer: arrow.answer,
                term: arrow.term,
                at: lane.at(share),
                heading: lane.heading,
                lost: false,
                held: false,
                late: false,
                can_double: false,
                selected: view.picked == Some(Selection::Message(arrow.id)),
            }
        };
        self.samples.between(before(here, FLIGHT), here).filter(is_shown).map(message).collect()
    }

    fn logs(&self, view: &ViewOptions, nodes: &[scene::Node]) -> Logs {
        // Nodes are seen at different moments: in a busy cluster a follower may seem far ahead of
        // its leader.
        let newest = nodes
            .iter()
            .max_by_key(|node| ((node.role == Role::Leader).then_some(node.term), node.last));
        let last = newest.map(|node| node.last).unwrap_or_default();
        let indexes = view.log_indexes(last);
        let leader = self.best(self.here()).filter(|best| best.role == RoleName::Leader);
        let row = |node: &scene::Node| {
            let seen = self.nodes.get(&node.id).and_then(|node| node.at(self.here()));
            let up = node.role.is_up();
            let matching = |known: &&FollowerStatus| known.node == node.id;
            let believed = leader.iter().flat_map(|leader| &leader.followers).find(matching);
            let believed =
                believed.map(|known| Believed { matching: known.match_index, next: None });
            // With an entry of the leader's term, all before it are the leader's, too (§5.3).
            let leader = leader.filter(|leader| {
                seen.is_some_and(|seen| {
                    (leader.cluster, Some(&leader.term)) == (seen.cluster, seen.tail.last())
                })
            });
            let stored = leader.and(believed).map_or(Index(0), |it| it.matching);
            // One that is silent is shown as far as it was seen.
            let stored = if up { stored } else { stored.min(node.last) };
            let cell = |index: &Index| {
                seen.map_or(Cell::Empty, |seen| seen.cell(*index, up, leader, stored))
            };
            let ends = [seen.map_or(Index(0), |seen| seen.snapshot), node.last.max(stored)];
            Row::new(indexes.iter().map(cell).collect(), indexes[0], ends, believed)
        };
        Logs { rows: nodes.iter().map(row).collect(), indexes, picked: view.entry() }
    }

    /// What can be done: with the view, not with the cluster.
    fn tries(&self) -> Menu {
        let item = |act: &str, words: &str, means, key| Item {
            act: act.to_owned(),
            commands: Vec::new(),
            words: words.to_owned(),
            means,
            key,
            on: false,
            enabled: true,
        };
        let means =
            "A simulation that begins as the cluster is at this moment, to be broken at will";
        let fork = item("fork", "Fork into the simulator", means, "");
        let fork = Item { enabled: self.quorum().voters > 0, ..fork };
        if self.is_recording() {
            return Menu { title: "A recording".to_owned(), items: vec![fork] };
        }
        let follow = if self.follows() {
            item("play", "Freeze", "Look at this moment; what happens goes on being kept", "")
        } else {
            item("play", "Go live", "Look at the present again", "")
        };
        Menu { title: "Read-only".to_owned(), items: vec![follow, fork] }
    }
}

impl Seen {
    /// One place of the log. What a node that is not heard from has applied nobody knows; committed
    /// stays committed. Of a busy cluster it was seen earlier or later than the `leader` whose
    /// entries it has, who knows what it has `stored`.
    fn cell(&self, index: Index, up: bool, leader: Option<&Self>, stored: Index) -> Cell {
        let term = self.term_at(index);
        let is_too_new = term.is_none() && leader.is_some_and(|leader| index > leader.last);
        if index > self.last.max(stored) || is_too_new {
            return Cell::Empty;
        }
        let Some(term) = term.or_else(|| leader?.term_at(index)) else { return Cell::Folded(None) };
        Cell::Entry {
            term,
            says: String::new(),
            durable: index <= self.durable.max(stored),
            committed: index <= self.commit,
            applied: up && index <= self.applied,
        }
    }
}

fn links(stage: &Stage) -> Vec<Link> {
    let link = |pair| Link {
        pair,
        cut_there: false,
        cut_back: false,
        there: Degradation::default(),
        back: Degradation::default(),
        traffic: (0, 0),
        selected: false,
    };
    stage.pairs().map(link).collect()
}
