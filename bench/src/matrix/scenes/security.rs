//! Users, roles, permissions and TLS.

use crate::calls::{self, below};
use crate::cluster::Layout;
use crate::matrix::call::{Call, PASSWORD, Step};
use crate::matrix::data::*;
use crate::matrix::feature::Interface::{Gateway, Grpc, Http, Rust, WebSocket};
use crate::matrix::feature::{Context, Feature, Scene, feature};
use crate::matrix::rpc::Rpc;
use raft_kv_etcd_api::authpb::{Permission, UserAddOptions, permission};
use raft_kv_etcd_api::etcdserverpb::*;

/// The user that has every numbered role, and the role that has all their permissions.
const MANY: &str = "many";
const WIDE: &str = "wide";

/// Managing users and roles, of which there are many. Each change is followed by its opposite.
pub(super) fn users() -> Scene {
    fn and_back(change: Rpc, opposite: Rpc) -> Vec<Step> {
        vec![[Step::from(change), opposite.into()]; 15].concat()
    }
    fn query(rpc: Rpc, names: usize) -> Vec<Step> {
        vec![Call::Rpc(rpc).expecting(names); 20]
    }
    let setup = |at: &Context| {
        let users = each(at.size, |i| add_user(&format!("user-{i}"), ""));
        let wide = each(at.size, |i| permit(WIDE, i));
        [roles(at), users, vec![add_role(WIDE).into()], wide].concat()
    };
    let features = vec![
        feature("status", |_| vec![Rpc::AuthStatus(AuthStatusRequest {}).into(); 30]),
        feature("list-users", |at| query(Rpc::UserList(AuthUserListRequest {}), at.size + 1)),
        feature("list-roles", |at| query(Rpc::RoleList(AuthRoleListRequest {}), at.size + 1)),
        feature("show-user", |at| {
            query(Rpc::UserGet(AuthUserGetRequest { name: MANY.into() }), at.size)
        }),
        feature("show-role", |at| {
            query(Rpc::RoleGet(AuthRoleGetRequest { role: WIDE.into() }), at.size)
        }),
        feature("add-and-delete-user", |_| {
            let delete = Rpc::UserDelete(AuthUserDeleteRequest { name: "new".into() });
            and_back(add_user("new", ""), delete)
        }),
        feature("add-and-delete-role", |_| and_back(add_role("new"), delete_role("new"))),
        feature("grant-and-revoke-role", |_| {
            let revoke = AuthUserRevokeRoleRequest { name: MANY.into(), role: WIDE.into() };
            and_back(grant_role(MANY, WIDE), Rpc::UserRevokeRole(revoke))
        }),
        feature("permit-and-revoke", |at| {
            let RangeRequest { key, range_end, .. } = below(&folder(10 * at.size));
            let revoke = AuthRoleRevokePermissionRequest { role: WIDE.into(), key, range_end };
            and_back(permit(WIDE, at.size), Rpc::RoleRevokePermission(revoke))
        }),
        feature("change-password", |_| {
            let (name, password) = (MANY.into(), PASSWORD.into());
            let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            vec![Rpc::UserChangePassword(change).into()]
        }),
    ];
    let sizes = [30, 300];
    Scene { name: "users", layout: Layout::Single, sizes, unit: "users", setup, features }
}

/// Requests with authentication on, from a user with many roles.
pub(super) fn access() -> Scene {
    fn log_in(name: String) -> Vec<Step> {
        vec![Rpc::Authenticate(AuthenticateRequest { name, password: PASSWORD.into() }).into()]
    }
    /// Every run of a tool logs in, which would hide the cost of its request.
    fn as_many(feature: Feature) -> Feature {
        feature.user(MANY).width(|_| 16).via(&[Grpc, Gateway, Http, WebSocket, Rust])
    }
    let setup = |at: &Context| {
        let root = [add_user("root", PASSWORD), add_role("root"), grant_role("root", "root")];
        let on = root.into_iter().chain([Rpc::AuthEnable(AuthEnableRequest {})]).map(Step::from);
        [fill(400, VALUE_BYTES), roles(at), on.collect()].concat()
    };
    let features = vec![
        feature("first-log-in", |at| log_in(format!("user-{}", at.serial)))
            .prepare(|at| vec![add_user(&format!("user-{}", at.serial), PASSWORD).into()]),
        feature("log-in-again", |_| log_in("root".to_owned())),
        as_many(feature("get", |_| each(400, get))),
        as_many(feature("put", |_| each(400, |i| put(key(i), value(i, VALUE_BYTES))))),
        as_many(feature("txn-puts", |_| {
            batches((0..1_000).map(|i| calls::put(key(i % 400), "1".into())))
        })),
        feature("change-beside-watches", |_| {
            vec![[Step::from(add_role("new")), delete_role("new").into()]; 5].concat()
        })
        .beside(MANY, |_| {
            vec![Call::Watch((0..400).map(|i| watch(one(i), 0)).collect()).expecting(0)]
        })
        .via(&[Grpc, Gateway, WebSocket, Rust]),
    ];
    let sizes = [40, 400];
    Scene { name: "access", layout: Layout::Single, sizes, unit: "roles", setup, features }
}

/// Requests over TLS with client certificates, which the members also use among themselves.
pub(super) fn tls() -> Scene {
    const KEYS: usize = 100;
    let puts = |at: &Context| each(KEYS, |i| put(key(i), value(i, at.size)));
    let features = vec![
        feature("connect-and-get", |_| each(15, get)).reconnecting(),
        feature("get", |_| each(2 * KEYS, |i| get(i % KEYS))).width(|_| 8),
        feature("put", puts).width(|_| 8),
    ];
    let sizes = [256, 16_384];
    Scene { name: "tls", layout: Layout::Tls, sizes, unit: "bytes", setup: puts, features }
}

/// Roles that each permit one folder, and the user [`MANY`] that has them all.
fn roles(at: &Context) -> Vec<Step> {
    let role = |number| format!("role-{number}");
    let steps = [
        each(at.size, |i| add_role(&role(i))),
        each(at.size, |i| permit(&role(i), i)),
        vec![add_user(MANY, PASSWORD).into()],
        each(at.size, |i| grant_role(MANY, &role(i))),
    ];
    steps.concat()
}

fn add_user(name: &str, password: &str) -> Rpc {
    let options = Some(UserAddOptions { no_password: password.is_empty() });
    let (name, password) = (name.into(), password.into());
    Rpc::UserAdd(AuthUserAddRequest { name, password, options, ..Default::default() })
}

fn add_role(name: &str) -> Rpc {
    Rpc::RoleAdd(AuthRoleAddRequest { name: name.into() })
}

fn delete_role(role: &str) -> Rpc {
    Rpc::RoleDelete(AuthRoleDeleteRequest { role: role.into() })
}

fn grant_role(user: &str, role: &str) -> Rpc {
    Rpc::UserGrantRole(AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
}

/// Lets a role read and write the folder with this number.
fn permit(role: &str, number: usize) -> Rpc {
    let RangeRequest { key, range_end, .. } = below(&folder(10 * number));
    let perm = Permission { perm_type: permission::Type::Readwrite.into(), key, range_end };
    Rpc::RoleGrantPermission(AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) })
}
