//! The Lock service. The holder of a lock is the contender at the front of its [`queue`].

use super::backend::{Answer, Backend, requires_leader};
use super::queue::{self, Contender};
use super::{convert, errors};
use raft_core::request::Reply;
use raft_core::store::command::{Condition, Write};
use raft_etcd_api::v3lockpb::{self as pb, lock_server::Lock};
use tonic::{Request, Response};

#[tonic::async_trait]
impl Lock for Backend {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Answer<pb::LockResponse> {
        let requires_leader = requires_leader(request.metadata().as_ref());
        let pb::LockRequest { name, lease } = request.into_inner();
        let name = convert::copied(&name);
        let contender = Contender { name, lease, value: None, requires_leader };
        let (place, revision) = queue::acquire(self, contender).await?;
        let key = convert::shared(place.key);
        Ok(Response::new(pb::LockResponse { header: self.header(revision), key }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Answer<pb::UnlockResponse> {
        let key = convert::key(&request.get_ref().key).map_err(errors::as_unknown)?;
        let reply = self.write(Write::Delete { key, condition: Condition::Any }).await;
        let Reply::Written { revision, .. } = reply.map_err(errors::as_unknown)? else {
            return Err(errors::unexpected_reply());
        };
        Ok(Response::new(pb::UnlockResponse { header: self.header(revision) }))
    }
}
