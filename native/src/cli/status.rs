//! `raft-cli status`: every node of the list is asked for itself, so that it answers without a quorum.

use super::Stop;
use super::output::{Output, print};
use crate::client::{self, Failure};
use futures_util::future::join_all;
use raft_core::error::Error;
use raft_core::id::{ClusterId, Incarnation, NodeId};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::raft::membership::{Configuration, Member};
use raft_core::request::Status;
use raft_core::wire::Welcome;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::time::Duration;

/// How long a node may take to say how it is: a live one needs milliseconds.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A follower that its leader has not heard for longer is taken for gone.
const SILENT_MS_MAX: u64 = 1_000;

/// What the nodes say of themselves, in the order of their ids.
pub(super) struct Report {
    nodes: Vec<Node>,
}

struct Node {
    /// For one that does not answer: what the others call its address, or else its place in the list.
    id: NodeId,
    address: String,
    /// The life of its data directory, if it answers.
    life: Incarnation,
    answer: Result<Status, Failure>,
}

pub(super) async fn run(
    addresses: &[String],
    timeout: Duration,
    output: &Output,
) -> Result<(), Stop> {
    let report = Report::gather(addresses, timeout).await?;
    if output.json {
        output.json(&report.to_json())?;
    } else {
        report.print()?;
    }
    if report.newest().is_some() { Ok(()) } else { report.failed() }
}

impl Report {
    /// Asks every node of the list at once, and then the members that are not in it. Fails if they are
    /// not of one cluster.
    pub(super) async fn gather(addresses: &[String], timeout: Duration) -> Result<Self, Failure> {
        let timeout = timeout.min(STATUS_TIMEOUT);
        let mut report = Self { nodes: Vec::new() };
        let mut cluster = None;
        report.ask(addresses, timeout, &mut cluster).await?;
        let members: Vec<Member> = report.newest().map_or_else(Vec::new, |newest| {
            newest.configuration.members.values().cloned().collect()
        });
        let is_asked = |member: &&Member| {
            addresses.contains(&member.address)
                || report.statuses().any(|status| status.node == member.id)
        };
        let others: Vec<String> =
            members.iter().filter(|m| !is_asked(m)).map(|m| m.address.clone()).collect();
        report.ask(&others, timeout, &mut cluster).await?;
        // Where nobody answers there may be a member under another name, and each is asked under its own.
        report.nodes.retain_mut(|node| {
            let member = members.iter().find(|member| member.address == node.address);
            if let (Err(_), Some(member)) = (&node.answer, member) {
                node.id = member.id;
            }
            node.answer.is_ok() || member.is_some() || members.is_empty()
        });
        // One that is listed under two names is one, and is up if it answers to either.
        report.nodes.sort_by_key(|node| (node.id, node.answer.is_err()));
        report.nodes.dedup_by_key(|node| node.id);
        Ok(report)
    }

    async fn ask(
        &mut self,
        addresses: &[String],
        timeout: Duration,
        cluster: &mut Option<ClusterId>,
    ) -> Result<(), Failure> {
        let answers =
            join_all(addresses.iter().map(|address| client::status(address, timeout))).await;
        for ((address, answer), place) in addresses.iter().zip(answers).zip(1..) {
            let mut life = Incarnation::UNKNOWN;
            if let Ok((Welcome { cluster: have, incarnation, .. }, _)) = answer {
                life = incarnation;
                let want = *cluster.get_or_insert(have);
                if have != want {
                    return Err(Failure::Refused(Error::ClusterMismatch { have, want }));
                }
            }
            let answer = answer.map(|(_, status)| status);
            let id = answer.as_ref().map_or(NodeId(place), |status| status.node);
            self.nodes.push(Node { id, address: address.clone(), life, answer });
        }
        Ok(())
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(|node| node.answer.as_ref().ok())
    }

    /// The leader; of two that think they are, the one of the later term.
    pub(super) fn leader(&self) -> Option<&Status> {
        let leaders = self.statuses().filter(|status| status.role == RoleName::Leader);
        leaders.max_by_key(|status| status.term)
    }

    /// The leader, or whoever knows most.
    pub(super) fn newest(&self) -> Option<&Status> {
        self.leader()
            .or_else(|| self.statuses().max_by_key(|status| (status.commit_index, status.term)))
    }

