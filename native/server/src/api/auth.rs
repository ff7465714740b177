//! Finds out who a client is, from its password, token or certificate.
//!
//! The result is a [`Caller`], which accompanies each request to the replica. The replica decides
//! what the caller may do, so every API enforces the same rules.

mod hashing;
mod passwords;
mod rounds;
mod token;

use crate::inbox::{Inbox, Responder};
use crate::memory::Memory;
use crate::net::presence::Presence;
use crate::settings::Settings;
use crate::view::ReplicaView;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use hyper::http::Extensions;
use passwords::Passwords;
use raft_kv_protocol::api::{
    AuthChange, AuthQuery, Caller, NAME_BYTES_MAX, Name, ROOT, Read, Secret, Write,
};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::time::UnixTime;
use raft_kv_protocol::wire::Credentials;
use raft_kv_store::auth::Auth;
use rounds::Rounds;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use token::{Claims, Tokens};
use tokio::task::spawn_blocking;

/// The header in which etcd's gRPC clients send their token. Others use `Authorization`.
pub(crate) const TOKEN_HEADER: &str = "token";

/// The most bytes that a caller without a log-in may send in one call or WebSocket message. A
/// log-in fits. More is answered with the error that asks for a log-in, and is not decoded.
pub(crate) const ANONYMOUS_BYTES_MAX: usize = 8 << 10;

/// A read that costs nothing but its consistency.
const PROBE: Read = Read::Auth(AuthQuery::Status);

/// How [`PROBE`] is read.
#[derive(Clone, Copy)]
enum Probe {
    /// From this node's state, if it has any.
    Local,
    /// Linearizably. It fails as soon as the node has no leader.
    Linearizable,
    /// Linearizably, with retries across an election.
    Retried,
}

/// The other end of a connection. The server adds it to the extensions of each request.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// The client's address.
    pub ip: IpAddr,
    /// Whether it is still connected.
    pub(crate) presence: Presence,
    /// The common name of its verified certificate, and when that was issued.
    pub certificate_user: Option<(Name, UnixTime)>,
    /// Whether it could be a node, by its certificate or by the port that it has reached.
    pub may_be_peer: bool,
    /// Whether it has reached a port that serves only peers.
    pub is_at_peer_port: bool,
    /// Whether the client has no certificate, at a node that serves only clients with one or with a
    /// log-in.
    pub must_log_in: bool,
}

impl Remote {
    /// The sender of a request with these extensions.
    pub(crate) fn of(extensions: &Extensions) -> &Self {
        static UNKNOWN: Remote = Remote {
            ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            presence: Presence::ALWAYS,
            certificate_user: None,
            may_be_peer: false,
            is_at_peer_port: false,
            must_log_in: false,
        };
        extensions.get().unwrap_or(&UNKNOWN)
    }

    /// The caller until it logs in: the user whom its certificate names, if any.
    pub(crate) fn caller(&self) -> Caller {
        match self.certificate_user.clone().filter(|(name, _)| name.len() <= NAME_BYTES_MAX) {
            Some((name, issued_at)) => Caller::Certificate { name, issued_at },
            None if self.must_log_in => Caller::Untrusted { has_token: false },
            None => Caller::Anonymous,
        }
    }

    /// The caller after its credentials have proved nothing.
    pub(crate) fn unverified(&self) -> Caller {
        if self.must_log_in { Caller::Untrusted { has_token: true } } else { Caller::Unverified }
    }
}

/// Verifies credentials against this node's copy of the users.
#[derive(Debug)]
pub(crate) struct Authenticator {
    view: Arc<ReplicaView>,
    inbox: Inbox,
    data_dir: PathBuf,
    token_lifetime_seconds: u64,
    passwords: Passwords,
    tokens: Tokens,
    /// One for each kind of [`Probe`].
    probes: [Rounds; 3],
}

