//! `raft-cli status`. Every node is queried directly, so the command works without a quorum.

use super::error::CliError;
use super::output::{Output, list_nodes, print, quota_use, size};
use futures_util::future::join_all;
use raft_client::{ClientError, ConnectOptions};
use raft_core::error::Error;
use raft_core::id::{ClusterId, Incarnation, NodeId};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::raft::membership::{Configuration, Member};
use raft_core::request::{StateCheckResult, Status};
use raft_core::telemetry::bundle::NodeReport;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::time::Duration;

/// Timeout per node. A healthy node responds within milliseconds.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A follower counts as down if its leader has not heard from it for this long.
const CONTACT_TIMEOUT_MS: u64 = 1_000;

/// The status of every node, sorted by node ID.
pub(super) struct ClusterStatus {
    nodes: Vec<NodeStatus>,
}

struct NodeStatus {
    /// For an unreachable node: the ID of the member with this address, or else its 1-based
    /// position in the address list.
    id: NodeId,
    address: String,
    /// [`Incarnation::UNKNOWN`] if the node did not respond.
    incarnation: Incarnation,
    result: Result<Status, ClientError>,
    /// The version of raft-kv, if it was asked for and the node gave it.
    version: Option<String>,
}

pub(super) async fn run(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    verbose: bool,
    output: &Output,
) -> Result<(), CliError> {
    let mut cluster = ClusterStatus::fetch(addresses, options, timeout).await?;
    if verbose {
        cluster.fetch_versions(options, timeout.min(STATUS_TIMEOUT)).await;
    }
    if output.json {
        output.json(&cluster.to_json(verbose))?;
    } else {
        cluster.print()?;
        if verbose {
            cluster.print_table()?;
        }
        cluster.print_unready();
        if let Some(divergence) = cluster.divergence() {
            let _ = writeln!(io::stderr(), "  {divergence}");
        }
    }
    if cluster.most_recent().is_some() { Ok(()) } else { cluster.fail() }
}

impl ClusterStatus {
    /// Queries `addresses` concurrently, then any members that they do not cover. Fails if the
    /// nodes belong to different clusters.
    pub(super) async fn fetch(
        addresses: &[String],
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let timeout = timeout.min(STATUS_TIMEOUT);
        let mut this = Self { nodes: Vec::new() };
        let mut cluster = None;
        this.query(addresses, options, timeout, &mut cluster).await?;
        let mut errors = this.nodes.iter().filter_map(|node| node.result.as_ref().err());
        if this.most_recent().is_none()
            && let Some(denial) =
                errors.find(|it| matches!(it, ClientError::Api(Error::Auth { .. })))
        {
            return Err(denial.clone());
        }
        let members: Vec<Member> = this.most_recent().map_or_else(Vec::new, |most_recent| {
            let configuration = &most_recent.configuration;
            let for_clients =
                |it| Member { address: configuration.client_address(it).to_owned(), ..*it };
            configuration.members.values().map(for_clients).collect()
        });
        let is_queried = |member: &&Member| {
            addresses.contains(&member.address)
                || this.statuses().any(|status| status.node == member.id)
        };
        let others: Vec<String> =
            members.iter().filter(|m| !is_queried(m)).map(|m| m.address.clone()).collect();
        this.query(&others, options, timeout, &mut cluster).await?;
        // Drop unreachable addresses that are not a member's: they may be aliases of members, and
        // every member has been queried anyway.
        this.nodes.retain_mut(|node| {
            let member = members.iter().find(|member| member.address == node.address);
            if let (Err(_), Some(member)) = (&node.result, member) {
                node.id = member.id;
            }
            node.result.is_ok() || member.is_some() || members.is_empty()
        });
        // Merge aliases of one node. The node is up if any of its addresses responded.
        this.nodes.sort_by_key(|node| (node.id, node.result.is_err()));
        this.nodes.dedup_by_key(|node| node.id);
        Ok(this)
    }

