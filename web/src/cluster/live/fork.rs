//! From a cluster that is watched to a session of the simulator that begins as like it as one can.

use super::Live;
use super::seen::Seen;
use crate::sandbox::link::Link;
use crate::simulation::run::Run;
use crate::simulation::session::{Cluster, Session};
use crate::view::build;
use crate::view::layout::NODES_MAX;
use crate::view::scene::{Membership, Role};
use raft_core::id::NodeId;
use raft_core::raft::Raft;
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::membership::Goal;
use raft_core::replica::Replica;
use raft_sim::Command;
use std::time::Duration;

/// A session that begins as a cluster was.
#[derive(Clone, Debug)]
pub struct Fork {
    /// It, and the moment in it where the visitor goes on.
    pub link: Link,
    /// What it has of the cluster, and what not.
    pub says: String,
}

/// The latest term that is played up to: each takes a hand-over.
const TERM_MAX: u64 = 32;

/// The most entries that are written, and so the most that a node can be behind.
const ENTRIES_MAX: u64 = 12;

/// How long one thing may take in the simulation.
const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster as it is to be, its nodes numbered from 1: the voters first.
struct Plan {
    voters: u64,
    /// Who leads, or led last; if that is not known, who has most.
    leader: NodeId,
    leads: bool,
    /// Whether anybody has said that it leads this term.
    is_named: bool,
    term: u64,
    entries: u64,
    nodes: Vec<Sketch>,
}

/// What is known of a node.
struct Sketch {
    id: NodeId,
    is_up: bool,
    disk: DiskHealth,
    /// Entries of the leader that it has not.
    behind: u64,
}

impl Live {
    /// A session with the same members, the same one leading in the same term, the same ones down,
    /// and the same ones behind, as far as commands of a session can bring that about.
    pub fn fork(&self) -> Fork {
        let (here, shown) = (self.here(), self.shown(self.here()));
        let are = |standing| shown.iter().filter(move |id| self.standing(**id, here) == standing);
        // The simulator founds a cluster with the nodes from 1 on, and adds the others.
        let ids = are(Membership::Voter).chain(are(Membership::Learner)).take(NODES_MAX).copied();
        let ids: Vec<NodeId> = ids.collect();
        let mut run = Run::new(Session::new(1, Cluster::Playground(ids.len().max(1) as u64)));
        let mut has = Vec::new();
        if let Some(plan) = self.plan(&ids, are(Membership::Voter).count()) {
            run = Run::new(Session::new(1, Cluster::Playground(plan.voters)));
            has = plan.build(&mut run);
        }
        let mut differs = String::new();
        for (id, number) in ids.iter().zip(1..).filter(|(id, number)| id.0 != *number) {
            differs += &format!(" Your node {id} is {number} here.");
        }
        if ids.iter().any(|id| self.is_wiped(*id, here)) {
            differs += " Who has lost its data is down here, and would come back with it.";
        }
        let is_changing = |seen: &Seen| {
            seen.members.is_joint()
                || seen.members.learners.values().any(|goal| *goal != Goal::Stay)
        };
        if self.best(here).is_some_and(is_changing) {
            differs += " The change of members that is under way does not go on here.";
        }
        if self.hidden_trouble().is_some() {
            differs += " No link is cut here: nodes do not show which is.";
        }
        let says = format!(
            "A simulation that begins as your cluster was: {}. Keys and values are not copied: nodes never show \
             them, nor what is on its way, nor how long each will wait.{}{}",
            has.join(", "),
            differs,
            if ids.len() < shown.len() { " Who is not a member is left out." } else { "" },
        );
        Fork { link: Link::to(&run, None, None), says }
    }