impl Authenticator {
    pub(super) fn new(
        settings: &Settings,
        view: Arc<ReplicaView>,
        inbox: Inbox,
        memory: Arc<Memory>,
    ) -> Self {
        let admission = &settings.options.admission;
        let tokens = Tokens::new(settings.identity.cluster, admission.token_idle_time.as_secs());
        Self {
            passwords: Passwords::new(settings.options.bcrypt_cost, memory),
            view,
            inbox,
            data_dir: settings.options.data_dir.clone(),
            token_lifetime_seconds: admission.token_lifetime.as_secs(),
            tokens,
            probes: Default::default(),
        }
    }

    /// The caller of an HTTP or gRPC request. A header takes precedence over the certificate.
    ///
    /// # Errors
    /// As [`Authenticator::log_in`], if the request has Basic credentials (RFC 7617). That
    /// of a linearizable read, if its token is newer than this node's state.
    pub(crate) async fn identify(
        &self,
        headers: &HeaderMap,
        remote: &Remote,
    ) -> Result<Caller, Error> {
        let (user, password) = match credentials(headers) {
            None => return Ok(self.identify_connection(remote).await),
            Some(Credentials::Token(token)) => {
                let (mut caller, is_behind) = self.identify_token(&token).await;
                if is_behind {
                    self.probe(Probe::Retried).await?;
                    (caller, _) = self.identify_token(&token).await;
                }
                return Ok(if caller.name().is_some() { caller } else { remote.unverified() });
            }
            Some(Credentials::Password { user, password }) => (user, password),
            Some(Credentials::DataDirectory(_)) => unreachable!("no header has such credentials"),
        };
        // Basic credentials come with every request, so a known password needs no catching up.
        if let Some(caller) = self.passwords.recall(&self.users(), remote.ip, &user, &password)? {
            return Ok(caller);
        }
        match self.verify_password(remote.ip, &user, &password).await {
            Err(Error::Auth { reason: AuthError::NotEnabled }) => Ok(remote.unverified()),
            result => result,
        }
    }

    /// The caller on a connection that has not logged in.
    pub(crate) async fn identify_connection(&self, remote: &Remote) -> Caller {
        let caller = remote.caller();
        // The user may just have been added, or authentication turned off.
        if self.require_login(&caller).is_err() {
            self.catch_up().await;
        }
        caller
    }

    /// Also returns whether the token is newer than this node's state, which could not catch up.
    async fn identify_token(&self, token: &Secret) -> (Caller, bool) {
        let verify = || self.tokens.verify(&self.view.auth(), token, now());
        let (caller, is_behind) = verify();
        if !is_behind && self.require_login(&caller).is_ok() {
            return (caller, false);
        }
        let is_current = self.catch_up().await;
        let (caller, is_behind) = verify();
        (caller, is_behind && !is_current)
    }

    /// Verifies `credentials`, and returns their user with a token. Without a quorum it uses this
    /// node's own state, so that an operator can still ask for its status.
    ///
    /// # Errors
    /// [`AuthError::NotEnabled`], [`AuthError::LoginFailed`], [`AuthError::InvalidToken`],
    /// [`Error::Incomplete`] if this node does not have the users yet, or [`Error::Overloaded`]
    /// after too many failures or while too many log-ins are waiting.
    pub(crate) async fn log_in(
        &self,
        credentials: &Credentials,
        remote: &Remote,
    ) -> Result<(Caller, Secret), Error> {
        match credentials {
            Credentials::Token(token) => {
                let (caller, is_behind) = self.identify_token(token).await;
                if is_behind && (caller.name().is_none() || self.require_login(&caller).is_err()) {
                    return Err(Error::Incomplete);
                }
                self.require_login(&caller)?;
                caller.name().ok_or(AuthError::NotEnabled)?;
                Ok((caller, token.clone()))
            }
            Credentials::Password { user, password } => {
                let caller = self.verify_password(remote.ip, user, password).await?;
                let token = self.token_for(&caller).await?;
                Ok((caller, token))
            }
            Credentials::DataDirectory(secret) => {
                let proof = self.data_dir.join(raft_kv_net::password::proof_name(secret));
                let is_proved = spawn_blocking(move || proof.exists()).await.unwrap_or(false);
                let users = self.users();
                if !is_proved && users.is_enabled() {
                    return Err(AuthError::LoginFailed.into());
                } else if !is_proved {
                    return Err(AuthError::NotEnabled.into());
                }
                let root = users.user(ROOT).filter(|_| users.is_enabled());
                let password_revision = root.map(|root| root.password_revision);
                let caller = Caller::User { name: ROOT.into(), password_revision };
                let token = self.token_for(&caller).await?;
                Ok((caller, token))
            }
        }
    }

