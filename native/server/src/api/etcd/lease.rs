//! The Lease service.

use super::backend::{Answer, Backend};
use super::{convert, errors};
use crate::budget::REQUEST_BYTES;
use crate::inbox::CallContext;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use raft_kv_etcd_api::etcdserverpb::{self as pb, lease_server::Lease};
use raft_kv_protocol::api::{LeaseBatch, LeaseInfo, LeaseList, Read, Renewed, TTL_MAX, Write};
use raft_kv_protocol::client::{OpenRenewal, RenewalStream};
use raft_kv_protocol::error::Error;
use raft_kv_store::fair::Purpose;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::codegen::BoxStream;
use tonic::{Code, Request, Response, Status, Streaming};

/// How many batches of renewals of one stream may be in flight.
const BATCHES_MAX: usize = 64;

#[tonic::async_trait]
impl Lease for Backend {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Answer<pb::LeaseGrantResponse> {
        let pb::LeaseGrantRequest { id, ttl } = request.into_inner();
        let lease = self.grant(id, ttl.max(0).cast_unsigned()).await?;
        Ok(Response::new(pb::LeaseGrantResponse {
            header: self.header(lease.revision),
            id: lease.id.0.cast_signed(),
            ttl: lease.ttl.cast_signed(),
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Answer<pb::LeaseRevokeResponse> {
        let id = convert::lease_id(request.get_ref().id);
        let revision = self.call(Write::Revoke { id }).await?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: self.header(revision) }))
    }

    type LeaseKeepAliveStream = BoxStream<pb::LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        self.respond_with_stream(request, |backend, requests, outbox| async move {
            let covered = Arc::new(Semaphore::new(1));
            let stream = Mutex::new(RenewalStream::default());
            let stream = || stream.lock().unwrap_or_else(PoisonError::into_inner);
            let admitted = requests.and_then(|request| {
                let open = stream().begin(convert::lease_id(request.id));
                admit(&backend, covered.clone(), request.id, open)
            });
            // A batch has the renewals that have arrived together, and never waits for more.
            let batches = admitted.try_ready_chunks(LeaseBatch::LEN_MAX).map_err(|error| error.1);
            // A response names its lease, so one that is late need not hold back the others.
            let mut renewed = batches.map_ok(renew_all).try_buffer_unordered(BATCHES_MAX).boxed();
            while let Some((answers, renewals)) = renewed.try_next().await? {
                // Each renewal stays charged until its response is sent.
                for (answer, renewal) in answers.into_iter().zip(renewals) {
                    let (header, remaining) = answer?;
                    let ttl = stream().answer(renewal.open, remaining).cast_signed();
                    outbox.send(pb::LeaseKeepAliveResponse { header, id: renewal.id, ttl }).await?;
                }
            }
            Ok(())
        })
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        let pb::LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let read = Read::Lease { id: convert::lease_id(id), keys };
        match self.try_call::<LeaseInfo>(read).await {
            Ok(lease) => {
                let header = self.header(lease.revision);
                let response = move || pb::LeaseTimeToLiveResponse {
                    header,
                    id,
                    ttl: lease.remaining.cast_signed(),
                    granted_ttl: lease.ttl.cast_signed(),
                    keys: lease.keys.into_iter().map(convert::shared).collect(),
                };
                self.respond(response).await
            }
            Err(Error::LeaseNotFound) => Ok(Response::new(pb::LeaseTimeToLiveResponse {
                header: self.current_header(),
                id,
                ttl: -1,
                ..Default::default()
            })),
            Err(error) => Err(self.read_status(error)),
        }
    }

    async fn lease_leases(
        &self,
        _: Request<pb::LeaseLeasesRequest>,
    ) -> Answer<pb::LeaseLeasesResponse> {
        let answer = self.try_call::<LeaseList>(Read::Leases).await;
        let list = answer.map_err(|error| match error {
            Error::TooLarge { .. } => Status::resource_exhausted(
                "too many leases for one reply; list them with raft-cli lease list, find their \
                 owners with raft-cli usage, and end them with raft-cli lease revoke --owner",
            ),
            error => errors::status(error),
        })?;
        let leases = list.ids.iter().map(|id| pb::LeaseStatus { id: id.0.cast_signed() }).collect();
        let header = self.header(list.revision);
        self.respond(move || pb::LeaseLeasesResponse { header, leases }).await
    }
}

impl Backend {
    /// Grants a lease for `ttl` seconds. The store chooses the ID if `id` is 0.
    pub(super) async fn grant(&self, id: i64, ttl: u64) -> Result<LeaseInfo, Status> {
        if ttl > TTL_MAX {
            return Err(errors::etcd(Code::OutOfRange, "too large lease TTL"));
        }
        self.call(Write::Grant { id: convert::optional_lease(id), ttl }).await
    }
}

/// A renewal that has room. It is a call of its own, so it stays charged if its stream is dropped.
struct Renewal {
    id: i64,
    open: OpenRenewal,
    backend: Backend,
    _covered: Option<OwnedSemaphorePermit>,
}

/// Waits until a renewal has room. A stream always has room for the one that is `covered`.
async fn admit(
    backend: &Backend,
    covered: Arc<Semaphore>,
    id: i64,
    open: OpenRenewal,
) -> Result<Renewal, Status> {
    let (stream, account) = (&backend.context, backend.context.account());
    let (context, _covered) = tokio::select! {
        biased;
        permit = covered.acquire_owned() => (stream.clone(), permit.ok()),
        Ok(charge) = account.wait_for(Purpose::Control, REQUEST_BYTES) => {
            (CallContext::new(stream.caller.clone(), stream.format, charge), None)
        }
    };
    Ok(Renewal { id, open, backend: Backend { context, ..backend.clone() }, _covered })
}

/// The header of a renewal's response, and the seconds that its lease has left.
type Found = Result<(Option<pb::ResponseHeader>, u64), Status>;

/// Returns what each of the renewals has found, and the renewals themselves.
async fn renew_all(renewals: Vec<Renewal>) -> Result<(Vec<Found>, Vec<Renewal>), Status> {
    if let [Renewal { backend, .. }, _, ..] = &renewals[..]
        && let Some(batch) =
            LeaseBatch::new(renewals.iter().map(|it| convert::lease_id(it.id)).collect())
    {
        match backend.try_call::<Renewed>(Write::KeepAliveBatch(batch)).await {
            Ok(Renewed { revision, remaining }) => {
                let header = backend.header(revision);
                return Ok((remaining.into_iter().map(|it| Ok((header, it))).collect(), renewals));
            }
            Err(error) if error.is_transient() => return Err(errors::status(error)),
            // One lease is not permitted, or the cluster's version has no batches.
            Err(_) => {}
        }
    }
    Ok((join_all(renewals.iter().map(renew)).await, renewals))
}

async fn renew(&Renewal { id, ref backend, .. }: &Renewal) -> Found {
    match backend.try_call::<LeaseInfo>(Write::KeepAlive { id: convert::lease_id(id) }).await {
        Ok(lease) => Ok((backend.header(lease.revision), lease.remaining)),
        Err(Error::LeaseNotFound) => Ok((backend.current_header(), 0)),
        Err(error) => Err(errors::status(error)),
    }
}
