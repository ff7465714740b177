//! An HTTP/1.1 client that keeps its connections.

use super::target::Target;
use crate::matrix::Result;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, stream};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, HOST};
use hyper_util::rt::TokioIo;
use raft_kv_net::tls::{self, Connector};
use std::cell::RefCell;
use std::io::BufRead as _;
use tokio::net::TcpStream;

type Connection = SendRequest<Full<Bytes>>;

/// The connections to one node. Each request in flight has its own.
pub(super) struct Web {
    address: String,
    tls: Option<Connector>,
    authorization: Option<String>,
    idle: RefCell<Vec<Connection>>,
}

impl Web {
    /// `scheme` precedes the token in the header `Authorization`.
    pub(super) fn new(target: &Target, scheme: &str) -> Self {
        Self {
            address: target.http_address.clone(),
            tls: target.tls.clone(),
            authorization: target.token().map(|token| format!("{scheme}{token}")),
            idle: RefCell::default(),
        }
    }

    /// Sends the request `line`, such as `GET /health`, and returns the body of its response.
    pub(super) async fn fetch(&self, line: &str, body: Bytes) -> Result<Bytes> {
        let (connection, body) = self.send(line, body).await?;
        let body = body.collect().await?.to_bytes();
        self.idle.borrow_mut().push(connection);
        Ok(body)
    }

    /// Like [`Web::fetch`], but returns the lines of the response as they arrive.
    pub(super) async fn lines(
        &self,
        line: &str,
        body: Bytes,
    ) -> Result<impl Stream<Item = Result<Bytes>> + use<>> {
        let state = (self.send(line, body).await?, Bytes::new());
        Ok(stream::try_unfold(state, async |((connection, mut body), mut chunk)| {
            let mut line = BytesMut::new();
            while !line.ends_with(b"\n") {
                if chunk.is_empty() {
                    let Some(frame) = body.frame().await else { break };
                    chunk = frame?.into_data().unwrap_or_default();
                }
                let length = (&chunk[..]).skip_until(b'\n')?;
                line.extend_from_slice(&chunk.split_to(length));
            }
            Ok((!line.is_empty()).then(|| (line.freeze(), ((connection, body), chunk))))
        }))
    }

    async fn send(&self, line: &str, body: Bytes) -> Result<(Connection, Incoming)> {
        let idle = self.idle.borrow_mut().pop().filter(|connection| !connection.is_closed());
        let mut connection = match idle {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let (method, path) = line.split_once(' ').unwrap_or_default();
        let mut request = http::Request::builder().method(method).uri(path);
        request = request.header(HOST, &self.address);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        connection.ready().await?;
        let response = connection.send_request(request.body(Full::new(body))?).await?;
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            let body = body.collect().await?.to_bytes();
            let text = String::from_utf8_lossy(&body);
            return Err(format!("{line}: {}: {:.200}", head.status, text.trim()).into());
        }
        Ok((connection, body))
    }

    async fn connect(&self) -> Result<Connection> {
        let tcp = TcpStream::connect(&self.address).await?;
        tcp.set_nodelay(true)?;
        let stream = match &self.tls {
            Some(connector) => connector.connect(tcp, &self.address).await?,
            None => tls::Stream::plain(tcp),
        };
        let (connection, task) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(task);
        Ok(connection)
    }
}