    async fn verify_password(
        &self,
        ip: IpAddr,
        user: &Name,
        password: &Secret,
    ) -> Result<Caller, Error> {
        let (users, is_current) = self.latest_users().await?;
        if !users.is_enabled() {
            return Err(unless_starting(&self.view, AuthError::NotEnabled));
        }
        match self.passwords.verify(&users, ip, user, password).await {
            // The user or the password may be newer than this node's state.
            Err(Error::Auth { .. }) if !is_current => Err(Error::NoQuorum),
            result => result,
        }
    }

    /// A token with which this node can act as `caller` at another node. Unless the caller is a
    /// user and authentication is on, the token is empty and proves nothing.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] if a restored cluster cannot commit its first key.
    pub(crate) async fn token_for(&self, caller: &Caller) -> Result<Secret, Error> {
        // A held node cannot commit a key, and its operator must be able to log in.
        if self.view.has_holds() && self.view.leader().is_none() {
            return Ok(self.sign(caller));
        }
        if self.users().lacks_key() {
            let token_key = Secret::new(raft_kv_net::password::random_bytes::<32>());
            let write = Write::Auth(AuthChange::SupplyTokenKey { token_key });
            let retried = |sender| Responder::Call(sender, None);
            let _ = self.inbox.submit(Caller::Node, write.into(), retried).await;
        }
        if self.users().lacks_key() { Err(Error::NoQuorum) } else { Ok(self.sign(caller)) }
    }

    fn sign(&self, caller: &Caller) -> Secret {
        let users = self.users();
        let (Some(name), Some(key)) = (caller.name(), users.token_key()) else {
            return Secret::default();
        };
        let revision = match caller {
            Caller::User { password_revision: Some(revision), .. } => Some(*revision),
            _ if users.require_login(caller).is_err() => None,
            // The token for a certificate ends like any other.
            _ => users.user(name).map(|user| user.password_revision),
        };
        let Some(revision) = revision else { return Secret::default() };
        let expires_at = now() + self.token_lifetime_seconds;
        let claims = Claims::new(name.clone(), revision, users.generation(), expires_at);
        self.tokens.sign(key, &claims)
    }

    /// Hashes a new password for a client at `ip`, within the same limits as a log-in.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many passwords are waiting, or [`Error::Invalid`] if the
    /// password is too long for bcrypt.
    pub(crate) async fn hash_password(
        &self,
        ip: IpAddr,
        password: Secret,
    ) -> Result<Secret, Error> {
        self.passwords.hash(&self.users(), ip, password).await
    }

    /// Checks that `caller` is logged in, for a request that does not reach the replica.
    ///
    /// # Errors
    /// As [`Auth::require_login`].
    pub(crate) fn require_login(&self, caller: &Caller) -> Result<(), Error> {
        let users = self.view.auth();
        users.require_login(caller).map_err(|reason| match caller {
            Caller::Certificate { name, issued_at }
                if users.user(name).is_some() && users.is_of_deleted_user(name, *issued_at) =>
            {
                let reason = format!(
                    "the certificate dates from before an earlier user {name:?} was deleted; issue \
                     a new one"
                );
                Error::Denied { reason }
            }
            _ => unless_starting(&self.view, reason),
        })
    }

