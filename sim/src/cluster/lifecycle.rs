//! Drives the [lifecycle](raft_kv_replica::lifecycle) of the nodes.
//!
//! The simulated operator has run `init` for the incarnations that may bootstrap the cluster, and
//! starts all others with `--no-bootstrap`. [`disasters`](crate::disasters) has the default flags,
//! and the calls between clusters.

use crate::checker::{Check, CheckFailure, Property};
use crate::cluster::state::{Cluster, address, cluster_id};
use crate::disk::Found;
use raft_kv_protocol::error::Error;
use raft_kv_replica::Standing;
use raft_kv_replica::lifecycle::{
    Action, Answer, Bootstrap, Directory, Event, Flags, Next, Opening, Refusal, Restart, Start,
};

impl Cluster {
    /// Lets a node decide what it does with the log that it has `found`, or with a corrupt one.
    pub(super) fn decide(
        &self,
        index: usize,
        found: Option<&Found>,
        after: Option<&Restart>,
    ) -> Result<Opening, Refusal> {
        let node = &self.nodes[index];
        let has_founded = node.is_first_incarnation() || node.disk.starts() > 0;
        let directory = Directory {
            cluster: cluster_id(&self.members),
            starts: node.disk.starts() as u32,
            is_corrupt: found.is_none(),
            is_initial_member: node.disk.is_initial_member() && has_founded,
            is_doubted: found.is_some_and(Found::is_last_record_corrupt),
            record: node.disk.record().clone(),
            ..Directory::default()
        };
        let is_empty = |it: &Found| it.durable.snapshot.is_none() && it.durable.entries.is_empty();
        let standing = Standing { has_data: !found.is_some_and(is_empty), ..Standing::default() };
        let now = (&self.options.timing, self.now);
        let mut start = Start::new(self.flags_of(index), directory, standing, after, now);
        loop {
            match start.poll(self.now) {
                Next::Ask { .. } => start.on_answers(self.answers_to(index, start.count())),
                Next::Run(opening) => return Ok(*opening),
                Next::Exit(refusal) => return Err(refusal),
            }
        }
    }

    fn flags_of(&self, index: usize) -> Flags {
        let node = &self.nodes[index];
        let members = self.members.iter().filter(|_| node.has_initial_members);
        let is_permitted = node.disk.is_initial_member();
        Flags {
            node: node.id,
            address: address(node.id),
            initial_members: members.map(|member| member.address.clone()).collect(),
            new_cluster: cluster_id(&self.members),
            bootstrap: if is_permitted { Bootstrap::Permitted } else { Bootstrap::Forbidden },
            ..Flags::default()
        }
    }

    /// What the reachable peers of a node tell it at its start with this `count`.
    fn answers_to(&self, index: usize, count: u32) -> Vec<Answer> {
        let (id, atlas) = (self.nodes[index].id, self.atlas());
        let mut answers = Vec::new();
        for peer in self.nodes.iter().filter(|peer| atlas.is_reachable(id, peer)) {
            if let (Some(replica), Some(running)) = (peer.replica(), &peer.running) {
                let announcement = Box::new(running.fence.announcement(&replica.standing()));
                answers.push(Answer::Announced { called: Some(address(peer.id)), announcement });
            }
        }
        if atlas.is_stale_start_detected(index, count.into()) {
            answers.push(Answer::Refused(Error::OlderCopy { node: id }));
        }
        answers
    }

    /// Reports `event` to the lifecycle of a running node, and carries out what that decides.
    pub(super) fn reconsider(&mut self, index: usize, event: Option<Event>) -> Check {
        let node = &mut self.nodes[index];
        let (Some(replica), Some(running)) = (&node.replica, &mut node.running) else {
            return Ok(());
        };
        event.into_iter().for_each(|event| running.report(event));
        for action in running.poll(&replica.standing(), Vec::new()) {
            match action {
                Action::Store(record) => self.nodes[index].disk.store(*record),
                Action::Wait(_) => {}
                Action::Restart(restart) => {
                    self.crash(index)?;
                    return match restart {
                        Restart::Corrupt(reason) => self.start_new_incarnation(index, &reason),
                        Restart::Empty(_) => self.start_new_incarnation(index, "it was outvoted"),
                        _ => self.start_after(index, Some(&restart)),
                    };
                }
                Action::Step(_) | Action::StoreSuccession(_) | Action::Exit(_) => {
                    let id = self.nodes[index].id;
                    let facts = format!("there is only one cluster, but node {id} does {action:?}");
                    return Err(CheckFailure { property: Property::StatedIntent, facts });
                }
            }
        }
        Ok(())
    }
}
