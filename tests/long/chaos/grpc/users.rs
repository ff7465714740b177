//! The users as whom the gRPC clients call. A cluster with TLS has authentication on.

use super::nodes::Nodes;
use super::{PREFIXES, kv, leases};
use crate::certificates::{self, BY_CERTIFICATE, OUTSIDER};
use crate::cluster::{FaultyCluster, LONG_TIMEOUT};
use crate::random::Random;
use raft_kv_client::{Client, ClientError};
use raft_kv_net::password::{self, random_bytes};
use raft_kv_protocol::api::{Access, AuthChange, KeyRange, Permission, ROOT, Secret};
use std::path::Path;
use std::sync::LazyLock;

/// The second user with the permission for the clients' keys.
pub(super) const BY_PASSWORD: &str = "by-password";

/// The keys of [`OUTSIDER`].
pub(super) const OUTSIDE: &str = "outside/";

/// The password of every user who has one.
pub(super) const PASSWORD: &str = "password";

/// It is computed once, because the allocator would keep the 19 MiB of each computation.
static PASSWORD_HASH: LazyLock<Secret> =
    LazyLock::new(|| password::hash(&Secret::new(PASSWORD), None).expect("the password is short"));

/// The access of each user. Without authentication, all are anonymous and there are no outsiders.
pub(crate) struct Users {
    /// For compactions and changes of passwords.
    pub(super) root: Nodes,
    by_certificate: Nodes,
    pub(super) by_password: Nodes,
    /// Callers without the permission: by certificate, by password, and with no credentials.
    pub(super) outsiders: Vec<Nodes>,
    clients: u64,
}

impl Users {
    /// If `cluster` has TLS, adds the users and turns authentication on. `dir` is the episode's.
    pub(crate) async fn create(
        dir: &Path,
        cluster: &mut FaultyCluster,
        random: &mut Random,
    ) -> Result<Self, String> {
        let has_tls = cluster.options.tls.is_some();
        if has_tls {
            let client = Client::new(cluster.addresses.clone(), LONG_TIMEOUT);
            let enabled = enable(&client.with_options(cluster.options.clone())).await;
            enabled.map_err(|error| format!("cannot add the users: {error}"))?;
            // Until a node has applied that, it refuses clients without a certificate.
            cluster.await_recovery().await?;
        }
        let mut nodes = |certificate, user: Option<&'static str>| {
            let tls = has_tls.then(|| certificates::connector(dir, certificate)).transpose();
            let (tls, user) = (tls.map_err(|error| error.to_string())?, user.filter(|_| has_tls));
            Ok::<_, String>(Nodes::new(&cluster.addresses, tls.as_ref(), user, random.fork()))
        };
        let outsiders = [(Some(OUTSIDER), None), (None, Some(OUTSIDER)), (None, None)];
        let outsiders = outsiders.into_iter().filter(|_| has_tls);
        Ok(Self {
            root: nodes(Some(ROOT), None)?,
            by_certificate: nodes(Some(BY_CERTIFICATE), None)?,
            by_password: nodes(None, Some(BY_PASSWORD))?,
            outsiders: outsiders.map(|(name, user)| nodes(name, user)).collect::<Result<_, _>>()?,
            clients: 0,
        })
    }

    /// Returns the access for a new client. The two permitted users take turns.
    pub(super) fn client(&mut self) -> Nodes {
        self.clients += 1;
        let is_even = self.clients.is_multiple_of(2);
        if is_even { self.by_certificate.fork() } else { self.by_password.fork() }
    }
}

async fn enable(client: &Client) -> Result<(), ClientError> {
    let permitted = [&PREFIXES[..], &[kv::PREFIX, leases::PREFIX]].concat();
    let users: [(&str, Option<&Secret>, &[&str]); 4] = [
        (ROOT, None, &[]),
        (BY_CERTIFICATE, None, &permitted),
        (BY_PASSWORD, Some(&PASSWORD_HASH), &permitted),
        (OUTSIDER, Some(&PASSWORD_HASH), &[OUTSIDE]),
    ];
    for (name, hash, prefixes) in users {
        let add = AuthChange::AddUser { user: name.into(), password_hash: hash.cloned() };
        client.change_auth(add).await?;
        client.change_auth(AuthChange::AddRole { role: name.into() }).await?;
        client.change_auth(AuthChange::GrantRole { user: name.into(), role: name.into() }).await?;
        for prefix in prefixes {
            let keys = KeyRange::Prefix(prefix.to_string().into());
            let permission = Permission { access: Access::ReadWrite, keys };
            let grant = AuthChange::GrantPermission { role: name.into(), permission };
            client.change_auth(grant).await?;
        }
    }
    client.change_auth(AuthChange::Enable { token_key: Secret::new(random_bytes::<32>()) }).await
}
