//! The Election service. The leader of an election is the contender at the front of its [`queue`].

use super::backend::{Answer, Backend, Outbox, requires_leader};
use super::queue::{self, Contender};
use super::{convert, errors};
use raft_core::id::Revision;
use raft_core::request::Consistency::Linearizable;
use raft_core::store::range::{Item, KeyRange};
use raft_core::store::txn::{Op, Put};
use raft_etcd_api::v3electionpb::{self as pb, election_server::Election};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Election for Backend {
    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Answer<pb::CampaignResponse> {
        let requires_leader = requires_leader(request.metadata().as_ref());
        let pb::CampaignRequest { name, lease, value } = request.into_inner();
        let value = Some(convert::copied(&value));
        let contender = Contender { name: convert::copied(&name), lease, value, requires_leader };
        let (place, _) = queue::acquire(self, contender).await?;
        let (key, rev) = (convert::shared(place.key), place.create_revision.0.cast_signed());
        let leader = Some(pb::LeaderKey { name, key, rev, lease: place.lease });
        Ok(Response::new(pb::CampaignResponse { header: self.header(place.joined_at), leader }))
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Answer<pb::ProclaimResponse> {
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(missing_leader)?;
        let key = convert::key(&leader.key).map_err(errors::as_unknown)?;
        let put = Put::new(key.clone(), convert::copied(&value));
        let put = Op::Put(Put { lease: convert::optional_lease(leader.lease), ..put });
        let txn = queue::if_created_at(key, leader.rev, put);
        let result = self.execute(txn, Linearizable).await.map_err(errors::as_unknown)?;
        if !result.succeeded {
            return Err(Status::unknown("election: not leader"));
        }
        Ok(Response::new(pb::ProclaimResponse { header: self.header(result.revision) }))
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Answer<pb::LeaderResponse> {
        let (leader, revision) = read_leader(self, &request.get_ref().name).await?;
        let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(leader_response(self, leader, revision)))
    }

    type ObserveStream = BoxStream<pb::LeaderResponse>;

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> Answer<Self::ObserveStream> {
        self.respond_with_stream(request, |backend, request, outbox| async move {
            loop {
                observe_tenure(&backend, &request.name, &outbox).await?;
            }
        })
    }

    async fn resign(&self, request: Request<pb::ResignRequest>) -> Answer<pb::ResignResponse> {
        let leader = request.into_inner().leader.ok_or_else(missing_leader)?;
        let key = convert::key(&leader.key).map_err(errors::as_unknown)?;
        let result = self.execute(queue::leave(key, leader.rev), Linearizable).await;
        let revision = result.map_err(errors::as_unknown)?.revision;
        Ok(Response::new(pb::ResignResponse { header: self.header(revision) }))
    }
}

/// Waits for a leader, and reports its values until its key is deleted.
async fn observe_tenure(
    backend: &Backend,
    name: &[u8],
    outbox: &Outbox<pb::LeaderResponse>,
) -> Result<(), Status> {
    let (leader, revision) = read_leader(backend, name).await?;
    let mut key = leader.as_ref().map(|leader| leader.key.clone());
    if let Some(leader) = leader {
        outbox.send(leader_response(backend, leader, revision)).await?;
    }
    let keys = key.clone().map_or_else(|| queue::keys(name), KeyRange::Key);
    let mut stream = queue::open_watches(backend, [queue::watch_after(keys, revision)]).await;
    while let Some(changes) = queue::next_changes(&mut stream).await? {
        for change in changes {
            let item = &change.item;
            // The first key in an empty queue is the leader.
            if *key.get_or_insert_with(|| item.key.clone()) != item.key {
                continue;
            }
            if item.value.is_none() {
                return Ok(());
            }
            outbox.send(leader_response(backend, item.clone(), item.mod_revision)).await?;
        }
    }
    Ok(())
}

async fn read_leader(backend: &Backend, name: &[u8]) -> Result<(Option<Item>, Revision), Status> {
    let result = backend.read_range(queue::front(name), Linearizable).await;
    let mut result = result.map_err(errors::as_unknown)?;
    Ok((result.items.pop(), result.revision))
}

fn leader_response(backend: &Backend, leader: Item, revision: Revision) -> pb::LeaderResponse {
    pb::LeaderResponse { header: backend.header(revision), kv: Some(convert::key_value(leader)) }
}

fn missing_leader() -> Status {
    Status::unknown(r#""leader" field must be provided"#)
}
