//! The Maintenance service.

use super::backend::{Answer, Backend};
use super::{convert, errors};
use crate::api::backup::{BackupStream, STALL_TIMEOUT};
use crate::backup::Format;
use raft_core::error::{ConfChangeError, Error};
use raft_core::id::NodeId;
use raft_core::raft::disk::DiskHealth;
use raft_core::request::{self, Consistency, Reply};
use raft_core::store::command::{Read, StoreHash};
use raft_etcd_api::etcdserverpb::alarm_request::AlarmAction;
use raft_etcd_api::etcdserverpb::{self as pb, maintenance_server::Maintenance};
use tokio::time::timeout;
use tonic::codegen::BoxStream;
use tonic::{Code, Request, Response, Status};

/// Whether etcd's alarm `NOSPACE` applies: the store has reached its quota, or the disk is full.
pub(super) fn lacks_space(status: &request::Status) -> bool {
    status.store.is_full() || status.disk == DiskHealth::Full
}

#[tonic::async_trait]
impl Maintenance for Backend {
    /// Every alarm ends with its cause, so there is nothing to disarm.
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Answer<pb::AlarmResponse> {
        let (request, status) = (request.into_inner(), self.node_status().await?);
        // `etcdctl endpoint health` lists the alarms, so any user may.
        if request.action() != AlarmAction::Get {
            self.require_root().await?;
        }
        let mut alarms = Vec::new();
        match request.action() {
            AlarmAction::Get => {
                if lacks_space(&status) && request.alarm() != pb::AlarmType::Corrupt {
                    let alarm = pb::AlarmType::Nospace.into();
                    alarms.push(pb::AlarmMember { member_id: status.node.0, alarm });
                }
                if request.alarm() != pb::AlarmType::Nospace {
                    let (suspects, alarm) = (&status.state_check.suspects, pb::AlarmType::Corrupt);
                    let corrupt =
                        |node: &NodeId| pb::AlarmMember { member_id: node.0, alarm: alarm.into() };
                    alarms.extend(suspects.iter().map(corrupt));
                }
            }
            AlarmAction::Activate => return Err(errors::unimplemented()),
            AlarmAction::Deactivate => {}
        }
        Ok(Response::new(pb::AlarmResponse { header: self.header(status.store.revision), alarms }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Answer<pb::StatusResponse> {
        let status = self.node_status().await?;
        let mut problems = Vec::new();
        if status.leader.is_none() {
            problems.push(errors::no_leader().message().to_owned());
        }
        if lacks_space(&status) {
            problems.push(format!("memberID:{} alarm:NOSPACE", status.node));
        }
        let suspects = status.state_check.suspects.iter();
        problems.extend(suspects.map(|node| format!("memberID:{node} alarm:CORRUPT")));
        // Tools divide by the size.
        let size = status.store.bytes.max(1).cast_signed();
        Ok(Response::new(pb::StatusResponse {
            header: self.header(status.store.revision),
            version: self.api.etcd_version.clone(),
            db_size: size,
            db_size_in_use: status.store.used_bytes.max(1).cast_signed(),
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.commit_index.0,
            raft_term: status.term.0,
            raft_applied_index: status.applied_index.0,
            errors: problems,
            is_learner: status.configuration.learners.contains_key(&status.node),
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
        let hash: StoreHash =
            self.call(request::Request::Read { read, consistency: Consistency::Local }).await?;
        let compacted = hash.compact_revision.0.cast_signed();
        Ok(Response::new(pb::HashKvResponse {
            header: self.header(hash.revision),
            hash: hash.hash,
            compact_revision: if compacted == 0 { -1 } else { compacted },
            hash_revision: hash.hashed_revision.0.cast_signed(),
        }))
    }

    type SnapshotStream = BoxStream<pb::SnapshotResponse>;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Answer<Self::SnapshotStream> {
        let backup = BackupStream::start(&self.api, &self.context.caller, Format::Etcd);
        let mut backup = backup.await.map_err(errors::status)?;
        self.respond_with_stream(request, |backend, _, outbox| async move {
            let header = backend.header(backup.revision);
            while let Some((blob, remaining_bytes)) = backup.next().await.map_err(errors::status)? {
                let response = pb::SnapshotResponse { header, remaining_bytes, blob: blob.into() };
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
