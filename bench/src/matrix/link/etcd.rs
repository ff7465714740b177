//! etcd's API, through gRPC or the JSON gateway. Both carry encoded messages of any method.

use super::feed::{Canceler, Feed, Update};
use super::target::Target;
use super::web::Web;
use crate::cluster::System;
use crate::matrix::Result;
use crate::matrix::call::{Call, ELECTION, LOCK};
use crate::matrix::feature::Interface;
use crate::matrix::rpc::{Method, OBSERVE, Rpc, WATCH};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::stream::{self, BoxStream, LocalBoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor};
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::*;
use raft_kv_etcd_api::v3electionpb::*;
use raft_kv_etcd_api::v3lockpb::*;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::Status;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;

/// All of our gRPC methods, by their [name](Method::name).
pub(in crate::matrix) static METHODS: LazyLock<BTreeMap<String, MethodDescriptor>> =
    LazyLock::new(|| {
        let pool = DescriptorPool::decode(raft_kv_etcd_api::DESCRIPTORS).expect("they are valid");
        let methods = pool.services().flat_map(|service| Vec::from_iter(service.methods()));
        methods.map(|it| (format!("{}.{}", it.parent_service().name(), it.name()), it)).collect()
    });

type Responses = LocalBoxStream<'static, Result<Bytes>>;

/// A gRPC stream that stays open for more requests.
type Duplex = (UnboundedSender<Bytes>, Responses);

/// A client of either system.
pub(super) enum Etcd {
    /// `renewals` are the idle streams of LeaseKeepAlive, which real clients keep open too.
    Grpc {
        channel: Channel,
        token: Option<String>,
        renewals: RefCell<Vec<Duplex>>,
    },
    Gateway(Web),
}

pub(super) fn offers(system: System, interface: Interface, call: &Call) -> bool {
    let is_grpc = interface == Interface::Grpc;
    match call {
        Call::Rpc(Rpc::RangeStream(_)) if system == System::Etcd => false,
        Call::Rpc(rpc) => is_grpc || !rpc.method().gateway.is_empty(),
        // etcd's gateway stops reading the request once it has begun to respond.
        Call::Watch(watches) => is_grpc || watches.len() == 1,
        Call::Lock(_) | Call::Campaign(_) | Call::Observe | Call::Receive => true,
        Call::Cancel => is_grpc,
        Call::Page { .. } => !is_grpc,
        Call::Tool { .. } | Call::Nodes(_) => false,
    }
}

impl Etcd {
    pub(super) fn grpc(target: &Target) -> Self {
        let token = target.token().map(str::to_owned);
        Self::Grpc { channel: target.channel.clone(), token, renewals: RefCell::default() }
    }

    pub(super) fn gateway(target: &Target) -> Self {
        Self::Gateway(Web::new(target, ""))
    }

    pub(super) async fn count(&self, call: &Call) -> Result<usize> {
        match (self, call) {
            (Self::Grpc { renewals, .. }, Call::Rpc(rpc @ Rpc::LeaseKeepAlive(_))) => {
                let idle = renewals.borrow_mut().pop();
                let (requests, mut responses) = match idle {
                    Some((requests, responses)) => {
                        requests.send(rpc.encode())?;
                        (requests, responses)
                    }
                    None => self.duplex(rpc.method(), vec![rpc.encode()]).await?,
                };
                let response = responses.try_next().await?.ok_or("the stream has ended")?;
                renewals.borrow_mut().push((requests, responses));
                rpc.count(response)
            }
            (_, Call::Rpc(rpc)) => {
                let add = async |sum, response| Ok(sum + rpc.count(response)?);
                self.send(rpc).await?.try_fold(0, add).await
            }
            (_, &Call::Lock(lease)) => {
                let held = self.call(&Rpc::Lock(LockRequest { name: LOCK.into(), lease })).await?;
                let key = LockResponse::decode(held)?.key;
                self.call(&Rpc::Unlock(UnlockRequest { key })).await.map(|_| 1)
            }
            (_, &Call::Campaign(lease)) => {
                let request = CampaignRequest { name: ELECTION.into(), lease, value: "1".into() };
                let won = CampaignResponse::decode(self.call(&Rpc::Campaign(request)).await?)?;
                self.call(&Rpc::Resign(ResignRequest { leader: won.leader })).await.map(|_| 1)
            }
            (Self::Gateway(web), Call::Page { path, text }) => {
                let page = web.fetch(&format!("GET {path}"), Bytes::new()).await?;
                Ok(String::from_utf8_lossy(&page).contains(text).into())
            }
            _ => Err("etcd's API has no such call".into()),
        }
    }

