//! The Cluster service. A member's ID is its node ID, and its one address serves peers and clients.

use super::backend::{Answer, Backend};
use super::errors;
use raft_client::ClientError;
use raft_core::error::Error;
use raft_core::id::{Incarnation, NodeId, Revision};
use raft_core::raft::membership::{Change, Configuration, Goal, Member};
use raft_core::request::{self, Changed};
use raft_core::store::command::Read;
use raft_core::store::txn::Txn;
use raft_etcd_api::etcdserverpb::{self as pb, cluster_server::Cluster};
use raft_net::address::Address;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

/// How long MemberAdd waits for the new node, and MemberList for a quorum, before they go on.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Cluster for Backend {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Answer<pb::MemberAddResponse> {
        // Before the node contacts an address of the caller's choice.
        self.require_root().await?;
        let request = request.into_inner();
        let new = self.identify(address(self.scheme(), &request.peer_ur_ls)?).await?;
        let (id, goal) = (new.id.0, if request.is_learner { Goal::Stay } else { Goal::Vote });
        let members = self.change(Change::Add { member: new, goal }).await?;
        let member = members.iter().find(|member| member.id == id).cloned();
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
        let address = address(self.scheme(), &request.peer_ur_ls)?;
        let configuration = self.configuration(true).await?;
        let member = configuration.members.get(&NodeId(request.id));
        if member.ok_or_else(errors::member_not_found)?.address != address {
            return Err(Status::unimplemented(
                "a member's address cannot change; remove the member and add it at its new address",
            ));
        }
        let members = members(self.scheme(), &configuration);
        Ok(Response::new(pb::MemberUpdateResponse { header: self.member_header(), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Answer<pb::MemberListResponse> {
        let members =
            members(self.scheme(), &self.configuration(request.get_ref().linearizable).await?);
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
    /// The start of every member's URL. Either all nodes of a cluster use TLS, or none.
    fn scheme(&self) -> &'static str {
        if self.api.node.tls.is_some() { "https://" } else { "http://" }
    }

    /// The headers of this service have no revision.
    fn member_header(&self) -> Option<pb::ResponseHeader> {
        self.header(Revision(0))
    }

    /// This node's configuration. With `catch_up`, it includes every committed change if a quorum
    /// is reachable. Operators need the list most when there is none, so that is not an error.
    async fn configuration(&self, catch_up: bool) -> Result<Configuration, Status> {
        if catch_up && self.leader().is_some() {
            let any_read = Read::Txn(Txn::default());
            let _ = timeout(CONTACT_TIMEOUT, self.api.call(&self.context, any_read.into())).await;
        }
        Ok(self.node_status().await?.configuration)
    }

    /// Describes the node at `address`. One that is not running yet gets the ID after the highest
    /// in use, and the leader records its incarnation when it first responds.
    async fn identify(&self, address: String) -> Result<Member, Status> {
        let want = self.api.node.identity.cluster;
        match raft_client::welcome(&address, &self.api.node.connect_options(), CONTACT_TIMEOUT)
            .await
        {
            Ok(welcome) if welcome.cluster == want => {
                Ok(Member { id: welcome.node, address, incarnation: welcome.incarnation })
            }
            Ok(welcome) => {
                Err(errors::status(Error::ClusterMismatch { have: welcome.cluster, want }))
            }
            Err(ClientError::Api(error)) => Err(Status::failed_precondition(error.to_string())),
            Err(_) => {
                let highest = self.configuration(true).await?.members.into_keys().max();
                let id = highest.unwrap_or_default().next();
                Ok(Member { id, address, incarnation: Incarnation::UNKNOWN })
            }
        }
    }

    /// Commits a membership change, and returns the resulting members.
    async fn change(&self, change: Change) -> Result<Vec<pb::Member>, Status> {
        let request = request::Request::Change { change, dry_run: false };
        let changed = self.call_leader(request).await.and_then(Changed::try_from);
        Ok(members(self.scheme(), &changed.map_err(errors::status)?.after))
    }
}

fn members(scheme: &str, configuration: &Configuration) -> Vec<pb::Member> {
    let describe = |member: &Member| {
        let urls = vec![format!("{scheme}{}", member.address)];
        let is_learner = !configuration.is_voter(member.id);
        // etcd's tools recognize a member that has never started by its lack of a name.
        let has_started = !is_learner || member.incarnation != Incarnation::UNKNOWN;
        pb::Member {
            id: member.id.0,
            name: if has_started { format!("node-{}", member.id) } else { String::new() },
            client_ur_ls: if has_started { urls.clone() } else { Vec::new() },
            peer_ur_ls: urls,
            is_learner,
        }
    };
    configuration.members.values().map(describe).collect()
}

/// The `host:port` of a member's peer URLs, which must be one URL that starts with `scheme`.
fn address(scheme: &str, urls: &[String]) -> Result<String, Status> {
    let address = if let [url] = urls { url.strip_prefix(scheme) } else { None };
    match address.map(str::parse) {
        Some(Ok(Address(address))) => Ok(address),
        _ => Err(errors::invalid("given member URLs are invalid")),
    }
}
