//! Three nodes with little memory, their users, and their operator.

use super::attacker::Target;
use super::{POLL_INTERVAL, bystander, data};
use crate::certificates;
use crate::grpc::nodes::{Link, Token, channel};
use raft_kv_etcd_api::authpb::Permission;
use raft_kv_etcd_api::authpb::permission::Type;
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::auth_client::AuthClient;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_kv_launcher::{Cluster, member_flags};
use raft_kv_net::tls::Connector;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status};

pub(super) const NODES: usize = 3;

/// Every user's password.
pub(super) const PASSWORD: &str = "password";

/// How long the operator waits for anything, including a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes are counted from 0, except in messages.
pub(super) struct AttackedCluster {
    /// Trusts the nodes, and has no client certificate.
    pub(super) tls: Option<Connector>,
    /// Each node's RLIMIT_DATA, from which it derives its own limits.
    pub(super) memory_mib: u64,
    cache_size: Option<String>,
    binary: PathBuf,
    nodes: Cluster,
    tokens: BTreeMap<&'static str, String>,
    /// What the nodes are going through, for the message about a dead one.
    phase: &'static str,
}

impl AttackedCluster {
    pub(super) async fn start(
        dir: &Path,
        binary: PathBuf,
        has_tls: bool,
        memory_mib: u64,
        cache_size: Option<String>,
    ) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let mut nodes = Cluster::in_directory(dir, NODES, 0);
        nodes.set_host("127.0.0.1");
        let (mut root, mut tls) = (None, None);
        if has_tls {
            root = certificates::create(dir, nodes.addresses())
                .map_err(|error| error.to_string())?
                .tls;
            tls = Some(certificates::connector(dir, None).map_err(|error| error.to_string())?);
        }
        let tokens = BTreeMap::new();
        let mut cluster = Self { tls, memory_mib, cache_size, binary, nodes, tokens, phase: "" };
        (0..NODES).try_for_each(|node| cluster.start_node(node))?;
        let root = channel(cluster.nodes.address(1), root.as_ref());
        let auth = || AuthClient::new(root.clone());
        retry("the start", async || auth().auth_status(pb::AuthStatusRequest {}).await).await?;
        let added = cluster.add_users(auth()).await;
        added.map_err(|status| format!("cannot add users: {}", status.message()))?;
        cluster.wait_until_all_serve().await?;
        Ok(cluster)
    }

    fn start_node(&mut self, node: usize) -> Result<(), String> {
        let mut command = Command::new("sh");
        let memory_kib = self.memory_mib << 10;
        let script = format!("ulimit -c 0 && ulimit -d {memory_kib} && exec \"$0\" \"$@\"");
        command.args(["-c", &script]).arg(&self.binary);
        let id = node as u64 + 1;
        command.args(member_flags(id, &self.nodes.list(), &self.nodes.data_dir(id)));
        // A quota near the limit on memory, so that large values fill the store as soon as keys do.
        command.arg(format!("--quota={}MiB", (self.memory_mib.max(256) - 160) * 15 / 32));
        command.args(self.cache_size.iter().map(|size| format!("--cache-size={size}")));
        if self.tls.is_some() {
            command.arg("--certs-dir").arg(certificates::directory(self.nodes.dir(), node + 1));
        }
        self.nodes.try_start_as(id, command)
    }

    async fn add_users(&mut self, mut auth: AuthClient<Channel>) -> Result<(), Status> {
        let users = [
            ("root", Type::Readwrite, data::PREFIX),
            ("reader", Type::Read, data::PREFIX),
            ("writer", Type::Readwrite, data::PREFIX),
            ("bystander", Type::Readwrite, bystander::PREFIX),
        ];
        for (user, access, prefix) in users {
            let (name, password) = (|| user.to_owned(), PASSWORD.to_owned());
            let (key, range_end) = (prefix.into(), data::range_end(prefix).into());
            let perm = Some(Permission { perm_type: access.into(), key, range_end });
            auth.user_add(pb::AuthUserAddRequest { name: name(), password, ..Default::default() })
                .await?;
            auth.role_add(pb::AuthRoleAddRequest { name: name() }).await?;
            auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: name(), perm })
                .await?;
            auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name(), role: name() })
                .await?;
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await?;
        for (user, ..) in users {
            let request = pb::AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
            self.tokens.insert(user, auth.authenticate(request).await?.into_inner().token);
        }
        Ok(())
    }

    /// Returns a new connection, which is opened on first use and again after it breaks.
    pub(super) fn link(&self, user: &str, node: usize) -> Link {
        let channel = channel(&self.nodes.addresses()[node], self.tls.as_ref());
        InterceptedService::new(channel, Token(Some(self.tokens[user].clone())))
    }

    /// What an attacker knows about the cluster.
    pub(super) async fn target(&self) -> Result<Target, String> {
        let mut addresses = self.nodes.addresses().to_vec();
        addresses.rotate_left(self.leader().await?);
        Ok(Target { addresses, tls: self.tls.clone(), tokens: self.tokens.clone() })
    }

    async fn status(&self) -> Result<pb::StatusResponse, String> {
        let client = MaintenanceClient::new(self.link("root", 0));
        retry("the operator's status", async || client.clone().status(pb::StatusRequest {}).await)
            .await
    }

    /// The leader, or the first node during an election.
    async fn leader(&self) -> Result<usize, String> {
        Ok(self.status().await?.leader.saturating_sub(1) as usize % NODES)
    }

    pub(super) async fn store_bytes(&self) -> Result<u64, String> {
        Ok(self.status().await?.db_size.unsigned_abs())
    }

    pub(super) async fn quota_bytes(&self) -> Result<u64, String> {
        Ok(self.status().await?.db_size_quota.unsigned_abs())
    }

    /// The resident memory of the largest node, or 0 on a system without `/proc`.
    pub(super) fn resident_mib(&self) -> u64 {
        let resident = (1..=NODES as u64).filter_map(|id| self.nodes.memory_kib(id, "VmRSS"));
        resident.max().unwrap_or(0) >> 10
    }

    pub(super) fn check_alive(&mut self) -> Result<(), String> {
        for id in 1..=NODES as u64 {
            if let Some(status) = self.nodes.exit_status(id) {
                let output = self.nodes.output(id);
                let is_cause = |line: &&str| line.contains("allocat") || line.contains("panicked");
                let line = output.lines().find(is_cause).or(output.lines().last()).unwrap_or("");
                return Err(format!("node {id} died{} ({status}): {line:.200}", self.phase));
            }
        }
        Ok(())
    }

    /// Kills and restarts all nodes, rebuilds a follower from an empty disk, and deletes the
    /// attackers' keys. Then the store must accept a new key.
    pub(super) async fn recover(&mut self) -> Result<(), String> {
        self.check_alive()?;
        self.phase = " after a restart";
        (1..=NODES as u64).for_each(|id| self.nodes.kill(id));
        (0..NODES).try_for_each(|node| self.start_node(node))?;
        self.wait_until_all_serve().await?;

        let follower = (self.leader().await? + 1) % NODES;
        self.check_alive()?;
        self.phase = " after a member was wiped";
        self.nodes.wipe(follower as u64 + 1)?;
        self.start_node(follower)?;
        self.wait_until_all_serve().await?;

        self.phase = " during the operator's clean-up";
        self.clean_up().await
    }

    /// Waits for a linearizable read at each node, which needs the whole state there.
    async fn wait_until_all_serve(&mut self) -> Result<(), String> {
        for node in 0..NODES {
            let kv = KvClient::new(self.link("root", node));
            let read = pb::RangeRequest { key: "any".into(), ..Default::default() };
            let what = format!("a read at node {}{}", node + 1, self.phase);
            let served = retry(&what, async || kv.clone().range(read.clone()).await);
            let death = async {
                while self.check_alive().is_ok() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                result = served => drop(result?),
                () = death => break,
            }
        }
        self.check_alive()
    }

    async fn clean_up(&self) -> Result<(), String> {
        let link = self.link("root", 0);
        let kv = || KvClient::new(link.clone());
        let leases = || LeaseClient::new(link.clone()).max_decoding_message_size(usize::MAX);
        retry("the operator's delete", async || kv().delete_range(data::delete_all()).await)
            .await?;
        // Leases count against the quota too.
        let list = async || leases().lease_leases(pb::LeaseLeasesRequest {}).await;
        let mut granted = retry("the operator's list of leases", list).await?.leases;
        let put = pb::PutRequest { key: "new".into(), ..Default::default() };
        let write = async || {
            for lease in granted.drain(granted.len().saturating_sub(64)..) {
                // It may have expired.
                let _ = leases().lease_revoke(pb::LeaseRevokeRequest { id: lease.id }).await;
            }
            kv().put(put.clone()).await
        };
        retry("a write after the clean-up", write).await.map(drop)
    }
}

/// Repeats `call` until it succeeds, for at most [`RETRY_TIMEOUT`].
pub(super) async fn retry<T>(
    what: &str,
    call: impl AsyncFnMut() -> Result<Response<T>, Status>,
) -> Result<T, String> {
    retry_for(RETRY_TIMEOUT, what, call).await.map(Response::into_inner)
}

pub(super) async fn retry_for<T>(
    limit: Duration,
    what: &str,
    mut call: impl AsyncFnMut() -> Result<T, Status>,
) -> Result<T, String> {
    let mut last = "no answer".to_owned();
    let attempts = async {
        loop {
            match call().await {
                Ok(answer) => return answer,
                Err(status) => last = format!("{:?}: {}", status.code(), status.message()),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let result = timeout(limit, attempts).await;
    result.map_err(|_| format!("{what} did not succeed within {limit:?} ({last})"))
}

/// Turns the refusal of a full store into `None`.
pub(super) fn unless_full<T>(
    result: Result<Response<T>, Status>,
) -> Result<Response<Option<T>>, Status> {
    match result {
        Err(status) if status.message().contains("database space exceeded") => {
            Ok(Response::new(None))
        }
        result => Ok(result?.map(Some)),
    }
}
