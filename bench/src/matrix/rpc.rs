//! The gRPC methods that features call, with what to count in their responses.

use super::Result;
use bytes::Bytes;
use prost::Message as _;
use raft_kv_etcd_api::etcdserverpb::response_op::Response;
use raft_kv_etcd_api::etcdserverpb::*;
use raft_kv_etcd_api::health::health_check_response::ServingStatus;
use raft_kv_etcd_api::health::{HealthCheckRequest, HealthCheckResponse};
use raft_kv_etcd_api::v3electionpb::*;
use raft_kv_etcd_api::v3lockpb::*;

/// A gRPC method.
#[derive(Clone, Copy, Debug)]
pub(super) struct Method {
    /// The service without its package, and the method, as in `KV.Range`.
    pub(super) name: &'static str,
    /// Its path in the JSON gateway below `/v3/`, or an empty one.
    pub(super) gateway: &'static str,
}

pub(super) const WATCH: Method = Method { name: "Watch.Watch", gateway: "watch" };
pub(super) const OBSERVE: Method = Method { name: "Election.Observe", gateway: "election/observe" };

macro_rules! methods {
    ($($service:ident.$name:ident($request:ty) $response:ty, $path:literal, $count:expr;)*) => {
        /// A request, with the method that it is for.
        #[derive(Clone, Debug)]
        pub(super) enum Rpc {
            $($name($request),)*
        }

        impl Rpc {
            pub(super) fn method(&self) -> Method {
                match self {
                    $(Self::$name(_) => Method {
                        name: concat!(stringify!($service), ".", stringify!($name)),
                        gateway: $path,
                    },)*
                }
            }

            pub(super) fn encode(&self) -> Bytes {
                match self {
                    $(Self::$name(request) => request.encode_to_vec().into(),)*
                }
            }

            /// The number of keys, leases or other items in an encoded response.
            pub(super) fn count(&self, response: Bytes) -> Result<usize> {
                match self {
                    Self::Range(range) if range.count_only => {
                        Ok(RangeResponse::decode(response)?.count as usize)
                    }
                    $(Self::$name(_) => {
                        let count: fn($response) -> usize = $count;
                        Ok(count(<$response>::decode(response)?))
                    })*
                }
            }
        }
    };
}

