//! The Lock service.

use super::backend::{Answer, Backend, requires_leader};
use super::convert;
use raft_kv_etcd_api::v3lockpb::{self as pb, lock_server::Lock};
use tonic::{Request, Response};

#[tonic::async_trait]
impl Lock for Backend {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Answer<pb::LockResponse> {
        let requires_leader = requires_leader(request.metadata().as_ref());
        let pb::LockRequest { name, lease } = request.into_inner();
        let (held, _) = self.acquire(&name, lease, None, requires_leader).await?;
        let key = convert::shared(held.place.key);
        Ok(Response::new(pb::LockResponse { header: self.header(held.revision), key }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Answer<pb::UnlockResponse> {
        let revision = self.release(&request.get_ref().key, None).await?;
        Ok(Response::new(pb::UnlockResponse { header: self.header(revision) }))
    }
}
