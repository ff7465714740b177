//! Looking inside a node, an entry or a message of a cluster that is watched.

use super::{Live, SILENCE_MAX, Seen, before, words};
use crate::simulation::record::newest;
use crate::view::build::ViewOptions;
use crate::view::build::inspector::{after_role, fact, members};
use crate::view::scene::inspector::{Fact, Inspector, Selection};
use crate::view::scene::{Role, RunEvent};
use raft_core::id::{Index, NodeId};
use raft_core::raft::disk::DiskHealth;
use raft_core::time::micros;
use std::time::Duration;

/// The most reasons shown.
const WHY_MAX: usize = 8;

impl Live {
    /// What is picked, from inside; `None` if nothing is, or nothing is known of it.
    pub fn inside(&self, view: &ViewOptions) -> Option<Inspector> {
        match view.picked? {
            Selection::Node(id) => self.node(id),
            Selection::Entry(index) => Some(self.entry(index)),
            Selection::Message(id) => self.message(id),
            Selection::Link(..) | Selection::Group(_) => None,
        }
    }

    fn node(&self, id: NodeId) -> Option<Inspector> {
        let (node, here) = (self.nodes.get(&id)?, self.here());
        let (spell, standing) = (node.spell_at(here), after_role(self.standing(id, here)));
        let mut facts = vec![match spell.role {
            Role::Unreachable => fact("role", "not heard from; below is how it was last seen"),
            role => fact("role", format!("{} in term {}{standing}", role.name(), spell.term)),
        }];
        facts[0].since = Some((spell.step, spell.from));
        if let Some(seen) = node.at(here) {
            let until =
                if spell.role == Role::Unreachable { spell.from.max(seen.at) } else { here };
            facts.extend(facts_of(seen, until - seen.at));
        }
        if let Some(member) = self.best(here).and_then(|seen| seen.members.members.get(&id)) {
            facts.push(fact("address", &member.address));
        }
        let mine = |told: &RunEvent| told.at <= here && told.node == Some(id);
        Some(Inspector {
            title: format!("Node {id}"),
            facts,
            why: newest(&self.events, WHY_MAX, &mine),
            near: Vec::new(),
        })
    }

    /// An index of the log: what the nodes have there, as far as they show it.
    fn entry(&self, index: Index) -> Inspector {
        let here = self.here();
        let mut facts = Vec::new();
        for (id, seen) in self.nodes.iter().filter_map(|(id, node)| Some((id, node.at(here)?))) {
            let words = if index > seen.last {
                "has no such entry".to_owned()
            } else {
                let term = seen.term_at(index);
                let term =
                    term.map_or("has it".to_owned(), |term| format!("has it, of term {term}"));
                let disk = if index <= seen.durable { "on disk" } else { "in memory" };
                let known = match (index <= seen.applied, index <= seen.commit) {
                    (true, _) => ", applied",
                    (false, true) => ", known to be committed",
                    (false, false) => ", not known to be committed",
                };
                format!("{term}, {disk}{known}")
            };
            let when = if self.nodes[id].is_silent(here) { ", as it was last seen," } else { "" };
            facts.push(fact("node", format!("{id}{when} {words}")));
        }
        facts.push(fact("what it says", "is not shown: nodes tell watchers no keys and no values"));
        Inspector { title: format!("Entry {index}"), facts, why: Vec::new(), near: Vec::new() }
    }

    fn message(&self, id: u64) -> Option<Inspector> {
        let from = before(self.here(), Duration::from_secs(10));
        let arrow = self.samples.between(from, self.here()).find(|arrow| arrow.id == id)?;
        let facts = vec![
            fact("message", words::message(arrow)),
            fact("term", arrow.term.to_string()),
            fact("sent", format!("{} ago", ms(self.here() - arrow.sent))),
            fact("shown", "a sample: most messages of this kind are left out, and all are quicker"),
        ];
        let title = format!("Message {id}");
        Some(Inspector { title, facts, why: Vec::new(), near: Vec::new() })
    }
}

/// What a node showed, which has stayed so for a while: all but how long it has not heard from
/// others.
fn facts_of(seen: &Seen, stayed: Duration) -> Vec<Fact> {
    let leader = seen.leader.map_or("none known".to_owned(), |leader| format!("node {leader}"));
    let up_to = |index: Index| format!("up to entry {index}");
    let mut facts = vec![
        fact("leader", leader),
        fact("log", up_to(seen.last)),
        fact("on disk", up_to(seen.durable.min(seen.last))),
        fact("committed", up_to(seen.commit)),
        fact("applied", up_to(seen.applied)),
    ];
    let ailment = match seen.disk {
        DiskHealth::Healthy => None,
        DiskHealth::Full => Some("full: it stores no more writes"),
        DiskHealth::Hung => Some("hung: a write has waited for the request timeout"),
    };
    if let Some(ailment) = ailment {
        facts.insert(0, fact("disk", ailment));
    }
    if seen.snapshot > Index(0) {
        facts.push(fact("snapshot", up_to(seen.snapshot)));
    }
    for follower in &seen.followers {
        let lag = seen.last.0.saturating_sub(follower.match_index.0);
        let heard = match follower.last_contact_ms.map(Duration::from_millis) {
            None => "not heard in this term".to_owned(),
            Some(silent) if silent <= SILENCE_MAX => "answers".to_owned(),
            Some(silent) => format!("heard {} ago", ms(silent.saturating_add(stayed))),
        };
        let lag = match lag {
            0 => "has all".to_owned(),
            // A new leader knows nothing of a log until they agree on an entry.
            _ if follower.match_index == Index(0) => "not known what it has".to_owned(),
            _ => format!("{lag} behind"),
        };
        facts.push(fact("follower", format!("{}: {lag}; {heard}", follower.node)));
    }
    facts.push(fact("keys", seen.keys.to_string()));
    facts.push(members(&seen.members));
    facts
}

fn ms(time: Duration) -> String {
    match micros(time) / 1_000 {
        ms @ 0..10_000 => format!("{ms} ms"),
        ms => format!("{} s", ms / 1_000),
    }
}
