//! What the services share: access to the store, response headers, and the lifetime of streams.

use super::errors;
use super::framing::{Encoded, EncodedBody, Outgoing};
use crate::api::{Api, relay};
use crate::budget::{Charge, turns};
use crate::inbox::{CallContext, Format};
use crate::net::presence::Presence;
use axum::http::HeaderMap;
use futures_util::stream;
use raft_kv_client::{Client, ClientError};
use raft_kv_etcd_api::etcdserverpb::ResponseHeader;
use raft_kv_protocol::api::{Read, Txn, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Revision, Term};
use raft_kv_protocol::request::{self, Consistency, Reply, Request};
use raft_kv_replica::{Availability, Overview};
use raft_kv_store::fair::Purpose;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::codegen::BoxStream;
use tonic::{Response, Status};

/// The metadata with which a client asks a node without a leader to refuse its call.
pub(super) const REQUIRE_LEADER: &str = "hasleader";

/// How many responses of a stream may wait for a slow client.
const STREAM_CAPACITY: usize = 8;

/// The charge of a stream covers responses up to this size, in bytes.
const COVERED_BYTES: usize = 512;

/// tonic encodes a reply up to this size, in bytes.
pub(super) const TONIC_BYTES_MAX: usize = 8 << 10;

/// How long a stream outlives its credential, so that its watches can say why they have ended.
const ENDED_STREAM_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a stream without a log-in stays open. It is not refused at once, because etcd's clients
/// expect the refusal of each watch within the stream, and log in again when they see it.
const ANONYMOUS_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a call that is catching up with the leader looks whether there still is one.
pub(super) const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a gRPC method.
pub(super) type Answer<T> = Result<Response<T>, Status>;

/// Implements all services of the etcd API.
#[derive(Clone, Debug)]
pub(super) struct Backend {
    pub(super) api: Arc<Api>,
    pub(super) context: CallContext,
    pub(super) presence: Presence,
}

/// The sending end of a response stream.
pub(super) struct Outbox(mpsc::Sender<Outgoing>, CallContext);

impl Outbox {
    /// Sends a response, waiting while the client is not reading. Fails if the client has gone.
    pub(super) async fn send(&self, response: impl prost::Message) -> Result<(), Status> {
        let (bytes, mut charge) = (response.encoded_len(), None);
        if bytes > COVERED_BYTES {
            let bytes = bytes * self.1.format.copies();
            // The caller may hold a reply or events, so this cannot wait behind those.
            let waiting = self.1.account().wait_for(Purpose::Transfer, bytes);
            charge = Some(waiting.await.map_err(errors::status)?);
        }
        self.send_encoded(Encoded::of(&response), charge).await
    }

    /// Like [`Outbox::send`], for a response that is charged already.
    pub(super) async fn send_encoded(
        &self,
        response: Encoded,
        charge: Option<Charge>,
    ) -> Result<(), Status> {
        let sent = self.0.send(Ok((response, charge))).await;
        sent.map_err(|_| Status::cancelled("the client has gone"))
    }
}

