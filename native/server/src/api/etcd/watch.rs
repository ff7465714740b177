//! The Watch service. Each gRPC stream is one watch stream of the store.
//!
//! The store sends changes only as fast as they are taken from it, and they are taken only as fast
//! as the client reads. The store may split a revision over responses, which etcd's clients do not
//! expect, so its pieces are encoded into one message.

use super::backend::{Answer, Backend, Outbox};
use super::framing::Encoded;
use super::{convert, errors, items};
use crate::budget::Charge;
use crate::budget::turns::pause_if_due;
use crate::inbox::{WatchStream, Watched};
use futures_util::FutureExt as _;
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::store::watch::{KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_etcd_api::etcdserverpb::watch_create_request::FilterType;
use raft_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_etcd_api::etcdserverpb::{self as pb, watch_server};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::codegen::BoxStream;
use tonic::{Request, Status, Streaming};

/// The ID in a response that is not about one existing watch. It is -1 on the wire.
const NO_WATCH: WatchId = WatchId::MAX;

/// How many compacted watches a stream remembers, in order to confirm their cancellation.
const COMPACTED_MAX: usize = 1_024;

#[tonic::async_trait]
impl watch_server::Watch for Backend {
    type WatchStream = BoxStream<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Answer<Self::WatchStream> {
        self.respond_with_stream(request, |backend, requests, outbox| async move {
            let store = backend.api.watch(&backend.context).await;
            let (watches, compacted) = (BTreeMap::new(), BTreeSet::new());
            let pending = None;
            let session =
                Session { backend, store, outbox, watches, compacted, next_id: 0, pending };
            session.run(requests).await
        })
    }
}

/// The state of one stream.
struct Session {
    backend: Backend,
    store: WatchStream,
    outbox: Outbox,
    watches: BTreeMap<WatchId, WatchState>,
    /// The watches that a compaction has ended and that the client has not canceled yet.
    compacted: BTreeSet<WatchId>,
    /// The lowest ID that the server has not yet chosen or skipped.
    next_id: WatchId,
    /// The request that the store has yet to answer. The next one is not read until then, because
    /// its ID and its response can depend on the answer.
    pending: Option<Pending>,
}

enum Pending {
    Create { state: WatchState, is_range_empty: bool },
    Cancel,
}

struct WatchState {
    wants_progress: bool,
    allows_fragments: bool,
    /// Whether the watch has had events in the current progress interval.
    is_active: bool,
    /// Whether a progress report has been requested and has not arrived.
    awaits_progress: bool,
    /// The fragments so far of a revision that continues, and the charge for all of it.
    joined: Option<(Vec<Encoded>, Option<Charge>)>,
}

impl Session {
    async fn run(mut self, mut requests: Streaming<pb::WatchRequest>) -> Result<(), Status> {
        let interval = self.backend.api.watch_progress_interval;
        let mut ticks = interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The watches continue after the client has closed its half of the stream.
        let mut is_half_closed = false;
        loop {
            tokio::select! {
                response = self.store.receive() => self.on_response(response).await?,
                request = requests.message(), if !is_half_closed && self.pending.is_none() => {
                    match request? {
                        Some(request) => self.on_request(request).await?,
                        None => is_half_closed = true,
                    }
                    // This keeps progress reports from piling up.
                    for _ in 0..self.store.backlog() {
                        let response = self.store.receive().await;
                        self.on_response(response).await?;
                    }
                }
                _ = ticks.tick() => self.request_progress_of_idle_watches().await?,
            }
        }
    }

    async fn on_request(&mut self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(&create).await?,
            Some(RequestUnion::CancelRequest(cancel)) => {
                let id = cancel.watch_id.cast_unsigned();
                // An unknown ID gets no response.
                if self.watches.contains_key(&id) || self.compacted.contains(&id) {
                    self.pending = Some(Pending::Cancel);
                    self.store.send(WatchRequest::Cancel { id }).await.map_err(errors::status)?;
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.store
                    .send(WatchRequest::Progress { id: None })
                    .await
                    .map_err(errors::status)?;
            }
            None => {}
        }
        Ok(())
    }

    async fn create(&mut self, request: &pb::WatchCreateRequest) -> Result<(), Status> {
        if request.start_revision < 0 {
            return self.refuse("etcdserver: mvcc: required revision has been compacted").await;
        }
        let key = if request.key.is_empty() { &[0][..] } else { &request.key[..] };
        let watch = Watch {
            keys: convert::keys(key, &request.range_end)?,
            from_revision: convert::revision(request.start_revision),
            previous: request.prev_kv,
            no_puts: request.filters().any(|filter| filter == FilterType::Noput),
            no_deletes: request.filters().any(|filter| filter == FilterType::Nodelete),
        };
        let is_range_empty = watch.keys.is_empty();
        // The store rejects an empty range too. Asking it keeps the refusal behind the responses to
        // earlier progress requests.
        let id = match request.watch_id.cast_unsigned() {
            0 if !is_range_empty => self.choose_id(),
            id => id,
        };
        let state = WatchState {
            wants_progress: request.progress_notify,
            allows_fragments: request.fragment,
            is_active: false,
            awaits_progress: false,
            joined: None,
        };
        self.pending = Some(Pending::Create { state, is_range_empty });
        match self.store.send(WatchRequest::Create { id, watch }).await {
            Ok(()) => Ok(()),
            Err(error) => self.on_rejected(error).await,
        }
    }

    fn choose_id(&mut self) -> WatchId {
        loop {
            let id = self.next_id;
            self.next_id += 1;
            if !self.watches.contains_key(&id) && !self.compacted.contains(&id) {
                return id;
            }
        }
    }

    async fn request_progress_of_idle_watches(&mut self) -> Result<(), Status> {
        // Reports must not pile up for a slow client. But the store drops some requests, so they
        // are repeated once no response is waiting.
        let waiting = self.store.receive().now_or_never();
        for (id, state) in &mut self.watches {
            let is_idle = !mem::take(&mut state.is_active);
            if is_idle && state.wants_progress && (!state.awaits_progress || waiting.is_none()) {
                state.awaits_progress = true;
                self.store
                    .send(WatchRequest::Progress { id: Some(*id) })
                    .await
                    .map_err(errors::status)?;
            }
        }
        match waiting {
            Some(response) => self.on_response(response).await,
            None => Ok(()),
        }
    }

    async fn on_response(&mut self, response: Option<Watched>) -> Result<(), Status> {
        let (WatchResponse { revision, event }, charge) = response.ok_or_else(errors::stopped)?;
        let response = match event {
            WatchEvent::Changes { id, changes, partial } => {
                return self.on_changes(id, changes, (!partial).then_some(revision), charge).await;
            }
            // Clients treat a cancellation as final, but reopen a failed stream at another node.
            WatchEvent::Ended { error, .. } if error.is_retriable() => {
                return Err(Status::unavailable(error.to_string()));
            }
            WatchEvent::Rejected { error, .. } => return self.on_rejected(error).await,
            WatchEvent::Created { id } => {
                if let Some(Pending::Create { state, .. }) = self.pending.take() {
                    self.compacted.remove(&id);
                    self.watches.insert(id, state);
                }
                pb::WatchResponse { created: true, ..self.response(id, revision) }
            }
            WatchEvent::Progress { id } => {
                if let Some(state) = id.and_then(|id| self.watches.get_mut(&id)) {
                    state.awaits_progress = false;
                }
                self.response(id.unwrap_or(NO_WATCH), revision)
            }
            WatchEvent::Compacted { id, compact_revision } => {
                self.watches.remove(&id);
                if self.compacted.len() >= COMPACTED_MAX {
                    self.compacted.pop_first();
                }
                self.compacted.insert(id);
                let compact_revision = compact_revision.0.cast_signed();
                let response = self.response(id, Revision(0));
                pb::WatchResponse { canceled: true, compact_revision, ..response }
            }
            WatchEvent::Ended { id, error } => {
                self.watches.remove(&id);
                let cancel_reason = errors::cancel_reason(error);
                pb::WatchResponse { canceled: true, cancel_reason, ..self.response(id, revision) }
            }
            WatchEvent::Canceled { id } => {
                self.pending = None;
                self.watches.remove(&id);
                self.compacted.remove(&id);
                pb::WatchResponse { canceled: true, ..self.response(id, revision) }
            }
        };
        self.outbox.send(response).await
    }

    async fn on_rejected(&mut self, error: Error) -> Result<(), Status> {
        match (self.pending.take(), error) {
            (_, error @ Error::Auth { .. }) => self.refuse(&errors::cancel_reason(error)).await,
            (Some(Pending::Create { is_range_empty: true, .. }), _) => {
                self.refuse("mvcc: watcher range is empty").await
            }
            (_, Error::Invalid { .. }) => {
                self.refuse("mvcc: duplicate watch ID provided on the WatchStream").await
            }
            // Clients treat a refusal as final, but reopen a stream that failed, at another node.
            (_, error)
                if error.is_retriable()
                    && (self.watches.is_empty() || !matches!(error, Error::Overloaded { .. })) =>
            {
                Err(Status::unavailable(error.to_string()))
            }
            (_, error) => self.refuse(errors::status(error).message()).await,
        }
    }

    async fn refuse(&self, reason: &str) -> Result<(), Status> {
        let refusal = pb::WatchResponse {
            header: self.backend.current_header(),
            watch_id: NO_WATCH.cast_signed(),
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..pb::WatchResponse::default()
        };
        self.outbox.send(refusal).await
    }

    /// Encodes `changes`, and sends them with the node's `revision` unless more pieces follow.
    async fn on_changes(
        &mut self,
        id: WatchId,
        changes: Vec<Arc<KeyChange>>,
        revision: Option<Revision>,
        charge: Option<Charge>,
    ) -> Result<(), Status> {
        let Some(state) = self.watches.get_mut(&id) else { return Ok(()) };
        state.is_active = true;
        let (mut fragments, mut charge) = state.joined.take().unwrap_or((Vec::new(), charge));
        for change in changes {
            items::append_event(&mut fragments, &change, state.allows_fragments);
        }
        pause_if_due().await;
        let Some(revision) = revision else {
            state.joined = Some((fragments, charge));
            return Ok(());
        };
        // A client expects the fragments of one response without other responses in between.
        for (following, mut encoded) in (0..fragments.len()).rev().zip(fragments) {
            let fragment = following > 0;
            encoded.push_fields(&pb::WatchResponse { fragment, ..self.response(id, revision) });
            self.outbox.send_encoded(encoded, charge.take_if(|_| !fragment)).await?;
        }
        Ok(())
    }

    fn response(&self, id: WatchId, revision: Revision) -> pb::WatchResponse {
        let header = self.backend.header(revision);
        pb::WatchResponse { header, watch_id: id.cast_signed(), ..pb::WatchResponse::default() }
    }
}
