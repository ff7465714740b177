//! The Watch service. Each gRPC stream is one watch stream of the store.
//!
//! The store sends changes only as fast as they are taken from it, and they are taken only as fast
//! as the client reads. The store may split a revision over responses, which etcd's clients do not
//! expect, so its pieces are encoded into one message. A large one is sent while its pieces arrive,
//! so a revision of any size takes no more memory than the stream's window.

use super::backend::{Answer, Backend, Outbox};
use super::framing::{Encoded, Part};
use super::{convert, errors, items};
use crate::budget::Charge;
use crate::budget::turns::pause_if_due;
use crate::inbox::{WatchStream, Watched};
use futures_util::FutureExt as _;
use raft_kv_etcd_api::etcdserverpb::watch_create_request::FilterType;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::{self as pb, watch_server};
use raft_kv_protocol::api::{KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::codegen::BoxStream;
use tonic::{Request, Status, Streaming};

/// The ID in a response that is not about one existing watch. It is -1 on the wire.
const NO_WATCH: WatchId = WatchId::MAX;

/// How many compacted watches a stream remembers, in order to confirm their cancellation.
const COMPACTED_MAX: usize = 1_024;

/// The most bytes of events in one message. gRPC's clients accept messages below 2 GiB.
const MESSAGE_BYTES_MAX: usize = 2_047 << 20;

/// Some changes of a watch, with their charge.
type Piece = (Vec<Arc<KeyChange>>, Option<Charge>);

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
            let (pending, postponed) = (VecDeque::new(), VecDeque::new());
            let call = WatchCall {
                backend,
                store,
                outbox,
                watches,
                compacted,
                next_id: 0,
                pending,
                postponed,
            };
            call.run(requests).await
        })
    }
}

/// The state of one stream.
struct WatchCall {
    backend: Backend,
    store: WatchStream,
    outbox: Outbox,
    watches: BTreeMap<WatchId, WatchState>,
    /// The watches that a compaction has ended and that the client has not canceled yet.
    compacted: BTreeSet<WatchId>,
    /// The lowest ID that the server has not yet chosen or skipped.
    next_id: WatchId,
    /// The requests that the store has yet to answer, in order. No two are about one ID.
    pending: VecDeque<(WatchId, Pending)>,
    /// The responses that have arrived between the pieces of a revision. None has changes.
    postponed: VecDeque<Watched>,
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
}