/// Whether a call has the metadata [`REQUIRE_LEADER`].
pub(super) fn requires_leader(metadata: &HeaderMap) -> bool {
    metadata.get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

impl Backend {
    /// Responds with the message that `convert` makes of the latest reply.
    pub(super) async fn respond<T: prost::Message + Default>(
        &self,
        convert: impl FnOnce() -> T + Send + 'static,
    ) -> Answer<T> {
        if self.context.reply_bytes() <= TONIC_BYTES_MAX {
            return Ok(Response::new(convert()));
        }
        let encoding = Box::pin(self.context.encode_reply(|| Encoded::of(&convert())));
        let encoded = encoding.await.map_err(errors::status)?;
        if self.context.format == Format::Protobuf {
            self.context.shrink_reply(encoded.len());
        }
        Ok(EncodedBody::response(T::default(), stream::iter([Ok((encoded, None))])))
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.api.view.leader()
    }

    /// The header of a write or a linearizable read that has been answered at `revision`.
    pub(super) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        self.header_in(self.api.view.freshness().answered_term, revision)
    }

    /// The term of this node's own state. Patroni takes a response for outdated only if its term
    /// is old, so this must be called before the state is read.
    pub(super) fn applied_term(&self) -> Term {
        self.api.view.freshness().applied.term
    }

    pub(super) fn header_in(&self, term: Term, revision: Revision) -> Option<ResponseHeader> {
        let api = &self.api;
        Some(ResponseHeader {
            cluster_id: api.settings.identity.cluster.0,
            member_id: api.settings.identity.node.0,
            revision: revision.0.cast_signed(),
            // etcd never reports term 0.
            raft_term: term.0.max(1),
            // etcd 3.8 adds this hint. A strict reader of the gateway's JSON would refuse it.
            leader_id: match self.leader() {
                Some(leader) if self.context.format == Format::Protobuf => leader.0,
                _ => 0,
            },
        })
    }

    /// The header of a response that has no revision of its own.
    pub(super) fn current_header(&self) -> Option<ResponseHeader> {
        self.header_in(self.applied_term(), self.api.view.revision())
    }

    /// Executes a read, and returns its result with the term for its header.
    ///
    /// A member of etcd applies a write before it acknowledges it, so its serializable reads see
    /// that write. Where this node has not, the read waits for it as a linearizable one.
    pub(super) async fn read<T>(
        &self,
        read: Read,
        is_serializable: bool,
    ) -> Result<(T, Term), Status>
    where
        T: TryFrom<Reply, Error = Error>,
    {
        let before = self.api.view.freshness();
        // The tests of etcd's Go client expect an old answer from a member that restarts alone.
        let is_doubtful = before.has_open_tail && self.context.format != Format::Protobuf;
        let is_local = is_serializable && !before.lacks_own_writes && !is_doubtful;
        let consistency = if is_local { Consistency::Local } else { Consistency::Linearizable };
        let answer = self.try_call(Request::Read { read, consistency }).await;
        let term = if is_local { before.applied.term } else { self.applied_term() };
        Ok((answer.map_err(|error| self.read_status(error))?, term))
    }

    /// Waits until this node has applied all that is committed, and returns whether it has.
    /// Operators need some answers most when there is no leader, so that is not an error.
    ///
    /// # Errors
    /// There is a leader, but this node cannot catch up with it.
    pub(super) async fn catch_up_with_leader(&self) -> Result<bool, Status> {
        let mut reading = pin!(self.try_call::<TxnResult>(Read::Txn(Txn::default())));
        while self.leader().is_some() {
            match timeout(CONTACT_TIMEOUT, &mut reading).await {
                Ok(Err(error)) if error.is_retriable() && self.leader().is_some() => {
                    return Err(errors::status(error));
                }
                Ok(result) => return Ok(result.is_ok()),
                Err(_) => {}
            }
        }
        Ok(false)
    }

    /// Executes a request.
    pub(super) async fn call<T>(&self, request: impl Into<Request>) -> Result<T, Status>
    where
        T: TryFrom<Reply, Error = Error>,
    {
        self.try_call(request).await.map_err(errors::status)
    }

    /// Like [`Backend::call`], but leaves the error untranslated.
    pub(super) async fn try_call<T>(&self, request: impl Into<Request>) -> Result<T, Error>
    where
        T: TryFrom<Reply, Error = Error>,
    {
        self.api.call(&self.context, request.into()).await?.try_into()
    }

    /// Translates the error of a read. etcd's error for a large request does not fit a large reply.
    pub(super) fn read_status(&self, error: Error) -> Status {
        let bytes_max = self.api.inbox.limits().reply_bytes_max as u64;
        if matches!(error, Error::TooLarge { limit, .. } if limit == bytes_max) {
            return Status::resource_exhausted(error.to_string());
        }
        errors::status(error)
    }

    /// Checks that the caller is an administrator, for a call that the replica does not check.
    pub(super) async fn require_root(&self) -> Result<(), Status> {
        self.api.auth.require_root(&self.context.caller).await.map_err(errors::status)
    }

    /// What the driver has last published about this node, for a caller who has logged in.
    pub(super) async fn overview(&self) -> Result<Overview, Status> {
        if self.api.auth.require_login(&self.context.caller).is_err() {
            // The replica waits for the users of a node that is starting, and names the reason.
            self.node_status().await?;
        }
        Ok(self.api.view.overview().await)
    }

    /// This node's status, which needs no quorum.
    pub(super) async fn node_status(&self) -> Result<request::Status, Status> {
        self.call(Request::Status).await
    }

    /// Executes a membership change or leadership transfer at the leader, at most once.
    pub(super) async fn call_leader(&self, request: Request) -> request::Response {
        self.api.auth.require_root(&self.context.caller).await?;
        let inbox = &self.api.inbox;
        match inbox.call(self.context.caller.clone(), request.clone()).await {
            Err(error) if error.is_transient() && error != Error::OutcomeUnknown => {}
            response => return response,
        }
        // The request was not executed. The client library finds the leader and waits for its turn.
        let Reply::Status(status) =
            inbox.call(self.context.caller.clone(), Request::Status).await?
        else {
            return Err(Error::NoQuorum);
        };
        let mut members: Vec<_> = status.configuration.members.into_values().collect();
        members.sort_by_key(|member| Some(member.id) != status.leader);
        let addresses = members.into_iter().map(|member| member.address).collect();
        let client = Client::new(addresses, inbox.timing().request_timeout);
        let options = relay::as_caller(&self.api, &self.context.caller).await?;
        match client.with_options(options).request(request).await {
            Ok(reply) => Ok(reply),
            Err(ClientError::Api(error)) => Err(error),
            Err(_) => Err(Error::NoQuorum),
        }
    }

    /// Resolves when a long-running call must end: at shutdown, when the node is unavailable, or,
    /// if the call `requires_leader`, when it is isolated. The client then uses another node.
    pub(super) async fn interrupted(&self, requires_leader: bool) -> Status {
        tokio::select! {
            () = self.api.limits.shutting_down() => errors::stopped(),
            () = self.api.view.becomes(Availability::Unavailable) => errors::stopped(),
            () = self.api.view.becomes(Availability::Isolated), if requires_leader => {
                errors::no_leader()
            }
        }
    }

    /// Resolves a while after the caller has lost its log-in, or has never had one.
    async fn logged_out(&self) -> Error {
        let (auth, caller) = (&self.api.auth, &self.context.caller);
        if auth.require_login(caller).is_err() {
            sleep(ANONYMOUS_STREAM_TIMEOUT).await;
            return auth.ended(caller).await;
        }
        let error = auth.ended(caller).await;
        sleep(ENDED_STREAM_TIMEOUT).await;
        error
    }

    /// Answers `request` with the responses of `produce`, which runs until it returns, the client
    /// goes away, or the call is [interrupted](Self::interrupted).
    ///
    /// The producer is a task, because the response is not polled while its client does not read.
    pub(super) fn respond_with_stream<R, T, F>(
        &self,
        request: tonic::Request<R>,
        produce: impl FnOnce(Self, R, Outbox) -> F,
    ) -> Answer<BoxStream<T>>
    where
        T: prost::Message + 'static,
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let requires_leader = requires_leader(request.metadata().as_ref());
        let (sender, mut receiver) = mpsc::channel(STREAM_CAPACITY);
        let outbox = Outbox(sender.clone(), self.context.clone());
        let producing = Box::pin(produce(self.clone(), request.into_inner(), outbox));
        let backend = self.clone();
        tokio::spawn(async move {
            let producing = turns::run(|| backend.context.account().clone(), producing);
            let result = tokio::select! {
                result = producing => result.map_err(errors::from_transport),
                status = backend.interrupted(requires_leader) => Err(status),
                error = backend.logged_out() => Err(errors::status(error)),
                () = sender.closed() => Ok(()),
            };
            if let Err(status) = result {
                let _ = sender.send(Err(status)).await;
            }
        });
        let responses = stream::poll_fn(move |context| receiver.poll_recv(context));
        Ok(EncodedBody::response(Box::pin(stream::empty()), responses))
    }
}