    /// Makes a call that has one response.
    pub(super) async fn call(&self, rpc: &Rpc) -> Result<Bytes> {
        let mut responses: Vec<Bytes> = self.send(rpc).await?.try_collect().await?;
        Ok(responses.pop().ok_or("the call has no response")?)
    }

    pub(super) async fn watch(&self, watches: &[WatchCreateRequest]) -> Result<Feed> {
        let encode = |it| Bytes::from(WatchRequest { request_union: Some(it) }.encode_to_vec());
        let creates = (1..).zip(watches).map(|(watch_id, watch)| {
            encode(RequestUnion::CreateRequest(WatchCreateRequest { watch_id, ..watch.clone() }))
        });
        let (responses, canceler) = match self {
            Self::Grpc { .. } => {
                let (requests, responses) = self.duplex(WATCH, creates.collect()).await?;
                let canceler: Canceler = Box::new(move |id| {
                    let cancel = WatchCancelRequest { watch_id: id as i64 };
                    // If the stream has ended, its responses say so.
                    let _ = requests.send(encode(RequestUnion::CancelRequest(cancel)));
                });
                (responses, Some(canceler))
            }
            Self::Gateway(_) => {
                let creates = stream::iter(Vec::from_iter(creates));
                (self.open(WATCH, creates.boxed()).await?, None)
            }
        };
        let updates = responses.map(|response| {
            Ok(match WatchResponse::decode(response?)? {
                WatchResponse { canceled: true, .. } => Update::Canceled,
                WatchResponse { created: true, .. } => Update::Created,
                WatchResponse { events, .. } => Update::Events(events.len()),
            })
        });
        Ok(Feed::new(updates, watches.len(), canceler))
    }

    pub(super) async fn observe(&self) -> Result<Feed> {
        let request = Bytes::from(LeaderRequest { name: ELECTION.into() }.encode_to_vec());
        let leaders = self.open(OBSERVE, stream::iter([request]).boxed()).await?;
        Ok(Feed::new(leaders.map_ok(|_| Update::Events(1)), 0, None))
    }

    async fn send(&self, rpc: &Rpc) -> Result<Responses> {
        self.open(rpc.method(), stream::iter([rpc.encode()]).boxed()).await
    }

    async fn duplex(&self, method: Method, first: Vec<Bytes>) -> Result<Duplex> {
        let (sender, mut later) = unbounded_channel();
        let requests = stream::iter(first).chain(stream::poll_fn(move |cx| later.poll_recv(cx)));
        Ok((sender, self.open(method, requests.boxed()).await?))
    }

    async fn open(&self, method: Method, requests: BoxStream<'static, Bytes>) -> Result<Responses> {
        let descriptor = &METHODS[method.name];
        match self {
            Self::Grpc { channel, token, .. } => {
                let mut request = tonic::Request::new(requests);
                if let Some(token) = token {
                    request.metadata_mut().insert("token", token.parse()?);
                }
                let service = descriptor.parent_service();
                let path = format!("/{}/{}", service.full_name(), descriptor.name()).parse()?;
                let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
                grpc.ready().await?;
                Ok(grpc.streaming(request, path, Raw).await?.into_inner().err_into().boxed_local())
            }
            Self::Gateway(web) => {
                let (line, mut body) = (format!("POST /v3/{}", method.gateway), Vec::new());
                for request in requests.collect::<Vec<Bytes>>().await {
                    let message = DynamicMessage::decode(descriptor.input(), request)?;
                    serde_json::to_writer(&mut body, &message)?;
                }
                // The other streams end by themselves, so their connections can be used again.
                let lines = if [WATCH.name, OBSERVE.name].contains(&method.name) {
                    web.lines(&line, body.into()).await?.boxed_local()
                } else {
                    let all = web.fetch(&line, body.into()).await?;
                    let lines = str::from_utf8(&all)?.lines();
                    let lines = lines.map(|line| Ok(all.slice_ref(line.as_bytes())));
                    stream::iter(Vec::from_iter(lines)).boxed_local()
                };
                Ok(lines.map(|line| from_json(descriptor, &line?)).boxed_local())
            }
        }
    }
}

/// Encodes a response of the gateway as gRPC would.
fn from_json(method: &MethodDescriptor, mut json: &[u8]) -> Result<Bytes> {
    if method.is_server_streaming() {
        let failed = || format!("{:.200}", String::from_utf8_lossy(json));
        json = json.strip_prefix(br#"{"result":"#).ok_or_else(failed)?;
    }
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut json = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize_with_options(method.output(), &mut json, &options)?;
    Ok(message.encode_to_vec().into())
}

/// A codec for messages that are already encoded.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> std::result::Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> std::result::Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
