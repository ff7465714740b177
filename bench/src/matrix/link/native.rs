//! Our own protocol, through a bare WebSocket or the Rust client.

use super::feed::{Feed, Update};
use super::socket::Socket;
use super::target::Target;
use super::translate;
use crate::calls::TIMEOUT;
use crate::matrix::Result;
use crate::matrix::call::{Call, ELECTION, LOCK};
use crate::matrix::feature::Interface;
use crate::matrix::rpc::Rpc;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use raft_kv_client::{
    Client, ConnectOptions, KeyRange, Lease, LeaseId, Login, Range, RangeResult, Read, Reply,
    Request, Secret, Watcher,
};
use raft_kv_etcd_api::etcdserverpb::WatchCreateRequest;
use raft_kv_protocol::api::{WatchEvent, WatchRequest};
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::wire::Frame;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A client of raft-kv.
pub(super) enum Native {
    Socket(Socket),
    /// A lock needs a lease that the client renews. `leases` keeps them for the next lock.
    Client {
        client: Client,
        leases: RefCell<BTreeMap<i64, Lease>>,
    },
}

pub(super) fn offers(interface: Interface, call: &Call) -> bool {
    let is_client = interface == Interface::Rust;
    match call {
        Call::Rpc(Rpc::Snapshot(_)) | Call::Lock(_) | Call::Campaign(_) | Call::Observe => {
            is_client
        }
        Call::Rpc(rpc) => translate::request(rpc).is_some(),
        Call::Watch(_) | Call::Receive => true,
        Call::Cancel => !is_client,
        Call::Page { .. } | Call::Tool { .. } | Call::Nodes(_) => false,
    }
}

impl Native {
    pub(super) async fn socket(target: &Target) -> Result<Self> {
        Ok(Self::Socket(Socket::open(&target.address, &options(target)).await?))
    }

    pub(super) fn client(target: &Target) -> Self {
        let client = Client::new(vec![target.address.clone()], TIMEOUT);
        Self::Client { client: client.with_options(options(target)), leases: RefCell::default() }
    }

    pub(super) async fn count(&self, call: &Call) -> Result<usize> {
        match (self, call) {
            (Self::Client { client, .. }, Call::Rpc(Rpc::Snapshot(_))) => {
                let (mut download, mut bytes) = (client.backup().await?, 0);
                loop {
                    let chunk = download.next().await?;
                    bytes += chunk.data.len();
                    if chunk.remaining_bytes == 0 {
                        return Ok(bytes);
                    }
                }
            }
            (Self::Client { client, leases }, Call::Lock(id) | Call::Campaign(id)) => {
                let known = leases.borrow_mut().remove(id);
                let lease = match known {
                    Some(lease) => lease,
                    None => client.adopt_lease(LeaseId(*id as u64)).await?,
                };
                let held = match call {
                    Call::Lock(_) => client.lock(LOCK, &lease).await?,
                    _ => client.campaign(ELECTION, "1", &lease).await?,
                };
                held.release().await?;
                leases.borrow_mut().insert(*id, lease);
                Ok(1)
            }
            (_, Call::Rpc(rpc)) => {
                let request = translate::request(rpc).ok_or("our protocol has no such call")?;
                match pages(&request) {
                    Some(pages) => self.list(pages).await,
                    None => Ok(translate::count(rpc, self.request(request).await?)),
                }
            }
            _ => Err("our protocol has no such call".into()),
        }
    }

    pub(super) async fn watch(&self, watches: &[WatchCreateRequest]) -> Result<Feed> {
        let (count, watches) = (watches.len(), watches.iter().map(translate::watch));
        let socket = match self {
            Self::Socket(socket) => socket,
            Self::Client { client, .. } => {
                let updates = |watcher: Watcher| {
                    let next = async |mut watcher: Watcher| {
                        Ok(Some((Update::Events(watcher.next().await?.len()), watcher)))
                    };
                    stream::try_unfold(watcher, next).boxed_local()
                };
                let watchers = try_join_all(watches.map(|watch| client.watch(watch))).await?;
                return Ok(Feed::new(
                    stream::select_all(watchers.into_iter().map(updates)),
                    0,
                    None,
                ));
            }
        };
        let mut events = socket.events.take().ok_or("a WebSocket has one stream of watches")?;
        let frames = socket.frames.clone();
        // If the connection has closed, its events end.
        let send = move |request| drop(frames.send(Frame::Watch(request)));
        (1..).zip(watches).for_each(|(id, watch)| send(WatchRequest::Create { id, watch }));
        let updates = stream::poll_fn(move |cx| events.poll_recv(cx)).map(|event| match event {
            WatchEvent::Created { .. } => Ok(Update::Created),
            WatchEvent::Canceled { .. } => Ok(Update::Canceled),
            WatchEvent::Changes { changes, .. } => Ok(Update::Events(changes.len())),
            WatchEvent::Progress { .. } => Ok(Update::Events(0)),
            ended => Err(format!("a watch has ended: {ended:?}").into()),
        });
        Ok(Feed::new(updates, count, Some(Box::new(move |id| send(WatchRequest::Cancel { id })))))
    }

    pub(super) fn observe(&self) -> Result<Feed> {
        let Self::Client { client, .. } = self else { return Err("no observers".into()) };
        let leaders = stream::try_unfold(client.observe(ELECTION), async |mut observer| {
            Ok(Some((Update::Events(observer.next().await?.is_some().into()), observer)))
        });
        Ok(Feed::new(leaders, 0, None))
    }

    async fn list(&self, mut pages: Pages) -> Result<usize> {
        let mut keys = 0;
        while let Some(range) = pages.next_read() {
            let page = RangeResult::try_from(self.request(Read::Range(range).into()).await?)?;
            keys += pages.on_page(page).items.len();
        }
        Ok(keys)
    }

    async fn request(&self, request: Request) -> Result<Reply> {
        match self {
            Self::Socket(socket) => socket.request(request).await,
            Self::Client { client, .. } => Ok(client.request(request).await?),
        }
    }
}

/// The pages of a read that may not fit into one frame. They are those of [`Client::list`].
fn pages(request: &Request) -> Option<Pages> {
    let Request::Read { read: Read::Range(range), .. } = request else { return None };
    if range.limit.is_some() || range.count_only || matches!(range.keys, KeyRange::Key(_)) {
        return None;
    }
    Pages::new(Range { skip_count: true, ..range.clone() }, &Limits::default())
}

fn options(target: &Target) -> ConnectOptions {
    let login = target.token().map(|token| Login::with_token(Secret::new(token)));
    ConnectOptions { tls: target.tls.clone(), login }
}
