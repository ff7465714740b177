//! What an operator can do to a site, beyond starting and stopping machines.

use crate::checker::{Check, CheckFailure, Property};
use crate::disasters::machine::{Backup, Directory, Purpose, address, index_of};
use crate::disasters::site::Site;
use raft_kv_admin::recovery::{self, Node, Situation};
use raft_kv_consensus::{Change, Goal, Member};
use raft_kv_log::wal::Owner;
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::recovery::Order;
use raft_kv_replica::lifecycle::{Event, Flags};

/// A restore that the operator carries out, one machine at a time.
pub(super) struct Plan {
    pub(super) source: Backup,
    /// The initial members of the new cluster.
    pub(super) addresses: Vec<String>,
    pub(super) cluster: ClusterId,
    intent: Intent,
    pub(super) purpose: Purpose,
}

/// The flags of the initial member on machine `index`.
pub(super) fn member_flags(index: usize, addresses: &[String]) -> Flags {
    let position = addresses.iter().position(|own| *own == address(index));
    Flags {
        node: NodeId(1 + position.expect("the machine is a member") as u64),
        address: address(index),
        initial_members: addresses.to_vec(),
        new_cluster: ClusterId::of(addresses),
        ..Flags::default()
    }
}

impl Site<'_> {
    /// Starts a node with `--join` on the machine `spare`, and asks the `leader` to add it.
    pub(super) fn add_member(&mut self, leader: usize, spare: usize) -> Check {
        let node = self.configuration_of(leader).highest_id.next();
        let Directory { markers, purpose, .. } = self.directory_of(leader);
        let (cluster, purpose) = (markers.cluster, *purpose);
        let incarnation = self.new_incarnation();
        let mut directory = Directory::empty(Owner { cluster, node, incarnation });
        directory.purpose = purpose;
        let flags =
            Flags { node, address: address(spare), new_cluster: cluster, ..Flags::default() };
        self.install(spare, flags, directory)?;
        let member = Member::new(node, address(spare));
        self.change(leader, Change::Add { member, goal: Goal::Vote });
        Ok(())
    }

    /// Runs `init` for the running, empty node on a machine.
    pub(super) fn init(&mut self, index: usize) {
        self.record(index, format_args!("gets init"));
        self.directory_mut(index).is_permitted = true;
        self.may_create.insert(self.flags_of(index).new_cluster);
        self.process_of(index).report(Event::Permitted);
    }

    pub(super) fn plan(&mut self, source: Backup, machines: &[usize], intent: Intent) -> Plan {
        self.restores += 1;
        let addresses = Vec::from_iter(machines.iter().copied().map(address));
        // The same file and flags give the same ID again.
        let seed = 2 * source.snapshot.meta.last.index.0 as u32 + u32::from(intent == Intent::Copy);
        let cluster = ClusterId::of(&addresses).restored(seed);
        let incarnation = source.configuration().cluster_incarnation;
        let replaces = (intent == Intent::Replacement).then_some(incarnation);
        let purpose = Purpose { number: self.restores, replaces };
        Plan { source, addresses, cluster, intent, purpose }
    }

    pub(super) fn restore(&mut self, index: usize, plan: &Plan) -> Check {
        let flags = member_flags(index, &plan.addresses);
        let incarnation = self.new_incarnation();
        let owner = Owner { cluster: plan.cluster, node: flags.node, incarnation };
        let mut directory = Directory::restored(owner, &plan.source, &plan.addresses, plan.intent);
        directory.purpose = plan.purpose;
        self.install(index, flags, directory)
    }

    /// What `raft-cli recover` finds if its `--cluster` has all machines.
    pub(super) fn situation(&self) -> Situation {
        let mut nodes = Vec::new();
        for (index, machine) in self.machines.iter().enumerate() {
            if let Some(process) = &machine.process {
                let report =
                    process.running.describe(&process.replica.standing(), process.id.incarnation);
                nodes.push(Node { asked_at: address(index), is_listed: true, report });
            }
        }
        Situation::new(nodes, |time| time.0.to_string())
    }

    /// Gives the orders of `plan`, as `raft-cli recover` does.
    pub(super) fn carry_out(&mut self, plan: &recovery::Plan) -> Check {
        if let Some((member, source)) = &plan.addition {
            let change = Change::Add { member: member.clone(), goal: Goal::Stay };
            let source = self.replica_of(index_of(&source.asked_at)).raft();
            let leader = source.leader().and_then(|id| source.configuration().members.get(&id));
            if let Some(leader) = leader.map(|leader| index_of(&leader.address)) {
                self.change(leader, change);
            }
        }
        for (node, order) in &plan.orders {
            self.order(index_of(&node.asked_at), order.clone())?;
        }
        Ok(())
    }

    /// Gives an order to the running node on a machine, which must take it.
    pub(super) fn order(&mut self, index: usize, order: Order) -> Check {
        self.record(index, format_args!("gets the order {order:?}"));
        let standing = self.replica_of(index).standing();
        let markers = &self.directory_of(index).markers;
        match (&order, markers.record.other.as_ref().map(|other| other.incarnation)) {
            (Order::Resume, Some(other)) => {
                self.refused.remove(&markers.cluster.clone());
                self.resumed.insert((standing.configuration.cluster_incarnation, other));
            }
            (Order::Vote, _) if !standing.has_data => _ = self.late_voters.insert(index),
            _ => {}
        }
        let process = self.process_of(index);
        process.has_news = true;
        process.running.order(&standing, order).map_err(|reason| CheckFailure {
            property: Property::StatedIntent,
            facts: format!(
                "{} declines an order that raft-cli would give: {reason}",
                address(index)
            ),
        })?;
        self.reconsider(index)
    }
}