    /// Resolves with the error of [`Authenticator::require_login`] as soon as there is one: when
    /// this node applies the change that ends the credential, or at once if it is not valid now.
    /// The credential of an anonymous caller ends when authentication is turned on.
    ///
    /// The caller may have made that change itself, and still be waiting for the response.
    pub(crate) fn ended(&self, caller: &Caller) -> impl Future<Output = Error> + Send + use<> {
        let (view, caller) = (self.view.clone(), caller.clone());
        async move {
            let mut users = view.watch_auth();
            loop {
                if let Err(reason) = users.borrow_and_update().require_login(&caller) {
                    return unless_starting(&view, reason);
                }
                users.changed().await.expect("the view holds the sender");
            }
        }
    }

    /// Checks that `caller` is an administrator, for a request that does not reach the replica.
    ///
    /// # Errors
    /// As [`Auth::require_root`], or that of a read if the node gets no state in time.
    pub(crate) async fn require_root(&self, caller: &Caller) -> Result<(), Error> {
        if self.latest_users().await.is_err() {
            // A node that has no state yet makes the call wait, like any other.
            self.probe(Probe::Retried).await?;
        }
        self.users().require_root(caller).map_err(|it| unless_starting(&self.view, it))
    }

    /// This node's copy of the users and roles.
    pub(crate) fn users(&self) -> Auth {
        self.view.auth().clone()
    }

    /// The current users and `true`, or without a quorum those that this node knows and `false`.
    async fn latest_users(&self) -> Result<(Auth, bool), Error> {
        let is_current = self.catch_up().await;
        let is_known = is_current
            || (self.view.has_holds() && self.view.knows_users())
            || self.probe(Probe::Local).await.is_ok();
        if is_known { Ok((self.users(), is_current)) } else { Err(Error::Incomplete) }
    }

    /// Waits until this node has applied every acknowledged change. Returns `false` as soon as it
    /// has no leader.
    async fn catch_up(&self) -> bool {
        self.probe(Probe::Linearizable).await.is_ok()
    }

    /// Anyone can cause a probe, so concurrent callers share one.
    async fn probe(&self, probe: Probe) -> Result<(), Error> {
        let (consistency, responder): (_, fn(_) -> _) = match probe {
            Probe::Local => (Consistency::Local, Responder::Attempt),
            Probe::Linearizable => (Consistency::Linearizable, Responder::Attempt),
            Probe::Retried => (Consistency::Linearizable, |to| Responder::Call(to, None)),
        };
        let inbox = self.inbox.clone();
        let read = move || {
            let (inbox, request) = (inbox.clone(), Request::Read { read: PROBE, consistency });
            async move { inbox.submit(Caller::Node, request, responder).await.map(drop) }
        };
        self.probes[probe as usize].join(read).await
    }
}

/// A starting node may not have the latest users, so its refusals are not final.
fn unless_starting(view: &ReplicaView, reason: AuthError) -> Error {
    if view.is_starting() { Error::Incomplete } else { reason.into() }
}

/// The credentials in a request's headers. Malformed ones count as a token, which is invalid.
pub(crate) fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    let value = headers.get(TOKEN_HEADER).or_else(|| headers.get(AUTHORIZATION))?.as_bytes();
    let after = |scheme: &str| {
        let (start, rest) = value.split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
    };
    let basic = after("Basic ").and_then(|encoded| {
        let decoded = BASE64_STANDARD.decode(encoded).ok()?;
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let user = str::from_utf8(&decoded[..colon]).ok()?.into();
        Some(Credentials::Password { user, password: Secret::new(&decoded[colon + 1..]) })
    });
    basic.or_else(|| Some(Credentials::Token(Secret::new(after("Bearer ").unwrap_or(value)))))
}

/// The wall-clock time in seconds, which the nodes share closely enough to expire tokens.
fn now() -> u64 {
    raft_kv_net::clock::wall_time().0 / 1_000_000
}
