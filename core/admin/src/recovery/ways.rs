//! Decides which ways are open, and plans each.

use crate::health::list_nodes;
use crate::recovery::plan::{Plan, Way};
use crate::recovery::situation::{Group, Node, Situation};
use raft_kv_protocol::id::{ClusterId, Incarnation};
use raft_kv_protocol::raft::{Hold, Member};
use raft_kv_protocol::recovery::{Contact, Order, Report, Successor};
use raft_kv_protocol::text::shell;

impl Situation {
    /// All ways that are open. `seed` is random, and makes the ID of a new cluster.
    pub fn ways(&self, seed: u32) -> Vec<Plan> {
        let whole = [self.vote(), self.resume(), self.survivors(seed)];
        let single = self.nodes().iter().map(|node| self.empty(node));
        single.chain(whole).flatten().collect()
    }

    /// Plans for the one cluster in `--cluster` that `plan` accepts.
    fn plan_for_one(
        &self,
        plan: impl Fn(&Group<'_>) -> Result<Plan, String>,
    ) -> Result<Plan, String> {
        let mut groups = self.groups();
        groups.retain(Group::is_listed);
        let (mut plans, mut refusal) = (Vec::new(), "no node answers".to_owned());
        for group in groups {
            match plan(&group) {
                Ok(plan) => plans.push(plan),
                Err(reason) => refusal = reason,
            }
        }
        if plans.len() > 1 {
            return Err("--cluster has nodes of several clusters; name those of one".to_owned());
        }
        plans.pop().ok_or(refusal)
    }

    /// A node with a leader, in any cluster that competes with `group`.
    fn working_rivals<'a>(&'a self, group: &Group<'_>) -> Vec<&'a Node> {
        let rivals = self.groups().into_iter().filter(|other| other.competes_with(group));
        rivals.filter_map(|other| other.working()).collect()
    }

    /// Goes on with the nodes that run.
    ///
    /// # Errors
    /// A clause that says why this way is closed.
    pub fn survivors(&self, seed: u32) -> Result<Plan, String> {
        self.plan_for_one(|group| {
            if let Some(node) = group.working().or(self.working_rivals(group).pop()) {
                return Err(format!("{} has a leader", node.name()));
            } else if group.has_quorum(|node| group.is_intact(node)) {
                return Err("a majority of the voters runs, and can elect a leader".to_owned());
            }
            let is_newer = |other: &Group<'_>| {
                other.competes_with(group) && other.has_data() && !other.newest().is_stopped()
            };
            if group.newest().is_stopped() && self.groups().iter().any(is_newer) {
                return Err("these nodes are held, and those of another cluster are not".to_owned());
            }
            self.plan_survivors(group, seed)
        })
    }

