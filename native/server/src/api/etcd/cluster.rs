//! The Cluster service. A member's ID is its node ID.

use super::backend::{Answer, Backend, CONTACT_TIMEOUT};
use super::errors;
use crate::api::member_address;
use raft_kv_consensus::{Change, Configuration, Goal, Member, Profile};
use raft_kv_etcd_api::etcdserverpb::{self as pb, cluster_server::Cluster};
use raft_kv_net::address::{Address, Url};
use raft_kv_protocol::error::ConfChangeError::{LastVoter, LosesQuorum};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Revision};
use raft_kv_protocol::request::{self, Changed, wrong_cluster_message};
use raft_kv_protocol::wire::Welcome;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

/// How long a change waits for a new voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(2);

/// How often MemberList looks for the profile of a member that has just started.
const PROFILE_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[tonic::async_trait]
impl Cluster for Backend {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Answer<pb::MemberAddResponse> {
        self.require_root().await?;
        let request = request.into_inner();
        let new = self.identify(self.peer_address(&request.peer_ur_ls)?).await?;
        let urls = [self.peer_url(&new)];
        let goal = if request.is_learner { Goal::Stay } else { Goal::Vote };
        let members = self.change(Change::Add { member: new, goal }).await?;
        let member = members.iter().find(|member| member.peer_ur_ls == urls).cloned();
        Ok(Response::new(pb::MemberAddResponse { header: self.member_header(), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Answer<pb::MemberRemoveResponse> {
        let members = self.change(Change::Remove(NodeId(request.get_ref().id))).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header: self.member_header(), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Answer<pb::MemberUpdateResponse> {
        self.require_root().await?;
        let request = request.into_inner();
        let (node, address) = (NodeId(request.id), self.peer_address(&request.peer_ur_ls)?);
        self.check_address(&address, Some(node)).await?;
        let members = self.change(Change::Update { node, address }).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header: self.member_header(), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Answer<pb::MemberListResponse> {
        if request.get_ref().linearizable {
            self.catch_up_with_leader().await?;
        }
        if self.leader().is_some() {
            let _ = timeout(CONTACT_TIMEOUT, self.await_profiles()).await;
        }
        let (node, configuration) = (self.api.settings.identity.node, self.listed().await?);
        // kubeadm may ask the learner that it has just added. If the list lacks that learner, it
        // concludes that there is nothing to promote. This error makes it ask another member.
        if !configuration.members.contains_key(&node) {
            return Err(Status::unavailable("this node has not joined yet; use another member"));
        }
        let members = self.members(&configuration);
        Ok(Response::new(pb::MemberListResponse { header: self.member_header(), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Answer<pb::MemberPromoteResponse> {
        let members = self.change(Change::Promote(NodeId(request.get_ref().id))).await?;
        Ok(Response::new(pb::MemberPromoteResponse { header: self.member_header(), members }))
    }
}

impl Backend {
    /// The headers of this service have no revision.
    fn member_header(&self) -> Option<pb::ResponseHeader> {
        self.header(Revision(0))
    }

    /// The configuration that clients should see.
    async fn listed(&self) -> Result<Configuration, Status> {
        self.overview().await?;
        Ok(self.api.view.membership().listed.clone())
    }

    /// Waits for the profiles of the running members, because a member of etcd has published its
    /// own before it serves.
    async fn await_profiles(&self) {
        let api = &self.api;
        let is_running = |id: &&NodeId| {
            **id == api.settings.identity.node
                || api.transport.inspect(|links| links.is_linked(**id))
        };
        while api.settings.options.has_peer_port()
            && let Ok(it) = self.listed().await
            && it.members.keys().filter(is_running).any(|id| !it.profiles.contains_key(id))
        {
            sleep(PROFILE_POLL_INTERVAL).await;
        }
    }

    /// Describes the new member at `address`. The cluster chooses its ID, unless an empty node was
    /// started there with `--join` and an ID of its own.
    async fn identify(&self, address: String) -> Result<Member, Status> {
        let own = self.api.settings.identity.cluster;
        Ok(match self.check_address(&address, None).await? {
            Some(it) if it.cluster == own && it.commit_index == Index(0) => {
                Member { id: it.node, address, incarnation: it.incarnation }
            }
            _ => Member { id: NodeId(0), address, incarnation: Incarnation::UNKNOWN },
        })
    }

    /// Does as [`member_address::check`], with etcd's status codes.
    async fn check_address(
        &self,
        address: &str,
        moved: Option<NodeId>,
    ) -> Result<Option<Welcome>, Status> {
        let checked = member_address::check(&self.api, &self.context.caller, address, moved).await;
        checked.map_err(|error| match error {
            Error::ClusterMismatch { have, want } => {
                Status::failed_precondition(wrong_cluster_message(address, have, want))
            }
            error => errors::status(error),
        })
    }

    /// Commits a membership change, and returns the resulting members.
    ///
    /// A script may remove a member as soon as its replacement serves, which is shortly before that
    /// one votes. A change that lacks voters is therefore tried again for a while.
    async fn change(&self, change: Change) -> Result<Vec<pb::Member>, Status> {
        let request = request::Request::Change { change, dry_run: false };
        let deadline = Instant::now() + PROMOTION_TIMEOUT;
        let changed = loop {
            match self.call_leader(request.clone()).await {
                Err(Error::Refused { reason: LosesQuorum { .. } | LastVoter })
                    if Instant::now() < deadline =>
                {
                    sleep(PROMOTION_TIMEOUT / 10).await;
                }
                response => break response.and_then(Changed::try_from),
            }
        };
        let after = changed.map_err(errors::status)?.after;
        // As in etcd, the next MemberList at this node shows the change.
        if after.members.contains_key(&self.api.settings.identity.node) {
            let _ = timeout(CONTACT_TIMEOUT, self.catch_up_with_leader()).await;
        }
        Ok(self.members(&after))
    }

    fn members(&self, configuration: &Configuration) -> Vec<pb::Member> {
        let describe = |member: &Member| {
            let published = configuration.profiles.get(&member.id);
            let Profile { mut name, mut client_urls } = published.cloned().unwrap_or_default();
            let is_recorded =
                configuration.is_voter(member.id) || member.incarnation != Incarnation::UNKNOWN;
            // etcd's tools recognize a member that has never started by its lack of a name.
            let has_started =
                published.is_some() || is_recorded && !self.api.settings.options.has_peer_port();
            if has_started && name.is_empty() {
                name = format!("node-{}", member.id);
            }
            if has_started && client_urls.is_empty() {
                client_urls.push(self.peer_url(member));
            }
            pb::Member {
                id: member.id.0,
                name,
                client_ur_ls: client_urls,
                peer_ur_ls: vec![self.peer_url(member)],
                // To etcd's tools, a learner is a member that they have to promote.
                is_learner: configuration.learners.get(&member.id) == Some(&Goal::Stay),
            }
        };
        configuration.members.values().map(describe).collect()
    }

    /// The scheme is the one with which the member has last run, if this node knows it.
    fn peer_url(&self, member: &Member) -> String {
        let api = &self.api;
        let reported =
            api.transport.inspect(|links| Some(links.process_of(member.id)?.requires_tls));
        let has_tls = reported.unwrap_or(api.settings.tls.is_required_of_peers());
        Url { has_tls, address: member.address.clone() }.to_string()
    }

    /// The `host:port` of a member's peer URLs, which must be one URL. Only a node with
    /// certificates can reach one with `https`.
    fn peer_address(&self, urls: &[String]) -> Result<String, Status> {
        if let [url] = urls
            && let Ok(Url { has_tls, address }) = url.parse()
            && (!has_tls || self.api.settings.tls.peers.is_some())
            && let Ok(Address(address)) = address.parse()
        {
            return Ok(address);
        }
        Err(errors::invalid("given member URLs are invalid"))
    }
}
