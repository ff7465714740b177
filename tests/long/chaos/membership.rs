//! Membership changes and leadership transfers, requested as an operator would.

use crate::cluster::FaultyCluster;
use raft_kv_client::Client;
use raft_kv_consensus::{Change, Configuration, Goal, Member};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Request;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout of a change request. A change that times out may still take effect.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a newly started node may take to respond.
const START_TIMEOUT: Duration = Duration::from_secs(5);

impl FaultyCluster {
    /// Adds a node if the cluster has its initial size, or else removes `old`. Returns the affected
    /// node.
    pub(crate) async fn resize(&mut self, old: usize) -> Result<usize, String> {
        if self.members.len() > self.initial_size {
            self.members.remove(&old);
            self.node_mut(old).may_exit = true;
            self.change(Change::Remove(node_id(old))).await;
            return Ok(old);
        }
        let new = self.start_spare()?;
        if let Some(member) = self.identify(new).await {
            self.change(Change::Add { member, goal: Goal::Vote }).await;
        }
        Ok(new)
    }

    /// Replaces `old` with a new node, and returns the new node.
    pub(crate) async fn replace(&mut self, old: usize) -> Result<usize, String> {
        let new = self.start_spare()?;
        self.members.remove(&old);
        self.node_mut(old).may_exit = true;
        if let Some(by) = self.identify(new).await {
            self.change(Change::Replace { node: node_id(old), by }).await;
        }
        Ok(new)
    }

    /// Asks the leader to transfer its leadership.
    pub(crate) async fn transfer(&self) {
        self.send(Request::Transfer { to: None }).await;
    }

    /// Returns whether `configuration` differs from the desired membership or is still changing.
    pub(crate) fn needs_reconciling(&self, configuration: &Configuration) -> bool {
        let voters = configuration.voters.iter().map(|node| node.0 as usize);
        !voters.eq(self.members.iter().copied())
            || configuration.is_joint()
            || !configuration.learners.is_empty()
    }

    /// Requests one change towards the desired membership. Removals wait until no learners remain.
    pub(crate) async fn reconcile_membership(&mut self, configuration: &Configuration) {
        let is_known = |id: &usize| configuration.members.contains_key(&node_id(*id));
        let missing = self.members.iter().copied().find(|id| !is_known(id));
        let voters = configuration.voters.iter().map(|node| node.0 as usize);
        let extra = voters.into_iter().find(|id| !self.members.contains(id));
        if let Some(new) = missing {
            if let Some(member) = self.identify(new).await {
                self.change(Change::Add { member, goal: Goal::Vote }).await;
            }
        } else if let (Some(old), true) = (extra, configuration.learners.is_empty()) {
            self.change(Change::Remove(node_id(old))).await;
        }
    }

    /// Starts a spare node and adds it to the desired membership.
    fn start_spare(&mut self) -> Result<usize, String> {
        let new = (1..).find(|id| !self.members.contains(id)).unwrap_or_default();
        if !self.is_running(new) {
            self.start(new)?;
        }
        // During another fault the node may find no cluster to join, and then it exits.
        self.node_mut(new).may_exit = true;
        self.members.insert(new);
        Ok(new)
    }

    /// Waits for a node to respond, and returns its address and incarnation.
    async fn identify(&self, id: usize) -> Option<Member> {
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if let Ok(welcome) =
                raft_kv_client::welcome(self.address(id), &self.options, CHANGE_TIMEOUT).await
            {
                let address = self.address(id).to_owned();
                return Some(Member { id: node_id(id), address, incarnation: welcome.incarnation });
            }
            sleep(Duration::from_millis(50)).await;
        }
        None
    }

    /// Requests a change and ignores the result. [`FaultyCluster::await_recovery`] retries if
    /// necessary.
    async fn change(&self, change: Change) {
        self.send(Request::Change { change, dry_run: false }).await;
    }

    async fn send(&self, request: Request) {
        let members = self.members.iter().map(|id| self.address(*id).to_owned()).collect();
        let _ = Client::new(members, CHANGE_TIMEOUT)
            .with_options(self.options.clone())
            .request(request)
            .await;
    }
}

fn node_id(id: usize) -> NodeId {
    NodeId(id as u64)
}