    /// What [`survivors`](Self::survivors) would do if only the nodes in `--cluster` were left of a
    /// cluster that works. Returns `None` unless there is exactly one such cluster.
    pub fn rehearsal(&self) -> Option<Plan> {
        let rehearse = |group: &Group<'_>| {
            let current = group.working().ok_or("")?.report.last_write;
            let listed = Group(group.0.iter().copied().filter(|node| node.is_listed).collect());
            let mut plan = self.plan_survivors(&listed, 0)?;
            let own = listed.newest().report.last_write;
            plan.loss = match current.revision.0.saturating_sub(own.revision.0) {
                0 => format!(
                    "The lag is 0 revisions: it has the latest write, {}.",
                    self.describe(own)
                ),
                lag => format!(
                    "The lag is {lag} revisions and {:.3} s: it would lose the writes after {}.",
                    current.time.0.saturating_sub(own.time.0) as f64 / 1e6,
                    self.describe(own)
                ),
            };
            plan.orders.clear();
            Ok(plan)
        };
        self.plan_for_one(rehearse).ok()
    }

    fn plan_survivors(&self, group: &Group<'_>, seed: u32) -> Result<Plan, String> {
        let chosen = group.newest();
        let Report { configuration, last, last_write, .. } = &chosen.report;
        if !chosen.report.has_data() {
            return Err("no node that answers has data; restore a backup".to_owned());
        } else if chosen.report.hold == Some(Hold::Diverged) {
            return Err(
                "only a node whose state has diverged has data; restore a backup".to_owned()
            );
        }
        let cluster = chosen.report.cluster.restored(seed);
        let (mut members, mut orders) = (Vec::new(), Vec::new());
        for node in &group.0 {
            let report = &node.report;
            let is_member =
                configuration.member_at(&report.address).map(|it| it.id) == Some(report.node);
            // Such a node may have writes that the chosen one lacks, so it keeps its data.
            let has_own_history = report.hold == Some(Hold::LostWrites)
                || report.last > *last
                || report.contradicted_by.contains(&chosen.report.node)
                || chosen.report.contradicted_by.contains(&report.node);
            let is_taken = report.node == chosen.report.node
                || members.iter().any(|member: &Member| member.id == report.node);
            if is_member && !has_own_history && !is_taken {
                members.push(Member::new(report.node, &report.address));
                orders.push(((*node).clone(), Order::Follow(Successor { cluster, last: *last })));
            }
        }
        let mut effect = format!(
            "Makes a new cluster of {}, which has the newest log, and fences the old one.",
            chosen.name()
        );
        if let Some(others) = list_nodes(members.iter().map(|member| member.id)) {
            effect += &format!(" It resyncs {others}, and then all of them vote.");
        }
        members.push(Member::new(chosen.report.node, &chosen.report.address));
        orders.push((chosen.clone(), Order::Survive { cluster, members }));
        // Even half of the voters prove nothing, because the others may have changed the members.
        let loss = format!("Loses any write after {}.", self.describe(*last_write));
        let command = "raft-cli recover survivors".to_owned();
        Ok(Plan { way: Way::Survivors, command, effect, loss, cluster, addition: None, orders })
    }

    /// Lets unconfirmed and late nodes vote.
    ///
    /// # Errors
    /// A clause that says why this way is closed.
    pub fn vote(&self) -> Result<Plan, String> {
        self.plan_for_one(|group| {
            if let Some(node) = group.working() {
                return Err(format!("{} has a leader, which confirms all nodes", node.name()));
            }
            let lacks_vote = |node: &Node| {
                let Report { node: id, hold, is_late, .. } = node.report;
                let was_never_admitted = group.configuration().is_voter(id)
                    && group.configuration().incarnation_of(id) == Incarnation::UNKNOWN;
                (hold == Some(Hold::Unconfirmed) && group.is_admitted(node))
                    || (is_late && was_never_admitted)
            };
            let nodes = Vec::from_iter(group.0.iter().copied().filter(|node| lacks_vote(node)));
            let Some(names) = list_nodes(nodes.iter().map(|node| node.report.node)) else {
                return Err("no node is unconfirmed or late".to_owned());
            };
            if !group.has_quorum(|node| group.is_intact(node) || lacks_vote(node)) {
                return Err(format!("there is no majority even with {names}"));
            }
            let newest = &group.newest().report;
            Ok(Plan {
                way: Way::Vote,
                command: "raft-cli recover vote".to_owned(),
                effect: format!("Lets {names} vote, so that the cluster can elect a leader."),
                loss: format!(
                    "Loses nothing if no data has gone back in time there. Otherwise it may lose \
                     writes after {}.",
                    self.describe(newest.last_write)
                ),
                cluster: newest.cluster,
                addition: None,
                orders: nodes.into_iter().map(|node| (node.clone(), Order::Vote)).collect(),
            })
        })
    }

    /// Takes back a fence, or states a refused replacement again.
    ///
    /// # Errors
    /// A clause that says why this way is closed.
    pub fn resume(&self) -> Result<Plan, String> {
        self.plan_for_one(|group| {
            let may_resume = |node: &Node| match node.report.hold {
                Some(Hold::Refused) => node.report.cluster_incarnation == Incarnation::UNKNOWN,
                hold => hold == Some(Hold::Replaced),
            };
            let nodes = Vec::from_iter(group.0.iter().copied().filter(|node| may_resume(node)));
            let (Some(first), Some(names)) =
                (nodes.first(), list_nodes(nodes.iter().map(|node| node.report.node)))
            else {
                return Err("no node is held by a fence that can be taken back".to_owned());
            };
            if !group.has_quorum(|node| {
                group.is_admitted(node) && (may_resume(node) || !node.is_stopped())
            }) {
                return Err(format!("there is no majority even with {names}"));
            }
            let rival = self.working_rivals(group).pop();
            let is_refused = first.report.hold == Some(Hold::Refused);
            if let Some(source) = rival.filter(|_| is_refused && group.working().is_none()) {
                return Err(format!("{} has a leader; stop that cluster first", source.name()));
            }
            let recorded = first.report.other.as_ref().map(|other| other.last_write);
            let theirs = rival.map(|node| node.report.last_write).or(recorded);
            let theirs = theirs.filter(|last| last.revision.0 > 0);
            let newest = &group.newest().report;
            Ok(Plan {
                way: Way::Resume,
                command: "raft-cli recover resume".to_owned(),
                effect: format!(
                    "Lets {names} go on from {}. The other cluster is held once it meets this one.",
                    self.describe(newest.last_write)
                ),
                loss: format!(
                    "The writes that only the other cluster has{} stay on its nodes. Its clients \
                     will see revisions and fencing tokens again, so restart them.",
                    theirs.map_or(String::new(), |last| format!(
                        ", up to {} at least,",
                        self.describe(last)
                    ))
                ),
                cluster: newest.cluster,
                addition: None,
                orders: nodes.into_iter().map(|node| (node.clone(), Order::Resume)).collect(),
            })
        })
    }

    /// A node with a leader, whose cluster's data `node` would get if it gave up its own.
    ///
    /// # Errors
    /// A clause that says why there is none.
    pub fn source_for(&self, node: &Node) -> Result<&Node, String> {
        let groups = self.groups();
        let own = groups.iter().find(|group| group.has(node)).expect("the node has answered");
        let is_fenced = matches!(node.report.hold, Some(Hold::Replaced | Hold::Refused));
        let is_held_within = node.report.hold.is_some() && !is_fenced;
        if let Some(fellow) = own.working().filter(|_| is_held_within) {
            return Ok(fellow);
        }
        match self.working_rivals(own)[..] {
            [rival] => Ok(rival),
            [] if node.report.hold.is_none() => Err(format!("{} is not held", node.name())),
            [] => Err("no cluster that it could join has a leader".to_owned()),
            _ => Err("several clusters that it could join have a leader; stop one".to_owned()),
        }
    }

    /// Plans [`empty`](Self::empty) for each of the nodes with these names.
    ///
    /// # Errors
    /// A clause that says why this way is closed for one of them.
    pub fn empty_all(&self, names: &[String]) -> Result<Vec<Plan>, String> {
        let mut plans = Vec::<Plan>::new();
        for name in names {
            let plan = self.empty(self.node(name)?)?;
            if plans.iter().any(|earlier| earlier.cluster != plan.cluster) {
                return Err("the nodes would join different clusters; name those of one".to_owned());
            } else if plans.iter().all(|earlier| earlier.command != plan.command) {
                plans.push(plan);
            }
        }
        Ok(plans)
    }

    /// Has `node` give up its data, and join a cluster that works.
    ///
    /// # Errors
    /// A clause that says why this way is closed.
    pub fn empty(&self, node: &Node) -> Result<Plan, String> {
        let source = self.source_for(node)?;
        let Report { cluster, configuration, .. } = &source.report;
        let member = Member::new(node.report.node, &node.report.address);
        let by_id = configuration.members.get(&member.id);
        let is_listed = |listed: ClusterId| {
            cluster.has_same_addresses(listed) || cluster.has_same_addresses(node.report.cluster)
        };
        let obstacle = if by_id != configuration.member_at(&member.address) {
            Some("another member has its ID or its address")
        } else {
            // Its next start would be refused.
            (!node.report.listed_cluster.is_none_or(is_listed))
                .then_some("its settings list others")
        };
        if let Some(obstacle) = obstacle {
            return Err(format!(
                "{} cannot join cluster {cluster} as it is, because {obstacle}; stop it, run \
                 raft-kv set-aside, and add it as a new member with --join {}",
                node.name(),
                shell::word(&source.report.address)
            ));
        }
        let name = shell::word(&node.asked_at);
        let mut effect = format!(
            "Sets the data of {} aside, and resyncs it from cluster {cluster}.",
            node.name()
        );
        if by_id.is_none() {
            effect += &format!(
                " It joins as a learner; raft-cli member promote {} makes it a voter.",
                member.id
            );
        }
        let loss = if node.report.has_data() {
            format!(
                "Loses the writes up to {} that only this node has. To get its keys back, first \
                 run: raft-cli recover writes {name}",
                self.describe(node.report.last_write)
            )
        } else {
            "Loses nothing, because the node has no data.".to_owned()
        };
        let contact = Contact { cluster: *cluster, address: source.report.address.clone() };
        Ok(Plan {
            way: Way::Empty,
            command: format!("raft-cli recover empty {name}"),
            effect,
            loss,
            cluster: *cluster,
            addition: by_id.is_none().then(|| (member, source.clone())),
            orders: vec![(node.clone(), Order::Empty(contact))],
        })
    }
}