    /// What is known at the moment that is looked at of these nodes, the first of which vote.
    fn plan(&self, ids: &[NodeId], voters: usize) -> Option<Plan> {
        let here = self.here();
        let role = |id: NodeId| self.nodes[&id].spell_at(here).role;
        let seen = |id: NodeId| self.nodes[&id].at(here);
        let voters = ids.get(..voters.min(ids.len()))?;
        // One that has stepped down says so no more.
        let is_named = |id: NodeId, term| {
            let names =
                |seen: &Seen| seen.at <= here && seen.term == term && seen.leader == Some(id);
            self.nodes.values().any(|node| node.seen.iter().any(names))
        };
        let knows = |id: NodeId| {
            (
                role(id) == Role::Leader,
                seen(id).map(|seen| (seen.term, is_named(id, seen.term), seen.last)),
            )
        };
        let led = self.led_unheard(here).map(|(id, _)| id);
        let leader = voters.iter().copied().max_by_key(|id| (led == Some(*id), knows(*id)))?;
        let best = seen(leader).or(self.best(here));
        let last = best.map_or(0, |seen| seen.last.0);
        // By its own word and its leader's: each may be the older one.
        let has = |id: NodeId| {
            let followers = best.map_or(&[][..], |seen| &seen.followers).iter();
            let told = followers.filter(|follower| follower.node == id).map(|f| f.match_index.0);
            // What waits for a follower's hung disk is to wait in the simulation, too.
            let waits = id != leader && self.disk(id, here) == DiskHealth::Hung;
            told.chain(seen(id).map(|seen| if waits { seen.durable.0 } else { seen.last.0 })).max()
        };
        // One that its leader has not missed yet is crossed out on the stage already.
        let answers =
            |id| self.answers(id, here).unwrap_or(self.is_heard_by_leader(id, here).is_none());
        let sketch = |(id, number): (&NodeId, u64)| Sketch {
            id: NodeId(number),
            is_up: answers(*id) && !self.is_wiped(*id, here),
            disk: self.disk(*id, here),
            behind: last - has(*id).unwrap_or(last).min(last),
        };
        let place = ids.iter().position(|id| *id == leader)?;
        Some(Plan {
            voters: voters.len() as u64,
            leader: NodeId(place as u64 + 1),
            leads: role(leader) == Role::Leader || led == Some(leader),
            is_named: best.is_some_and(|seen| is_named(leader, seen.term)),
            term: best.map_or(1, |seen| seen.term.0),
            entries: last,
            nodes: ids.iter().zip(1..).map(sketch).collect(),
        })
    }
}

impl Plan {
    /// Brings it about. Returns what has come of it, in words.
    fn build(&self, run: &mut Run) -> Vec<String> {
        let learners = self.nodes.len() as u64 - self.voters;
        let many = |count, what| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
        let mut has = vec![many(self.voters, "voter")];
        let term = lead(run, self.leader, self.term);
        for number in self.voters + 1..=self.nodes.len() as u64 {
            add(run, NodeId(number));
        }
        if learners > 0 {
            has.push(many(learners, "learner"));
        }
        let leads = match (self.leads, self.is_named) {
            (true, _) => "leads",
            (false, true) => "led",
            (false, false) => "stands in for the unknown leader of",
        };
        has.push(if term == self.term {
            format!("node {} {leads} term {term}", self.leader)
        } else {
            format!("node {} {leads} term {term} and not {}", self.leader, self.term)
        });
        let written = self.entries.saturating_sub(last(run)).min(ENTRIES_MAX);
        let lasts = self.write(run, written);
        let there = lasts.iter().copied().max().unwrap_or_default();
        has.push(match there < self.entries {
            true => format!("{there} of {} entries are there", self.entries),
            false if there == 1 => "1 entry is there".to_owned(),
            false => format!("{there} entries are there"),
        });
        for (node, last) in self.nodes.iter().zip(lasts) {
            match (there - last, node.behind) {
                (0, 0) => {}
                (is, was) if is == was => has.push(format!("node {} is behind by {is}", node.id)),
                (is, was) => has.push(format!("node {} is behind by {is} and not {was}", node.id)),
            }
            if !node.is_up {
                has.push(format!("node {} is down", node.id));
            } else if node.disk != DiskHealth::Healthy {
                has.push(format!("node {} {}", node.id, node.disk.describe_change()));
            }
        }
        if !self.leads {
            has.push("nobody leads".to_owned());
        }
        has
    }

