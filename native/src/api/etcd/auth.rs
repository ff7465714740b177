//! The Auth service, as far as clients need it to learn that authentication is off.

use super::backend::{Answer, Backend};
use super::errors;
use raft_etcd_api::etcdserverpb::{self as pb, auth_server::Auth};
use tonic::{Code, Request, Response};

#[tonic::async_trait]
impl Auth for Backend {
    async fn auth_disable(
        &self,
        _: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        Ok(Response::new(pb::AuthDisableResponse { header: self.current_header() }))
    }

    async fn auth_status(
        &self,
        _: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        let header = self.current_header();
        Ok(Response::new(pb::AuthStatusResponse { header, enabled: false, auth_revision: 1 }))
    }

    /// A client with credentials goes on without them after this error.
    async fn authenticate(
        &self,
        _: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        Err(errors::etcd(Code::FailedPrecondition, "authentication is not enabled"))
    }
}