    async fn query(
        &mut self,
        addresses: &[String],
        options: &ConnectOptions,
        timeout: Duration,
        cluster: &mut Option<ClusterId>,
    ) -> Result<(), ClientError> {
        let results = join_all(
            addresses.iter().map(|address| raft_client::status(address, options, timeout)),
        )
        .await;
        for ((address, result), position) in addresses.iter().zip(results).zip(1..) {
            let mut incarnation = Incarnation::UNKNOWN;
            if let Ok((welcome, _)) = &result {
                incarnation = welcome.incarnation;
                let have = welcome.cluster;
                let want = *cluster.get_or_insert(have);
                if have != want {
                    return Err(ClientError::Api(Error::ClusterMismatch { have, want }));
                }
            }
            let result = result.map(|(_, status)| status);
            let id = result.as_ref().map_or(NodeId(position), |status| status.node);
            self.nodes.push(NodeStatus {
                id,
                address: address.clone(),
                incarnation,
                result,
                version: None,
            });
        }
        Ok(())
    }

    async fn fetch_versions(&mut self, options: &ConnectOptions, timeout: Duration) {
        let up = self.nodes.iter_mut().filter(|node| node.result.is_ok());
        join_all(up.map(|node| async move {
            let fetched = raft_client::diagnostics(&node.address, options, timeout).await;
            node.version = fetched.ok().map(|(diagnostics, _)| diagnostics.settings.version);
        }))
        .await;
    }

    /// Each node's status or error, as the start of its part of a bundle.
    pub(super) fn reports(&self) -> impl Iterator<Item = NodeReport> {
        self.nodes.iter().map(|node| NodeReport {
            node: node.id,
            address: node.address.clone(),
            error: node.result.as_ref().err().map(ClientError::reason),
            status: node.result.as_ref().ok().cloned(),
            ..NodeReport::default()
        })
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(|node| node.result.as_ref().ok())
    }

    /// The leader. If several nodes claim to be, the one with the highest term.
    pub(super) fn leader(&self) -> Option<&Status> {
        let leaders = self.statuses().filter(|status| status.role == RoleName::Leader);
        leaders.max_by_key(|status| status.term)
    }

    /// The most up-to-date status: the leader's, or else the one with the highest commit index.
    pub(super) fn most_recent(&self) -> Option<&Status> {
        self.leader()
            .or_else(|| self.statuses().max_by_key(|status| (status.commit_index, status.term)))
    }