    /// The nodes that did not answer.
    pub(super) fn down(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.answer.is_err()).map(|node| node.id).collect()
    }

    /// How many entries a node lacks of those that the newest has.
    pub(super) fn behind(&self, id: NodeId) -> Option<u64> {
        let last = self.statuses().find(|status| status.node == id)?.last_index;
        Some(self.newest()?.last_index.0.saturating_sub(last.0))
    }

    /// No node has said how it is. A reason that a node gave tells more than silence.
    pub(super) fn failed(self) -> Result<(), Stop> {
        let failures = self.nodes.into_iter().filter_map(|node| node.answer.err());
        let failure = failures.max_by_key(|failure| matches!(failure, Failure::Refused(_)));
        failure.map_or(Ok(()), |failure| Err(Stop::Failed(failure)))
    }

    /// What keeps the cluster from answering requests, as far as the nodes show it.
    fn trouble(&self) -> Option<String> {
        if let Some(foreign) = self.foreign() {
            return Some(format!(
                "Node {foreign} is of another cluster that was founded under the same name; its own messages say what to do"
            ));
        }
        if self.lacks_disks() {
            return self.bad_disks().map(|disks| format!("No writes: too few disks work. {disks}"));
        }
        // A node knows a leader only while it hears it, and a leader leads only while a majority hears it.
        let known = self.statuses().filter(|status| status.leader.is_some());
        let newest = known.max_by_key(|status| status.term);
        let Some(id) = newest.and_then(|status| status.leader) else {
            return Some(self.why_nobody_leads());
        };
        let is_out_of_reach =
            |node: &Node| node.id == id && matches!(node.answer, Err(Failure::Unreachable { .. }));
        if self.nodes.iter().any(is_out_of_reach) {
            return Some(format!(
                "Node {id} leads and did not answer: it has just gone, or cannot be reached from here"
            ));
        }
        let leader = self.leader().filter(|status| status.applied_index < status.snapshot_index)?;
        Some(format!("Node {} leads and still reads its snapshot; requests wait", leader.node))
    }

    /// Whether a quorum answers, and is none without those whose disks store nothing.
    fn lacks_disks(&self) -> bool {
        let disk = |id| self.statuses().find(|status| status.node == id).map(|status| status.disk);
        // One that cannot be reached from here may still store for its leader.
        let is_heard = |id| {
            let mut followers = self.leader().into_iter().flat_map(|leader| &leader.followers);
            followers.any(|it| it.node == id && it.silent_ms.is_some_and(|ms| ms <= SILENT_MS_MAX))
                || self.statuses().any(|status| status.leader == Some(id))
        };
        let stores = |id| disk(id).map_or_else(|| is_heard(id), |disk| disk == DiskHealth::Well);
        self.newest().is_some_and(|Status { configuration, .. }| {
            configuration.has_quorum(|id| disk(id).is_some()) && !configuration.has_quorum(stores)
        })
    }

    /// Whose disks store nothing, and what to do.
    fn bad_disks(&self) -> Option<String> {
        let with = |disk| named(self.statuses().filter(|it| it.disk == disk).map(|it| it.node));
        sentences([
            with(DiskHealth::Full).map(|nodes| format!("Full disk on {nodes}; free some space")),
            with(DiskHealth::Hung).map(|nodes| format!("Hung disk on {nodes}; check the device")),
        ])
    }

    /// A node that is of another cluster than the newest.
    fn foreign(&self) -> Option<NodeId> {
        let founder = |status: &Status| status.configuration.founder;
        let newest = founder(self.newest()?);
        let is_foreign =
            |status: &&Status| ![newest, Incarnation::UNKNOWN].contains(&founder(status));
        self.statuses()
            .find(is_foreign)
            .filter(|_| newest != Incarnation::UNKNOWN)
            .map(|its| its.node)
    }

    /// What the cluster goes on with. A person sees that in the nodes' lines.
    fn lesser_trouble(&self) -> Option<String> {
        let missing = named(self.down()).map(|nodes| format!("No answer from {nodes}"));
        sentences([missing, self.bad_disks()])
    }

    fn why_nobody_leads(&self) -> String {
        // They are up, and may well have a leader.
        let refusing = self.nodes.iter().filter(|it| matches!(it.answer, Err(Failure::Refused(_))));
        if let Some(nodes) = named(refusing.map(|node| node.id)) {
            return format!("No leader is known from here: {nodes} refused the question");
        }
        let newest = self.newest().map(|status| status.configuration.clone());
        let mut configuration = newest.unwrap_or_default();
        if configuration.members.is_empty() {
            if self.nodes.len() == 1 && self.down().is_empty() {
                return "It waits to be added: raft-cli member add, asked of the cluster"
                    .to_owned();
            }
            if self.statuses().count() > 1 {
                return "None of them knows a cluster: new nodes wait for raft-cli member add, asked of theirs; of one whose \
                        nodes have all lost their data, the damaged-* files in their data directories are what is left"
                    .to_owned();
            }
            configuration.voters = self.nodes.iter().map(|node| node.id).collect();
        }
        // One that has lost its data is up, and no help before it is filled again.
        let remembers = |node: &&Node| {
            let life = configuration.members.get(&node.id).map(|member| member.incarnation);
            life == Some(node.life) || life == Some(Incarnation::UNKNOWN)
        };
        let up = || self.nodes.iter().filter(|node| node.answer.is_ok());
        let remembering: Vec<NodeId> = up().filter(remembers).map(|node| node.id).collect();
        let up: Vec<NodeId> = up().map(|node| node.id).collect();
        let has_quorum = |nodes: &[NodeId]| configuration.has_quorum(|id| nodes.contains(&id));
        let count =
            |nodes: &[NodeId]| configuration.all_voters().filter(|id| nodes.contains(id)).count();
        let of = configuration.all_voters().count();
        if has_quorum(&remembering) {
            "No leader: an election is under way; ask again in a moment, and if it stays so, look at the network between the nodes".to_owned()
        } else if has_quorum(&up) {
            format!(
                "No quorum: only {} of {of} nodes remember what was decided; their own messages say what to do",
                count(&remembering)
            )
        } else {
            format!(
                "No quorum: {} of {of} nodes answered; requests wait until a majority is up",
                count(&up)
            )
        }
    }

    fn print(&self) -> io::Result<()> {
        let leader = self.leader().map(|status| status.node);
        let configuration =
            self.newest().map(|status| status.configuration.clone()).unwrap_or_default();
        print(|out| {
            writeln!(out, "Cluster Status:")?;
            for node in &self.nodes {
                let id = node.id;
                match &node.answer {
                    Ok(status) => {
                        let mark = if leader == Some(id) { " *" } else { "" };
                        let role = short(status.role, id, &configuration);
                        let mut log = format!("log: {} entries", status.last_index);
                        let is_learner = configuration.learners.contains_key(&id);
                        if let (true, Some(behind @ 1..)) = (is_learner, self.behind(id)) {
                            log += &format!(", {behind} behind");
                        } else if !configuration.members.contains_key(&id) {
                            log += ", no member";
                        }
                        log += match status.disk {
                            DiskHealth::Well => "",
                            DiskHealth::Full => ", full disk",
                            DiskHealth::Hung => ", hung disk",
                        };
                        writeln!(out, "  Node {id}: {role:<9} ({log}){mark}")?;
                    }
                    Err(Failure::Unreachable { .. }) => {
                        writeln!(out, "  Node {id}: {:<9} (unreachable)", "DOWN")?;
                    }
                    Err(Failure::Refused(error)) => {
                        writeln!(out, "  Node {id}: {:<9} ({})", "REFUSED", error.code())?;
                    }
                }
            }
            if let Some(newest) = self.newest() {
                writeln!(out, "  Commit index: {}", newest.commit_index)?;
                writeln!(out, "  Last applied: {}", newest.applied_index)?;
            }
            self.trouble().map_or(Ok(()), |trouble| writeln!(out, "  {trouble}"))
        })
    }

    fn to_json(&self) -> Value {
        let nodes = self.nodes.iter().map(|node| match &node.answer {
            Ok(status) => json!({ "node": node.id, "address": node.address, "status": status }),
            Err(failure) => {
                let error = json!({ "code": failure.code(), "message": failure.to_string() });
                json!({ "node": node.id, "address": node.address, "error": error })
            }
        });
        json!({
            "nodes": nodes.collect::<Vec<Value>>(),
            "leader": self.leader().map(|status| status.node),
            "commit_index": self.newest().map(|status| status.commit_index),
            "applied_index": self.newest().map(|status| status.applied_index),
            "trouble": self.trouble().or_else(|| self.lesser_trouble()),
        })
    }
}

/// Nodes in words, if there are any.
fn named(nodes: impl IntoIterator<Item = NodeId>) -> Option<String> {
    nodes.into_iter().map(|id| format!("node {id}")).reduce(|all, next| all + " and " + &next)
}

/// Those that there are, one after the other.
fn sentences(all: [Option<String>; 2]) -> Option<String> {
    all.into_iter().flatten().reduce(|all, next| all + ". " + &next)
}

/// A role in a word. A candidate that only asks (thesis §9.6) is a candidate to a person, and a follower
/// without a vote is none.
fn short(role: RoleName, id: NodeId, configuration: &Configuration) -> String {
    match role {
        RoleName::PreCandidate => RoleName::Candidate.to_string(),
        RoleName::Follower if configuration.learners.contains_key(&id) => "LEARNER".to_owned(),
        RoleName::Follower if !configuration.members.contains_key(&id) => "OUTSIDE".to_owned(),
        role => role.to_string(),
    }
}