impl WatchCall {
    async fn run(mut self, mut requests: Streaming<pb::WatchRequest>) -> Result<(), Status> {
        let interval = self.backend.api.settings.options.watch_progress_interval;
        let mut ticks = interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The watches continue after the client has closed its half of the stream.
        let mut is_half_closed = false;
        loop {
            tokio::select! {
                response = self.store.receive() => self.on_response(response).await?,
                request = requests.message(), if !is_half_closed => {
                    match request? {
                        Some(request) => self.on_request(request).await?,
                        None => is_half_closed = true,
                    }
                    // This keeps progress reports from piling up.
                    let mut backlog = 0..self.store.backlog();
                    while backlog.next().is_some() && self.store.backlog() > 0 {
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
                self.await_answer_about(id).await?;
                // An unknown ID gets no response.
                if self.watches.contains_key(&id) || self.compacted.contains(&id) {
                    self.pending.push_back((id, Pending::Cancel));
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
            self.await_all_answers().await?;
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
            0 if !is_range_empty => self.choose_id().await?,
            id => id,
        };
        self.await_answer_about(id).await?;
        let state = WatchState {
            wants_progress: request.progress_notify,
            allows_fragments: request.fragment,
            is_active: false,
            awaits_progress: false,
        };
        if let Err(error) = self.store.send(WatchRequest::Create { id, watch }).await {
            self.await_all_answers().await?;
            return self.on_rejected(is_range_empty, error).await;
        }
        self.pending.push_back((id, Pending::Create { state, is_range_empty }));
        Ok(())
    }

    async fn choose_id(&mut self) -> Result<WatchId, Status> {
        loop {
            let id = self.next_id;
            self.next_id += 1;
            self.await_answer_about(id).await?;
            if !self.watches.contains_key(&id) && !self.compacted.contains(&id) {
                return Ok(id);
            }
        }
    }

    /// Waits until it is known whether a watch has this ID.
    async fn await_answer_about(&mut self, id: WatchId) -> Result<(), Status> {
        if self.pending.iter().any(|(pending, _)| *pending == id) {
            self.await_all_answers().await?;
        }
        Ok(())
    }

    /// Clients match responses to requests by their order, so a refusal must not overtake any.
    async fn await_all_answers(&mut self) -> Result<(), Status> {
        while !self.pending.is_empty() {
            let response = self.store.receive().await;
            Box::pin(self.on_response(response)).await?;
        }
        Ok(())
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
        let mut next = Some(response.ok_or_else(errors::stopped)?);
        while let Some(response) = next {
            self.forward(response).await?;
            next = self.postponed.pop_front();
        }
        Ok(())
    }

    async fn forward(
        &mut self,
        (WatchResponse { revision, event }, charge): Watched,
    ) -> Result<(), Status> {
        let response = match event {
            WatchEvent::Changes { id, changes, partial } => {
                let Some(state) = self.watches.get_mut(&id) else { return Ok(()) };
                state.is_active = true;
                return if self.backend.context.format.joins(self.store.revision_bytes) {
                    self.join(id, revision, (changes, charge), partial).await
                } else {
                    Box::pin(self.stream(id, revision, (changes, charge))).await
                };
            }
            // Clients treat a cancellation as final, but reopen a failed stream at another node.
            WatchEvent::Ended { error, .. } if error.is_retriable() => {
                return Err(Status::unavailable(error.to_string()));
            }
            // Turning authentication off ends all log-ins, and a reopened stream needs none.
            WatchEvent::Ended { error: Error::Auth { .. }, .. }
                if !self.backend.api.auth.users().is_enabled() =>
            {
                return Err(Status::unavailable("authentication was turned off; watch again"));
            }
            WatchEvent::Rejected { error, .. } => {
                let is_range_empty = matches!(
                    self.pending.pop_front(),
                    Some((_, Pending::Create { is_range_empty: true, .. }))
                );
                return self.on_rejected(is_range_empty, error).await;
            }
            WatchEvent::Created { id } => {
                if let Some((_, Pending::Create { state, .. })) = self.pending.pop_front() {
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
                // Earlier events may be undelivered, so no revision is safe to resume after.
                pb::WatchResponse {
                    canceled: true,
                    cancel_reason,
                    ..self.response(id, Revision(0))
                }
            }
            WatchEvent::Canceled { id } => {
                self.pending.pop_front();
                self.watches.remove(&id);
                self.compacted.remove(&id);
                pb::WatchResponse { canceled: true, ..self.response(id, revision) }
            }
        };
        self.outbox.send(response).await
    }

    async fn on_rejected(&mut self, is_range_empty: bool, error: Error) -> Result<(), Status> {
        match error {
            Error::Auth { .. } => self.refuse(&errors::cancel_reason(error)).await,
            _ if is_range_empty => self.refuse("mvcc: watcher range is empty").await,
            Error::Invalid { .. } => {
                self.refuse("mvcc: duplicate watch ID provided on the WatchStream").await
            }
            // Clients treat a refusal as final, but reopen a stream that failed, at another node.
            _ if error.is_retriable()
                && (self.watches.is_empty() || !matches!(error, Error::Overloaded { .. })) =>
            {
                Err(Status::unavailable(error.to_string()))
            }
            _ => self.refuse(errors::status(error).message()).await,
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

    /// Waits for the next piece of a revision, and returns whether more follow. Returns `None` if
    /// the watch has ended instead.
    async fn next_piece(&mut self, id: WatchId) -> Result<Option<(Piece, bool)>, Status> {
        loop {
            let (response, charge) = self.store.receive().await.ok_or_else(errors::stopped)?;
            let has_ended = match response.event {
                WatchEvent::Changes { changes, partial, .. } => {
                    return Ok(Some(((changes, charge), partial)));
                }
                WatchEvent::Created { .. }
                | WatchEvent::Rejected { .. }
                | WatchEvent::Progress { .. } => false,
                ref event => event.id() == Some(id),
            };
            self.postponed.push_back((response, charge));
            if has_ended {
                return Ok(None);
            }
        }
    }

    async fn encode(
        &self,
        id: WatchId,
        changes: Vec<Arc<KeyChange>>,
        fragments: &mut Vec<Encoded>,
    ) {
        let allows_fragments = self.watches[&id].allows_fragments;
        changes.into_iter().for_each(|it| items::append_event(fragments, &it, allows_fragments));
        pause_if_due().await;
    }

    /// Sends a response once all its pieces are here. The charge of the first covers them all.
    async fn join(
        &mut self,
        id: WatchId,
        revision: Revision,
        (changes, charge): Piece,
        mut continues: bool,
    ) -> Result<(), Status> {
        let mut fragments = Vec::new();
        self.encode(id, changes, &mut fragments).await;
        while continues {
            let Some(((changes, _charge), partial)) = self.next_piece(id).await? else {
                return Ok(());
            };
            self.encode(id, changes, &mut fragments).await;
            continues = partial;
        }
        self.send_fragments(self.response(id, revision), fragments, charge).await
    }

    /// Sends each piece of a revision as it arrives: as fragments, or as parts of one message.
    async fn stream(
        &mut self,
        id: WatchId,
        revision: Revision,
        first: Piece,
    ) -> Result<(), Status> {
        // The cancellation would cut off the message.
        if self.pending.iter().any(|it| matches!(it, (of, Pending::Cancel) if *of == id)) {
            self.watches.remove(&id);
            return Ok(());
        }
        let (head, mut remaining) = (self.response(id, revision), self.store.revision_bytes);
        let allows_fragments = self.watches[&id].allows_fragments;
        if !allows_fragments {
            if remaining > MESSAGE_BYTES_MAX {
                let reason = "a revision exceeds gRPC's largest message; watch with `fragment`";
                return Err(Status::resource_exhausted(reason));
            }
            let mut start = Encoded::of(&head);
            start.part = Part::First { following: remaining };
            self.outbox.send_encoded(start, None).await?;
        }
        let mut next = Some((first, true));
        while let Some(((changes, charge), continues)) = next {
            let mut fragments = Vec::new();
            self.encode(id, changes, &mut fragments).await;
            let left = remaining.checked_sub(fragments.iter().map(Encoded::len).sum());
            let Some(left) = left.filter(|left| continues || *left == 0) else { break };
            remaining = left;
            if allows_fragments {
                let head = pb::WatchResponse { fragment: remaining > 0, ..head.clone() };
                self.send_fragments(head, fragments, charge).await?;
            } else if let Some(mut encoded) = fragments.pop() {
                encoded.part = Part::Later;
                self.outbox.send_encoded(encoded, charge).await?;
            }
            next = if continues { self.next_piece(id).await? } else { None };
        }
        if remaining > 0 {
            // The client discards what it has of the revision, and learns the reason on resuming.
            return Err(Status::unavailable("a watch has ended within a revision; resume it"));
        }
        Ok(())
    }

    /// Sends each of `fragments` as a message with the fields of `head`.
    async fn send_fragments(
        &self,
        head: pb::WatchResponse,
        fragments: Vec<Encoded>,
        mut charge: Option<Charge>,
    ) -> Result<(), Status> {
        for (following, mut encoded) in (0..fragments.len()).rev().zip(fragments) {
            let fragment = head.fragment || following > 0;
            encoded.push_fields(&pb::WatchResponse { fragment, ..head.clone() });
            self.outbox.send_encoded(encoded, charge.take_if(|_| following == 0)).await?;
        }
        Ok(())
    }

    fn response(&self, id: WatchId, revision: Revision) -> pb::WatchResponse {
        let header = self.backend.header_in(self.backend.applied_term(), revision);
        pb::WatchResponse { header, watch_id: id.cast_signed(), ..pb::WatchResponse::default() }
    }
}
