//! The load generator's client of the etcd API, for both systems. It sends the generated messages
//! directly on one HTTP/2 connection, to leave as much CPU as possible to the nodes.

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use h2::client::{ResponseFuture, SendRequest};
use http::Request;
use prost::Message;
use raft_kv_cli::load::{Load, LoadConnection, LoadRequest, LoadResponse};
use raft_kv_client::ClientError;
use raft_kv_etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use std::future::Future;
use std::pin::Pin;
use tokio::net::TcpStream;

/// HTTP/2 flow-control window, large enough that no call ever waits for it.
pub(crate) const WINDOW_BYTES: u32 = 16 << 20;

/// A connection to a node of either system.
pub(crate) struct GrpcConnection {
    send: SendRequest<Bytes>,
    authority: String,
    calls: FuturesUnordered<Call>,
}

type Call = Pin<Box<dyn Future<Output = LoadResponse> + Send>>;

impl LoadConnection for GrpcConnection {
    async fn connect(address: &str, _: &Load, _: usize) -> Result<Self, ClientError> {
        let failed =
            |reason: String| ClientError::Unreachable { address: address.to_owned(), reason };
        let stream = TcpStream::connect(address).await.map_err(|e| failed(e.to_string()))?;
        stream.set_nodelay(true).map_err(|e| failed(e.to_string()))?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (send, connection) =
            builder.handshake(stream).await.map_err(|e| failed(e.to_string()))?;
        // The connection task ends when the last handle is dropped.
        tokio::spawn(connection.map(drop));
        Ok(Self { send, authority: address.to_owned(), calls: FuturesUnordered::new() })
    }

    async fn send(&mut self, client: usize, request: LoadRequest) -> Result<(), String> {
        let range = |key: &[u8], serializable| {
            let key = Bytes::copy_from_slice(key);
            let request = RangeRequest { key, serializable, ..Default::default() };
            ("/etcdserverpb.KV/Range", frame(&request))
        };
        let (path, frame) = match request {
            LoadRequest::Put { key, value } => {
                let (key, value) = (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
                ("/etcdserverpb.KV/Put", frame(&PutRequest { key, value, ..Default::default() }))
            }
            LoadRequest::Get(key) => range(&key, false),
            LoadRequest::LocalGet(key) => range(&key, true),
        };
        let response = call(&mut self.send, &self.authority, path, frame).await?;
        self.calls
            .push(Box::pin(async move { LoadResponse { client, result: finish(response).await } }));
        Ok(())
    }

    async fn receive(&mut self, responses: &mut Vec<LoadResponse>) -> Result<(), String> {
        let mut next = self.calls.next().await;
        while let Some(response) = next {
            if response.result == Err(LOST) {
                return Err("the connection is lost".to_owned());
            }
            responses.push(response);
            next = self.calls.next().now_or_never().flatten();
        }
        Ok(())
    }
}

const LOST: &str = "lost";

async fn call(
    send: &mut SendRequest<Bytes>,
    authority: &str,
    path: &str,
    frame: Bytes,
) -> Result<ResponseFuture, String> {
    std::future::poll_fn(|context| send.poll_ready(context)).await.map_err(|e| e.to_string())?;
    let request = Request::post(format!("http://{authority}{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("invalid HTTP request");
    let (response, mut body) =
        send.send_request(request, false).map_err(|error| error.to_string())?;
    body.send_data(frame, true).map_err(|error| error.to_string())?;
    Ok(response)
}

/// Reads a response to its end, because the gRPC status is in the trailers.
async fn finish(response: ResponseFuture) -> Result<(), &'static str> {
    let (head, mut body) = response.await.map_err(|_| LOST)?.into_parts();
    while let Some(data) = body.data().await {
        let length = data.map_err(|_| LOST)?.len();
        body.flow_control().release_capacity(length).map_err(|_| LOST)?;
    }
    let trailers = body.trailers().await.map_err(|_| LOST)?;
    let status = trailers.as_ref().unwrap_or(&head.headers).get("grpc-status");
    match status.map(http::HeaderValue::as_bytes) {
        Some(b"0") => Ok(()),
        Some(b"8") => Err("overloaded"),
        Some(b"14") => Err("unavailable"),
        _ => Err("rejected"),
    }
}

/// Encodes a message after the gRPC header: a compression flag and the length.
fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode(&mut frame).expect("the buffer grows as needed");
    frame.freeze()
}
