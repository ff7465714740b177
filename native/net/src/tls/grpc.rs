//! Lets tonic dial with a [`Connector`].

use super::connector::Connector;
use super::stream::{ALPN_HTTP2, Stream};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use std::io;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::http::Uri;

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            connector.handshake(tcp, address, ALPN_HTTP2).await.map(TokioIo::new)
        })
    }
}
