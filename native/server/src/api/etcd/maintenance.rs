//! The Maintenance service.

use super::backend::{Answer, Backend};
use super::{alarms, convert, errors};
use crate::api::backup_stream::{BackupStream, STALL_TIMEOUT};
use raft_kv_backup::Format;
use raft_kv_etcd_api::etcdserverpb::{self as pb, maintenance_server::Maintenance};
use raft_kv_protocol::api::{Read, StoreHash};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{self, Consistency, Reply};
use tokio::time::timeout;
use tonic::codegen::BoxStream;
use tonic::{Code, Request, Response, Status};

#[tonic::async_trait]
impl Maintenance for Backend {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Answer<pb::AlarmResponse> {
        let alarms = self.execute_alarm(request.into_inner()).await?;
        Ok(Response::new(pb::AlarmResponse { header: self.current_header(), alarms }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Answer<pb::StatusResponse> {
        let applied = self.api.view.freshness().applied;
        let (status, leader) = (self.overview().await?, self.leader());
        let mut problems = Vec::new();
        if leader.is_none() {
            problems.push(errors::no_leader().message().to_owned());
        }
        let alarms = alarms::reported(self.api.settings.identity.node, &status).into_iter();
        problems.extend(alarms.map(|it| format!("memberID:{} alarm:{}", it.node, it.kind)));
        let quota = status.store.quota_bytes.unwrap_or(self.api.settings.limit_bytes());
        Ok(Response::new(pb::StatusResponse {
            header: self.header_in(applied.term, status.store.revision),
            version: self.api.settings.options.etcd_version.clone(),
            db_size: status.store.database_bytes().cast_signed(),
            db_size_in_use: status.store.database_bytes().cast_signed(),
            leader: leader.map_or(0, |leader| leader.0),
            raft_index: status.commit_index.0,
            raft_term: applied.term.0.max(1),
            raft_applied_index: applied.index.0,
            errors: problems,
            storage_version: self.api.etcd_cluster_version(),
            db_size_quota: quota.try_into().unwrap_or(i64::MAX),
            downgrade_info: Some(pb::DowngradeInfo::default()),
            is_learner: self.api.view.membership().is_learner,
        }))
    }

    /// Does nothing, because compaction already frees memory and disk space.
    async fn defragment(
        &self,
        _: Request<pb::DefragmentRequest>,
    ) -> Answer<pb::DefragmentResponse> {
        self.require_root().await?;
        Ok(Response::new(pb::DefragmentResponse { header: self.current_header() }))
    }

    /// etcd hashes its database file. This hash covers the keys and their history.
    async fn hash(&self, request: Request<pb::HashRequest>) -> Answer<pb::HashResponse> {
        let response = self.hash_kv(request.map(|_| pb::HashKvRequest { revision: 0 })).await?;
        Ok(response.map(|it| pb::HashResponse { header: it.header, hash: it.hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Answer<pb::HashKvResponse> {
        let read = Read::Hash { revision: convert::revision(request.get_ref().revision) };
        let term = self.applied_term();
        let hash: StoreHash =
            self.call(request::Request::Read { read, consistency: Consistency::Local }).await?;
        let compacted = hash.compact_revision.0.cast_signed();
        Ok(Response::new(pb::HashKvResponse {
            header: self.header_in(term, hash.revision),
            // The CRC of an empty store is 0, which clients take for a missing field.
            hash: !hash.hash,
            compact_revision: if compacted == 0 { -1 } else { compacted },
            hash_revision: hash.hashed_revision.0.cast_signed(),
        }))
    }

    type SnapshotStream = BoxStream<pb::SnapshotResponse>;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Answer<Self::SnapshotStream> {
        let (term, version) = (self.applied_term(), self.api.etcd_cluster_version());
        let backup = BackupStream::start(&self.api, &self.context.caller, Format::Etcd);
        let mut backup = backup.await.map_err(errors::status)?;
        self.respond_with_stream(request, |backend, _, outbox| async move {
            let header = backend.header_in(term, backup.point.revision);
            while let Some((blob, remaining_bytes)) = backup.next().await.map_err(errors::status)? {
                let response = pb::SnapshotResponse {
                    header,
                    remaining_bytes,
                    blob,
                    version: version.clone(),
                };
                let sent = timeout(STALL_TIMEOUT, outbox.send(response)).await;
                sent.map_err(|_| {
                    Status::aborted("the client stopped reading; take a new backup")
                })??;
            }
            Ok(())
        })
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Answer<pb::MoveLeaderResponse> {
        use ConfChangeError::{AlreadyLeader, NotAMember, NotAVoter};
        let target = NodeId(request.get_ref().target_id);
        match self.call_leader(request::Request::Transfer { to: Some(target) }).await {
            Ok(Reply::Transferred { leader }) if leader != target => Err(Status::unavailable(
                format!("node {leader} was elected instead of node {target}; try again"),
            )),
            Ok(_) | Err(Error::Refused { reason: AlreadyLeader(_) }) => {
                Ok(Response::new(pb::MoveLeaderResponse { header: self.current_header() }))
            }
            Err(Error::Refused { reason: NotAMember(_) | NotAVoter(_) }) => {
                Err(errors::etcd(Code::FailedPrecondition, "bad leader transferee"))
            }
            Err(Error::Refused { reason }) => Err(Status::unavailable(reason.to_string())),
            Err(error) => Err(errors::status(error)),
        }
    }
}