    /// The nodes that did not return a status.
    pub(super) fn down(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.result.is_err()).map(|node| node.id).collect()
    }

    /// How many entries a node's log lags behind the most up-to-date node.
    pub(super) fn lag(&self, id: NodeId) -> Option<u64> {
        let last = self.statuses().find(|status| status.node == id)?.last_index;
        Some(self.most_recent()?.last_index.0.saturating_sub(last.0))
    }

    /// Fails the command when no node returned a status. Prefers a rejection to a network error.
    pub(super) fn fail(self) -> Result<(), CliError> {
        let failures = self.nodes.into_iter().filter_map(|node| node.result.err());
        let failure = failures.max_by_key(|failure| matches!(failure, ClientError::Api(_)));
        failure.map_or(Ok(()), |failure| Err(CliError::Request(failure)))
    }

    /// Explains why the cluster cannot serve requests, or returns `None` if it appears available.
    pub(super) fn outage(&self) -> Option<String> {
        if let Some(id) = self.foreign_node() {
            return Some(format!(
                "Node {id} belongs to another cluster that was bootstrapped with the same \
                 addresses; see that node's log"
            ));
        }
        if self.lacks_disk_quorum() {
            let disks = self.bad_disks()?;
            return Some(format!("No writes: too few healthy disks. {disks}"));
        }
        // A known leader implies a quorum: followers drop a leader that they stop hearing from, and
        // a leader steps down when it stops hearing from a majority.
        let known = self.statuses().filter(|status| status.leader.is_some());
        let most_recent = known.max_by_key(|status| status.term);
        let Some(id) = most_recent.and_then(|status| status.leader) else {
            return Some(self.why_no_leader());
        };
        let is_unreachable_leader = |node: &NodeStatus| {
            node.id == id && matches!(node.result, Err(ClientError::Unreachable { .. }))
        };
        if self.nodes.iter().any(is_unreachable_leader) {
            return Some(format!(
                "Leader {id} did not respond: it has just failed or is unreachable from this host"
            ));
        }
        let leader = self.leader().filter(|status| status.applied_index < status.snapshot_index)?;
        Some(format!("Leader {} is still loading its snapshot; requests wait", leader.node))
    }

    /// Explains why the store rejects writes, if it has an alarm or has reached its quota.
    fn alarm(&self) -> Option<String> {
        if let Some(alarm) = self.most_recent()?.alarms.first() {
            return Some(format!("Alarm {alarm} stops writes; end it with raft-cli alarm disarm"));
        }
        let store = self.most_recent()?.store;
        let (used, quota) = (store.used_bytes, store.quota_bytes.filter(|_| store.is_full())?);
        Some(format!(
            "Quota exceeded: the store uses {used} of {quota} bytes; delete keys, or raise --quota \
             on every node"
        ))
    }

    /// Whether a quorum responded, but the nodes with healthy disks do not form one.
    fn lacks_disk_quorum(&self) -> bool {
        let disk = |id| self.statuses().find(|status| status.node == id).map(|status| status.disk);
        // A node that we cannot reach counts as healthy if other nodes still hear from it.
        let is_in_contact = |id| {
            let mut followers = self.leader().into_iter().flat_map(|leader| &leader.followers);
            followers.any(|peer| {
                peer.node == id && peer.last_contact_ms.is_some_and(|ms| ms <= CONTACT_TIMEOUT_MS)
            }) || self.statuses().any(|status| status.leader == Some(id))
        };
        let can_persist =
            |id| disk(id).map_or_else(|| is_in_contact(id), |disk| disk == DiskHealth::Healthy);
        self.most_recent().is_some_and(|Status { configuration, .. }| {
            configuration.has_quorum(|id| disk(id).is_some())
                && !configuration.has_quorum(can_persist)
        })
    }

    /// Names the nodes with full or hung disks, and the remedy.
    fn bad_disks(&self) -> Option<String> {
        let with = |disk| {
            list_nodes(
                self.statuses().filter(|status| status.disk == disk).map(|status| status.node),
            )
        };
        join_sentences([
            with(DiskHealth::Full).map(|nodes| format!("Full disk on {nodes}; free some space")),
            with(DiskHealth::Hung).map(|nodes| format!("Hung disk on {nodes}; check the device")),
        ])
    }

    /// Names the nodes whose state differs, and the remedy.
    pub(super) fn divergence(&self) -> Option<String> {
        let checks = self.statuses().map(|status| &status.state_check);
        let check = checks
            .filter(|check| !check.suspects.is_empty())
            .min_by_key(|check| check.result == StateCheckResult::NoMajority)?;
        let nodes = list_nodes(check.suspects.iter().copied())?;
        Some(if check.result == StateCheckResult::NoMajority {
            format!(
                "Different states on {nodes}, and no majority for any; start the voters that are \
                 down, or restore the cluster from a backup of the node that you trust"
            )
        } else {
            format!("Diverged state on {nodes}; see the log there, and replace the data directory")
        })
    }

    /// A node whose cluster incarnation differs from the most up-to-date node's.
    fn foreign_node(&self) -> Option<NodeId> {
        let cluster_incarnation = |status: &Status| status.configuration.cluster_incarnation;
        let expected = cluster_incarnation(self.most_recent()?);
        if expected == Incarnation::UNKNOWN {
            return None;
        }
        self.statuses()
            .find(|status| ![expected, Incarnation::UNKNOWN].contains(&cluster_incarnation(status)))
            .map(|status| status.node)
    }

    /// Problems that the cluster tolerates. Only used for JSON: text output shows them per node.
    fn degradation(&self) -> Option<String> {
        let missing = list_nodes(self.down()).map(|nodes| format!("No response from {nodes}"));
        join_sentences([missing, self.bad_disks(), self.divergence()])
    }

    fn why_no_leader(&self) -> String {
        // Nodes that rejected our request are up, and may have a leader.
        let rejecting =
            self.nodes.iter().filter(|node| matches!(node.result, Err(ClientError::Api(_))));
        if let Some(nodes) = list_nodes(rejecting.map(|node| node.id)) {
            return format!("Leader unknown: {nodes} rejected the status request");
        }
        let most_recent = self.most_recent().map(|status| status.configuration.clone());
        let mut configuration = most_recent.unwrap_or_default();
        if configuration.members.is_empty() {
            if self.nodes.len() == 1 && self.down().is_empty() {
                return "This node is waiting to be added; run raft-cli member add on the cluster"
                    .to_owned();
            }
            if self.statuses().count() > 1 {
                return "No node has a cluster configuration; add new nodes with raft-cli member \
                        add, or, if all nodes lost their data, look for damaged-* files in their \
                        data directories"
                    .to_owned();
            }
            configuration.voters = self.nodes.iter().map(|node| node.id).collect();
        }
        // A node that lost its data is a new incarnation, which cannot vote until it is readmitted.
        let is_admitted = |node: &&NodeStatus| {
            let incarnation = configuration.members.get(&node.id).map(|member| member.incarnation);
            incarnation == Some(node.incarnation) || incarnation == Some(Incarnation::UNKNOWN)
        };
        let up = || self.nodes.iter().filter(|node| node.result.is_ok());
        let admitted: Vec<NodeId> = up().filter(is_admitted).map(|node| node.id).collect();
        let up: Vec<NodeId> = up().map(|node| node.id).collect();
        let has_quorum = |nodes: &[NodeId]| configuration.has_quorum(|id| nodes.contains(&id));
        let count =
            |nodes: &[NodeId]| configuration.all_voters().filter(|id| nodes.contains(id)).count();
        let voters = configuration.all_voters().count();
        if has_quorum(&admitted) {
            "No leader: an election is in progress; retry shortly, and check the network between \
             the nodes if this persists"
                .to_owned()
        } else if has_quorum(&up) {
            format!(
                "No quorum: only {} of {voters} nodes still have their data; see the nodes' logs",
                count(&admitted)
            )
        } else {
            format!(
                "No quorum: {} of {voters} nodes responded; requests wait until a majority is up",
                count(&up)
            )
        }
    }

    fn print(&self) -> io::Result<()> {
        let leader = self.leader().map(|status| status.node);
        let configuration =
            self.most_recent().map(|status| status.configuration.clone()).unwrap_or_default();
        print(|out| {
            writeln!(out, "Cluster Status:")?;
            for node in &self.nodes {
                let id = node.id;
                match &node.result {
                    Ok(status) => {
                        let mark = if leader == Some(id) { " *" } else { "" };
                        let role = role_label(status.role, id, &configuration);
                        let mut log = format!("log: {} entries", status.last_index);
                        let is_learner = configuration.learners.contains_key(&id);
                        if is_learner && let Some(lag @ 1..) = self.lag(id) {
                            log += &format!(", {lag} behind");
                        } else if !configuration.members.contains_key(&id) {
                            log += ", not a member";
                        }
                        log += match status.disk {
                            DiskHealth::Healthy => "",
                            DiskHealth::Full => ", full disk",
                            DiskHealth::Hung => ", hung disk",
                        };
                        writeln!(out, "  Node {id}: {role:<9} ({log}){mark}")?;
                    }
                    Err(ClientError::Unreachable { .. }) => {
                        writeln!(out, "  Node {id}: {:<9} (unreachable)", "DOWN")?;
                    }
                    Err(ClientError::Api(error)) => {
                        writeln!(out, "  Node {id}: {:<9} ({})", "REJECTED", error.code())?;
                    }
                }
            }
            if let Some(most_recent) = self.most_recent() {
                writeln!(out, "  Commit index: {}", most_recent.commit_index)?;
                writeln!(out, "  Last applied: {}", most_recent.applied_index)?;
            }
            self.alarm().map_or(Ok(()), |alarm| writeln!(out, "  {alarm}"))?;
            self.outage().map_or(Ok(()), |outage| writeln!(out, "  {outage}"))
        })
    }

    /// How many entries a node lacks, as the leader sees it. That is one node's view at one moment,
    /// and covers nodes that are down. Without a leader, the nodes' logs are compared.
    fn replication_lag(&self, id: NodeId) -> Option<u64> {
        let seen_by_leader = self.leader().and_then(|leader| {
            let follower = leader.followers.iter().find(|follower| follower.node == id)?;
            follower.last_contact_ms?;
            Some(leader.last_index.0.saturating_sub(follower.match_index.0))
        });
        seen_by_leader.or_else(|| self.lag(id))
    }

    /// Prints the table of `--verbose`.
    fn print_table(&self) -> io::Result<()> {
        let header =
            ["NODE", "ADDRESS", "VERSION", "TERM", "LAG", "CONTACT", "KEYS", "SIZE", "QUOTA"];
        let mut rows = vec![header.map(str::to_owned)];
        for node in &self.nodes {
            let status = node.result.as_ref().ok();
            let mut followers = self.leader().into_iter().flat_map(|leader| &leader.followers);
            let contact = followers.find(|it| it.node == node.id).and_then(|it| it.last_contact_ms);
            let cells = [
                Some(node.id.to_string()),
                Some(node.address.clone()),
                node.version.clone(),
                status.map(|status| status.term.to_string()),
                self.replication_lag(node.id).map(|lag| lag.to_string()),
                contact.map(|ms| format!("{ms} ms ago")),
                status.map(|status| status.keys.to_string()),
                status.map(|status| size(status.store.bytes)),
                status.and_then(|status| quota_use(&status.store)),
            ];
            rows.push(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        }
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        print(|out| {
            writeln!(out)?;
            rows.iter().try_for_each(|row| {
                let padded = |(column, cell)| format!("{cell:<0$}", width(column));
                let cells: Vec<String> = row.iter().enumerate().map(padded).collect();
                writeln!(out, "  {}", cells.join("  ").trim_end())
            })
        })
    }

    /// Explains on standard error why nodes are not ready, unless an outage explains it already.
    fn print_unready(&self) {
        for status in self.statuses().filter(|status| status.disk == DiskHealth::Full) {
            if let (node, Some(bytes)) = (status.node, status.resources.disk_free_bytes) {
                let _ =
                    writeln!(io::stderr(), "  Node {node} has {} MiB of free disk", bytes >> 20);
            }
        }
        for status in self.statuses().filter(|_| self.outage().is_none()) {
            for reason in &status.not_ready {
                let _ = writeln!(io::stderr(), "  Node {} is not ready: {reason}", status.node);
            }
        }
    }

    fn to_json(&self, verbose: bool) -> Value {
        let nodes = self.nodes.iter().map(|node| match &node.result {
            Ok(status) => json!({ "node": node.id, "address": node.address, "status": status }),
            Err(failure) => {
                let error = json!({ "code": failure.code(), "message": failure.to_string() });
                json!({ "node": node.id, "address": node.address, "error": error })
            }
        });
        let nodes = nodes.zip(&self.nodes).map(|(mut object, node)| {
            if verbose {
                object["version"] = json!(node.version);
                object["lag"] = json!(self.replication_lag(node.id));
            }
            object
        });
        json!({
            "nodes": nodes.collect::<Vec<Value>>(),
            "leader": self.leader().map(|status| status.node),
            "commit_index": self.most_recent().map(|status| status.commit_index),
            "applied_index": self.most_recent().map(|status| status.applied_index),
            "problem": self.outage().or_else(|| self.alarm()).or_else(|| self.degradation()),
        })
    }
}

/// Joins the sentences that are present.
fn join_sentences<const N: usize>(all: [Option<String>; N]) -> Option<String> {
    all.into_iter().flatten().reduce(|all, next| all + ". " + &next)
}

/// The role to display. A pre-candidate (thesis §9.6) shows as a candidate, and a follower that is
/// not a voter as `LEARNER` or `OUTSIDE`.
fn role_label(role: RoleName, id: NodeId, configuration: &Configuration) -> String {
    match role {
        RoleName::PreCandidate => RoleName::Candidate.to_string(),
        RoleName::Follower if configuration.learners.contains_key(&id) => "LEARNER".to_owned(),
        RoleName::Follower if !configuration.members.contains_key(&id) => "OUTSIDE".to_owned(),
        role => role.to_string(),
    }
}
