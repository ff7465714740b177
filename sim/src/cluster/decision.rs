//! Describes a starting node to [`decide`], as a real one does.
//!
//! The simulated operator has run `init` for the incarnations that may bootstrap the cluster, and
//! starts all others with `--no-bootstrap`. [`disasters`](crate::disasters) has the default flags.

use crate::cluster::state::{Cluster, address, cluster_id};
use crate::disk::Found;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Incarnation;
use raft_kv_replica::fencing::Fence;
use raft_kv_replica::startup::{Answer, Bootstrap, Content, Decision, Directory, Flags, decide};

impl Cluster {
    /// Decides what a node does with the log that it has `found`, or with a corrupt directory.
    pub(super) fn decide(&self, index: usize, found: Option<&Found>) -> Decision {
        let node = &self.nodes[index];
        let content = match found.map(|found| &found.durable) {
            None => Content::Corrupt { has_peers: !self.is_irreparable(index) },
            Some(log) if log.snapshot.is_none() && log.entries.is_empty() => Content::Empty,
            // There is only one cluster, so its incarnation does not matter.
            Some(_) => Content::Intact { cluster: Incarnation::UNKNOWN, has_formed: false },
        };
        let has_founded = node.is_first_incarnation() || node.disk.starts() > 0;
        let directory = Directory {
            content,
            is_initial_member: node.disk.is_initial_member() && has_founded,
            is_doubted: node.disk.is_unconfirmed()
                || found.is_some_and(Found::is_last_record_corrupt),
            ..self.own_directory()
        };
        decide(&self.flags_of(index), &directory, &self.answers_to(index))
    }

    fn own_directory(&self) -> Directory {
        Directory { cluster: cluster_id(&self.members), ..Directory::default() }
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

    /// What the reachable peers of a starting node tell it.
    fn answers_to(&self, index: usize) -> Vec<Answer> {
        let (id, atlas) = (self.nodes[index].id, self.atlas());
        let announce = |other: usize| {
            let peer = &self.nodes[other];
            let replica = peer.replica().filter(|_| atlas.is_reachable(id, peer))?;
            let fence = Fence::new(self.flags_of(other), self.own_directory());
            let announcement = Box::new(fence.announcement(replica.standing()));
            Some(Answer::Announced { called: Some(address(peer.id)), announcement })
        };
        let is_stale = atlas.is_stale_start_detected(index, self.nodes[index].disk.starts() + 1);
        let refusal = is_stale.then_some(Answer::Refused(Error::OlderCopy { node: id }));
        (0..self.nodes.len()).filter_map(announce).chain(refusal).collect()
    }
}