    /// Writes so many entries, of which those that are behind miss the last. Then who is down
    /// crashes, and disks fail. Returns how many entries each node has.
    fn write(&self, run: &mut Run, entries: u64) -> Vec<u64> {
        let (mut apart, end) = (Vec::new(), last(run) + entries);
        // What goes to a node that is apart comes late, or never.
        run.act(Command::PreferNode(Some(self.leader)));
        for left in (0..=entries).rev() {
            let late = self.nodes.iter().filter(|node| self.behind(node).min(entries) == left);
            let late: Vec<NodeId> = late.map(|node| node.id).collect();
            if left == 0 || !late.is_empty() {
                play(run, |run| last(run) >= end - left);
                settle(run, self.leader, &apart);
            }
            if left > 0 {
                late.iter().for_each(|id| run.act(Command::Split([*id].into())));
                apart.extend(late);
                let value = (entries - left + 1).to_string().into();
                run.act(Command::Write { key: "entry".into(), value });
            }
        }
        run.act(Command::PreferNode(None));
        let replicas = run.sim().nodes().filter_map(raft_sim::Node::replica);
        let lasts = replicas.map(|replica| replica.raft().log().last_index().0).collect();
        for node in self.nodes.iter().filter(|node| !node.is_up) {
            run.act(Command::Crash(node.id));
        }
        for &Sketch { id: node, disk, .. } in &self.nodes {
            run.act(match disk {
                DiskHealth::Healthy => continue,
                DiskHealth::Full => Command::FullDisk { node, is_full: true },
                DiskHealth::Hung => Command::SlowDisk { node, sync: Some(build::HUNG) },
            });
        }
        if !self.leads && self.nodes.iter().any(|node| node.id == self.leader && node.is_up) {
            run.act(Command::Crash(self.leader));
            run.act(Command::Restart(self.leader));
        }
        if !apart.is_empty() {
            run.act(Command::HealAll);
        }
        if self.leads {
            // Who was apart for long has begun to ask for votes; the real one follows.
            let asks = |replica: &Replica| build::role(replica.raft()) == Role::PreCandidate;
            let any_asks =
                |run: &Run| run.sim().nodes().filter_map(raft_sim::Node::replica).any(asks);
            play(run, |run| !any_asks(run) || leader(run).is_none());
        }
        lasts
    }

    /// How far a node can be left behind. The client waits for each answer: a majority lacks one
    /// entry at most.
    fn behind(&self, node: &Sketch) -> u64 {
        let voters = &self.nodes[..self.voters as usize];
        let is_majority = |behind: &u64| {
            2 * voters.iter().filter(|voter| voter.behind <= *behind).count() > voters.len()
        };
        let open = voters.iter().map(|voter| voter.behind).filter(is_majority).min();
        let unwritten = open.unwrap_or_default().saturating_sub(1);
        node.behind.saturating_sub(unwritten).max(node.behind.min(1))
    }
}

/// Lets a node lead a term, or as late a one as is worth the time. Returns the term.
fn lead(run: &mut Run, node: NodeId, term: u64) -> u64 {
    let nodes = run.sim().options().nodes;
    let other = NodeId(node.0 % nodes + 1);
    let terms = if nodes == 1 { 1 } else { term.clamp(1, TERM_MAX) };
    // Each hand-over is a term later: it goes to and fro with another node, and ends with this one.
    let mut leads = if terms % 2 == 1 { node } else { other };
    run.act(Command::FireTimer(leads));
    settle(run, leads, &[]);
    for _ in 1..terms {
        leads = if leads == node { other } else { node };
        run.act(Command::Transfer(Some(leads)));
        settle(run, leads, &[]);
    }
    leader(run).map_or(0, |raft| raft.term().0)
}

/// A new node becomes a learner, and stays one.
fn add(run: &mut Run, node: NodeId) {
    let Some(leads) = leader(run).map(Raft::id) else { return };
    run.act(Command::Restart(node));
    run.act(Command::Add { node, goal: Goal::Stay });
    play(run, |run| {
        leader(run).is_some_and(|raft| raft.configuration().learners.contains_key(&node))
    });
    settle(run, leads, &[]);
}

/// Waits until a node leads, and all but some have all of its log.
fn settle(run: &mut Run, leads: NodeId, apart: &[NodeId]) {
    play(run, |run| {
        let Some(raft) = leader(run).filter(|raft| raft.id() == leads) else { return false };
        let last = raft.log().last();
        let is_majority = raft.configuration().has_quorum(|id| !apart.contains(&id));
        let replicas = run.sim().nodes().filter_map(raft_sim::Node::replica).map(Replica::raft);
        replicas.filter(|raft| !apart.contains(&raft.id())).all(|raft| {
            raft.log().last() == last
                && raft.log().durable() == last.index
                && (raft.commit_index() == last.index || !is_majority)
        })
    });
}

fn play(run: &mut Run, is_there: impl Fn(&Run) -> bool) {
    let end = run.sim().now() + PATIENCE;
    while !is_there(run) && run.sim().now() < end && run.step() {}
}

/// The leader of the latest term.
fn leader(run: &Run) -> Option<&Raft> {
    build::latest_leader(run.sim()).map(Replica::raft)
}

/// The last index of its log.
fn last(run: &Run) -> u64 {
    leader(run).map_or(0, |raft| raft.log().last_index().0)
}
