//! `/v1/watch/{key}`: changes as server-sent events (HTML Living Standard §9.2).
//!
//! Each event is one whole revision, and has that revision as its ID. A client discards an event
//! that lacks the final blank line, so a large revision can be sent in pieces without buffering it,
//! and a client that resumes with `Last-Event-ID` neither misses nor repeats a change.
//!
//! A node that is cut off from the quorum ends its watches, because they would look merely quiet.

use crate::api::Api;
use crate::api::http::query::Query;
use crate::api::http::response::{HttpResponse, content};
use crate::budget::Charge;
use crate::inbox::{CallContext, WatchStream};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use hyper::http::request::Parts;
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::api::{
    KeyRange, Range, Read, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_replica::Availability;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;

/// The only watch on each stream.
const ID: WatchId = 0;

/// A quiet watch reports its progress this often. That keeps proxies from closing the connection,
/// and keeps the client's last event ID ahead of compaction.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Starts a watch and responds with its events.
pub(super) async fn serve(
    api: &Api,
    context: &CallContext,
    key: Bytes,
    head: &Parts,
) -> Result<HttpResponse, Error> {
    let mut query = Query::parse(&head.uri)?;
    let keys = if query.flag("prefix")? { KeyRange::Prefix(key) } else { KeyRange::Key(key) };
    let (requested, previous) = (query.revision("from_revision")?, query.flag("previous")?);
    query.finish()?;
    // A browser reconnects to the same URL, so the header overrides the parameter.
    let from_revision = last_event_id(head)?.map(Revision::next).or(requested);
    check_retained(api, context, &keys, from_revision).await?;

    let mut watch = api.watch(context).await;
    let settings = Watch { from_revision, previous, ..Watch::new(keys) };
    watch.send(WatchRequest::Create { id: ID, watch: settings }).await?;
    let start = match watch.receive().await.map(|(response, _)| response) {
        Some(WatchResponse { revision, event: WatchEvent::Created { .. } }) => {
            from_revision.map_or(revision, Revision::prev)
        }
        Some(WatchResponse { event: WatchEvent::Rejected { error, .. }, .. }) => return Err(error),
        _ => return Err(Error::NotLeader { hint: None }),
    };
    let first = stream::iter([progress(start)]);
    let view = api.view.clone();
    let isolated = Box::pin(async move { view.becomes(Availability::Isolated).await });
    let state = (watch, Encoder::default(), isolated, None);
    let rest = stream::unfold(state, |(mut watch, mut encoder, mut isolated, sent)| async move {
        drop(sent);
        let (text, charge) = next_text(&mut watch, &mut encoder, &mut isolated).await?;
        Some((text, (watch, encoder, isolated, charge)))
    });
    let limits = api.limits.clone();
    let events = first.chain(rest).take_until(async move { limits.shutting_down().await });
    Ok(content("text/event-stream", Body::from_stream(events.map(Ok::<_, Infallible>))))
}

fn last_event_id(head: &Parts) -> Result<Option<Revision>, Error> {
    let Some(value) = head.headers.get("last-event-id") else { return Ok(None) };
    let revision = value.to_str().ok().and_then(|text| text.parse().ok());
    let malformed = || invalid("Last-Event-ID is not a revision; send the id of the last event");
    revision.map(|revision| Some(Revision(revision))).ok_or_else(malformed)
}

/// Fails if `revision` is compacted. Only an error status stops a browser from reconnecting.
async fn check_retained(
    api: &Api,
    context: &CallContext,
    keys: &KeyRange,
    revision: Option<Revision>,
) -> Result<(), Error> {
    // The caller may be allowed to read only the keys that it watches.
    let key = if keys.start().is_empty() { "\0".into() } else { keys.start().clone() };
    let range = Range { revision, count_only: true, ..Range::new(KeyRange::Key(key)) };
    let (read, consistency) = (Read::Range(range), Consistency::Local);
    match api.call(context, Request::Read { read, consistency }).await {
        Ok(_) | Err(Error::FutureRevision { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits for the next piece of the response. Returns `None` at its end.
async fn next_text(
    watch: &mut WatchStream,
    encoder: &mut Encoder,
    isolated: &mut (impl Future<Output = ()> + Unpin),
) -> Option<(String, Option<Charge>)> {
    while !encoder.has_ended {
        let received = tokio::select! {
            // The changes that the node already has come first.
            biased;
            received = timeout(PROGRESS_INTERVAL, watch.receive()) => received,
            () = &mut *isolated => {
                let message = "the node has no leader, so changes may be missing; resume at \
                               another node with Last-Event-ID";
                let data = serde_json::json!({ "message": message });
                return Some((encoder.end("no_leader", &data), None));
            }
        };
        let Ok(received) = received else {
            watch.send(WatchRequest::Progress { id: Some(ID) }).await.ok()?;
            continue;
        };
        let (text, charge) = match received? {
            (response, None) => (encoder.encode(response), None),
            (response, Some(charge)) => {
                let mut moved = std::mem::take(encoder);
                let converting = charge.convert(move || (moved.encode(response), moved));
                let ((text, moved), mut charge) = converting.await.ok()?;
                *encoder = moved;
                charge.shrink_to(text.capacity());
                (text, Some(charge))
            }
        };
        if !text.is_empty() {
            return Some((text, charge));
        }
    }
    None
}

fn progress(revision: Revision) -> String {
    format!("event: progress\nid: {revision}\ndata: {{\"revision\":{revision}}}\n\n")
}

/// Turns watch responses into the text of events.
#[derive(Debug, Default)]
struct Encoder {
    /// The revision whose event has been started but not ended.
    open: Option<Revision>,
    has_ended: bool,
}

impl Encoder {
    fn encode(&mut self, WatchResponse { revision, event }: WatchResponse) -> String {
        let mut text = String::new();
        match event {
            WatchEvent::Changes { changes, partial, .. } => {
                for change in changes {
                    let revision = change.item.mod_revision;
                    if self.open == Some(revision) {
                        text.push(',');
                    } else {
                        self.end_event(&mut text);
                        self.open = Some(revision);
                        text += &format!("data: {{\"revision\":{revision},\"changes\":[");
                    }
                    text += &raft_kv_net::json::encode(&change);
                }
                if !partial {
                    self.end_event(&mut text);
                }
            }
            WatchEvent::Progress { .. } if self.open.is_none() => text = progress(revision),
            WatchEvent::Ended { error, .. } => {
                let data =
                    serde_json::json!({ "code": error.code(), "message": error.to_string() });
                let name = match error {
                    Error::TooLarge { .. } => "too_large",
                    _ if error.is_retriable() => "unavailable",
                    _ => "denied",
                };
                text = self.end(name, &data);
            }
            WatchEvent::Compacted { compact_revision, .. } => {
                let message = Error::Compacted { compact_revision }.to_string();
                let data =
                    serde_json::json!({ "compact_revision": compact_revision, "message": message });
                text = self.end("compacted", &data);
            }
            _ => {}
        }
        text.shrink_to_fit();
        text
    }

    /// Ends the watch with an event that gives the reason. If an event is open, it must stay
    /// incomplete, and the client learns the reason when it resumes.
    fn end(&mut self, name: &str, data: &serde_json::Value) -> String {
        self.has_ended = true;
        if self.open.is_some() { String::new() } else { format!("event: {name}\ndata: {data}\n\n") }
    }

    /// The ID comes last, for clients that record it before the event is complete.
    fn end_event(&mut self, text: &mut String) {
        if let Some(revision) = self.open.take() {
            *text += &format!("]}}\nid: {revision}\n\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Item, KeyChange};
    use std::sync::Arc;

    fn changes(revisions: &[u64], partial: bool) -> WatchEvent {
        let change = |revision: &u64| {
            let item = Item {
                key: "k".into(),
                value: None,
                create_revision: Revision(0),
                mod_revision: Revision(*revision),
                version: 0,
                lease: None,
            };
            Arc::new(KeyChange { item, previous: None })
        };
        WatchEvent::Changes { id: ID, changes: revisions.iter().map(change).collect(), partial }
    }

    /// The ID and the number of changes of each event that a client would dispatch.
    fn dispatched(events: Vec<WatchEvent>) -> Vec<(u64, usize)> {
        let mut encoder = Encoder::default();
        let encode = |event| encoder.encode(WatchResponse { revision: Revision(1), event });
        let text: String = events.into_iter().map(encode).collect();
        let complete = text.split_inclusive("\n\n").filter_map(|event| event.strip_suffix("\n\n"));
        let parse = |event: &str| {
            let (data, id) = event.strip_prefix("data: ").unwrap().split_once("\nid: ").unwrap();
            let data: serde_json::Value = serde_json::from_str(data).unwrap();
            (id.parse().unwrap(), data["changes"].as_array().unwrap().len())
        };
        complete.map(parse).collect()
    }

    #[test]
    fn revision_in_several_responses_is_one_event() {
        let progress = WatchEvent::Progress { id: Some(ID) };
        let events =
            vec![changes(&[2, 3], true), progress, changes(&[3, 4], true), changes(&[], false)];
        assert_eq!(dispatched(events), [(2, 1), (3, 2), (4, 1)]);
    }

    #[test]
    fn revision_that_is_cut_off_by_compaction_is_never_dispatched() {
        let compacted = WatchEvent::Compacted { id: ID, compact_revision: Revision(9) };
        assert_eq!(dispatched(vec![changes(&[2, 3], true), compacted]), [(2, 1)]);
    }
}
