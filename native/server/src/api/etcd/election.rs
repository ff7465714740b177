//! The Election service.

use super::backend::{Answer, Backend, Outbox, requires_leader};
use super::{convert, errors, queue};
use raft_kv_etcd_api::v3electionpb::{self as pb, election_server::Election};
use raft_kv_protocol::api::{Item, RangeResult, TxnResult};
use raft_kv_protocol::client::lock::{Held, Observation, Place, Tenure};
use raft_kv_protocol::id::Revision;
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
        let (Held { place, joined_at, .. }, lease) =
            self.acquire(&name, lease, value, requires_leader).await?;
        let (key, rev) = (convert::shared(place.key), place.token.0.cast_signed());
        let leader = Some(pb::LeaderKey { name, key, rev, lease: lease.0.cast_signed() });
        Ok(Response::new(pb::CampaignResponse { header: self.header(joined_at), leader }))
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Answer<pb::ProclaimResponse> {
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(missing_leader)?;
        let key = convert::key(&leader.key).map_err(errors::as_unknown)?;
        let place = Place { key, token: Revision(leader.rev.cast_unsigned()) };
        let txn = place.proclaim(convert::copied(&value), convert::optional_lease(leader.lease));
        let result: TxnResult = self.call(txn).await.map_err(errors::as_unknown)?;
        if !result.succeeded {
            return Err(Status::unknown("election: not leader"));
        }
        Ok(Response::new(pb::ProclaimResponse { header: self.header(result.revision) }))
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Answer<pb::LeaderResponse> {
        let RangeResult { mut items, revision, .. } =
            read_leader(self, &request.get_ref().name).await?;
        let leader = items.pop().ok_or_else(|| Status::unknown("election: no leader"))?;
        let response = leader_response(self, leader, revision);
        self.respond(|| response).await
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
        let revision =
            self.release(&leader.key, Some(Revision(leader.rev.cast_unsigned()))).await?;
        Ok(Response::new(pb::ResignResponse { header: self.header(revision) }))
    }
}

/// Waits for a leader, and reports its values until its key is deleted.
async fn observe_tenure(backend: &Backend, name: &[u8], outbox: &Outbox) -> Result<(), Status> {
    let mut result = read_leader(backend, name).await?;
    let (mut tenure, watch) = Tenure::new(name, &result);
    if let Some(leader) = result.items.pop() {
        outbox.send(leader_response(backend, leader, result.revision)).await?;
    }
    let mut stream = backend.open_watches(vec![watch]).await.map_err(errors::status)?;
    while let Some((changes, _charge)) =
        queue::next_changes(&mut stream).await.map_err(errors::status)?
    {
        for change in changes {
            match tenure.on_change(&change) {
                Some(Observation::Leader(item)) => {
                    outbox.send(leader_response(backend, item, change.item.mod_revision)).await?;
                }
                Some(Observation::Ended) => return Ok(()),
                None => {}
            }
        }
    }
    Ok(())
}

async fn read_leader(backend: &Backend, name: &[u8]) -> Result<RangeResult, Status> {
    backend.call(Tenure::read(name)).await.map_err(errors::as_unknown)
}

fn leader_response(backend: &Backend, leader: Item, revision: Revision) -> pb::LeaderResponse {
    pb::LeaderResponse { header: backend.header(revision), kv: Some(convert::key_value(leader)) }
}

fn missing_leader() -> Status {
    Status::unknown(r#""leader" field must be provided"#)
}