methods! {
    KV.Range(RangeRequest) RangeResponse, "kv/range", |it| it.kvs.len();
    KV.RangeStream(RangeRequest) RangeStreamResponse, "",
        |it| it.range_response.map_or(0, |part| part.kvs.len());
    KV.Put(PutRequest) PutResponse, "kv/put", |_| 1;
    KV.DeleteRange(DeleteRangeRequest) DeleteRangeResponse, "kv/deleterange",
        |it| it.deleted as usize;
    KV.Txn(TxnRequest) TxnResponse, "kv/txn", keys_in;
    KV.Compact(CompactionRequest) CompactionResponse, "kv/compaction", |_| 1;
    Lease.LeaseGrant(LeaseGrantRequest) LeaseGrantResponse, "lease/grant", |it| (it.ttl > 0).into();
    Lease.LeaseRevoke(LeaseRevokeRequest) LeaseRevokeResponse, "lease/revoke", |_| 1;
    Lease.LeaseKeepAlive(LeaseKeepAliveRequest) LeaseKeepAliveResponse, "lease/keepalive",
        |it| (it.ttl > 0).into();
    Lease.LeaseTimeToLive(LeaseTimeToLiveRequest) LeaseTimeToLiveResponse, "lease/timetolive",
        |it| it.keys.len().max((it.ttl > 0).into());
    Lease.LeaseLeases(LeaseLeasesRequest) LeaseLeasesResponse, "lease/leases", |it| it.leases.len();
    Lock.Lock(LockRequest) LockResponse, "lock/lock", |_| 1;
    Lock.Unlock(UnlockRequest) UnlockResponse, "lock/unlock", |_| 1;
    Election.Campaign(CampaignRequest) CampaignResponse, "election/campaign", |_| 1;
    Election.Resign(ResignRequest) ResignResponse, "election/resign", |_| 1;
    Election.Proclaim(ProclaimRequest) ProclaimResponse, "election/proclaim", |_| 1;
    Election.Leader(LeaderRequest) LeaderResponse, "election/leader", |it| it.kv.is_some().into();
    Cluster.MemberAdd(MemberAddRequest) MemberAddResponse, "cluster/member/add", |_| 1;
    Cluster.MemberList(MemberListRequest) MemberListResponse, "cluster/member/list",
        |it| it.members.len();
    Maintenance.Status(StatusRequest) StatusResponse, "maintenance/status",
        |it| (it.leader != 0).into();
    Maintenance.Alarm(AlarmRequest) AlarmResponse, "maintenance/alarm", |it| it.alarms.len();
    Maintenance.Hash(HashRequest) HashResponse, "maintenance/hash", |it| (it.hash != 0).into();
    // etcd's gateway has one path for both hashes, and does not define which of them it serves.
    Maintenance.HashKV(HashKvRequest) HashKvResponse, "", |it| (it.hash != 0).into();
    Maintenance.Snapshot(SnapshotRequest) SnapshotResponse, "maintenance/snapshot",
        |it| it.blob.len();
    Maintenance.MoveLeader(MoveLeaderRequest) MoveLeaderResponse, "maintenance/transfer-leadership",
        |_| 1;
    Health.Check(HealthCheckRequest) HealthCheckResponse, "",
        |it| (it.status() == ServingStatus::Serving).into();
    Auth.AuthEnable(AuthEnableRequest) AuthEnableResponse, "auth/enable", |_| 1;
    Auth.AuthStatus(AuthStatusRequest) AuthStatusResponse, "auth/status", |_| 1;
    Auth.Authenticate(AuthenticateRequest) AuthenticateResponse, "auth/authenticate",
        |it| (!it.token.is_empty()).into();
    Auth.UserAdd(AuthUserAddRequest) AuthUserAddResponse, "auth/user/add", |_| 1;
    Auth.UserDelete(AuthUserDeleteRequest) AuthUserDeleteResponse, "auth/user/delete", |_| 1;
    Auth.UserGet(AuthUserGetRequest) AuthUserGetResponse, "auth/user/get", |it| it.roles.len();
    Auth.UserList(AuthUserListRequest) AuthUserListResponse, "auth/user/list", |it| it.users.len();
    Auth.UserChangePassword(AuthUserChangePasswordRequest) AuthUserChangePasswordResponse,
        "auth/user/changepw", |_| 1;
    Auth.UserGrantRole(AuthUserGrantRoleRequest) AuthUserGrantRoleResponse, "auth/user/grant",
        |_| 1;
    Auth.UserRevokeRole(AuthUserRevokeRoleRequest) AuthUserRevokeRoleResponse, "auth/user/revoke",
        |_| 1;
    Auth.RoleAdd(AuthRoleAddRequest) AuthRoleAddResponse, "auth/role/add", |_| 1;
    Auth.RoleDelete(AuthRoleDeleteRequest) AuthRoleDeleteResponse, "auth/role/delete", |_| 1;
    Auth.RoleGet(AuthRoleGetRequest) AuthRoleGetResponse, "auth/role/get", |it| it.perm.len();
    Auth.RoleList(AuthRoleListRequest) AuthRoleListResponse, "auth/role/list", |it| it.roles.len();
    Auth.RoleGrantPermission(AuthRoleGrantPermissionRequest) AuthRoleGrantPermissionResponse,
        "auth/role/grant", |_| 1;
    Auth.RoleRevokePermission(AuthRoleRevokePermissionRequest) AuthRoleRevokePermissionResponse,
        "auth/role/revoke", |_| 1;
}

/// The number of keys that a transaction has read or written.
fn keys_in(txn: TxnResponse) -> usize {
    let keys = |response| match response {
        Response::ResponseRange(range) => range.kvs.len(),
        Response::ResponsePut(_) => 1,
        Response::ResponseDeleteRange(delete) => delete.deleted as usize,
        Response::ResponseTxn(nested) => keys_in(nested),
    };
    txn.responses.into_iter().filter_map(|it| it.response).map(keys).sum()
}
