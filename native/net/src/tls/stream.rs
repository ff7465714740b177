//! A TCP connection with or without TLS.

use super::certificate::RemoteCertificate;
use super::error::certificate_problem;
use super::tenure::Tenure;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// The ALPN name of HTTP/2.
pub(super) const ALPN_HTTP2: &[u8] = b"h2";

/// The ALPN name of HTTP/1.1.
pub(super) const ALPN_HTTP1: &[u8] = b"http/1.1";

/// An established connection.
///
/// A node's TLS connection fails once the remote certificate has been revoked, or its CA has been
/// removed. One that the node has accepted also fails when that certificate expires.
#[derive(Debug)]
pub struct Stream(Inner);

#[derive(Debug)]
enum Inner {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>, Option<Box<Tenure>>),
}

trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Stream {
    /// Wraps a connection without TLS.
    pub fn plain(tcp: TcpStream) -> Self {
        Self(Inner::Plain(tcp))
    }

    pub(super) fn tls(tls: TlsStream<TcpStream>, tenure: Option<Tenure>) -> Self {
        Self(Inner::Tls(Box::new(tls), tenure.map(Box::new)))
    }

    /// Keeps the connection open when the remote certificate expires. Cutting the links between
    /// running nodes would turn a missed renewal into an outage.
    pub fn outlive_certificate(&mut self) {
        if let Inner::Tls(_, Some(tenure)) = &mut self.0 {
            tenure.never_expire();
        }
    }

    /// If the connection has failed because of the remote certificate, says why, and lets it work
    /// again so that the caller can tell the other side. The caller must then close it.
    pub fn take_refusal(&mut self) -> Option<String> {
        let Inner::Tls(_, tenure) = &mut self.0 else { return None };
        let tenure = tenure.take_if(|tenure| tenure.end().is_some())?;
        Some(format!("the client's certificate {}", certificate_problem(tenure.end()?)))
    }

    /// The underlying socket.
    pub fn tcp(&self) -> &TcpStream {
        match &self.0 {
            Inner::Plain(tcp) => tcp,
            Inner::Tls(tls, _) => tls.get_ref().0,
        }
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        matches!(self.0, Inner::Tls(..))
    }

    /// Limits the encrypted output that may wait for the socket, if this side has accepted the
    /// connection. The default is 64 KiB.
    pub fn limit_output(&mut self, bytes_max: usize) {
        if let Inner::Tls(tls, _) = &mut self.0
            && let TlsStream::Server(tls) = &mut **tls
        {
            tls.get_mut().1.set_buffer_limit(Some(bytes_max));
        }
    }

    /// Whether the TLS handshake selected HTTP/2.
    pub fn negotiated_http2(&self) -> bool {
        matches!(&self.0, Inner::Tls(tls, _) if tls.get_ref().1.alpn_protocol() == Some(ALPN_HTTP2))
    }

    /// The verified certificate of the remote side, if it presented one.
    pub fn remote_certificate(&self) -> Option<RemoteCertificate> {
        let Inner::Tls(tls, _) = &self.0 else { return None };
        RemoteCertificate::parse(tls.get_ref().1.peer_certificates()?.first()?)
    }

    /// Registers the connection with the calling task's runtime instead of its current one.
    ///
    /// # Errors
    /// The system is out of file descriptors or memory.
    pub fn move_to_current_runtime(self) -> io::Result<Self> {
        match self.0 {
            Inner::Plain(tcp) => TcpStream::from_std(tcp.into_std()?).map(Self::plain),
            Inner::Tls(mut tls, mut tenure) => {
                tenure.iter_mut().for_each(|tenure| tenure.leave_runtime());
                // The socket cannot be taken out of the TLS stream, so a duplicate replaces it.
                let tcp = tls.get_mut().0;
                *tcp = duplicate(tcp)?;
                Ok(Self(Inner::Tls(tls, tenure)))
            }
        }
    }

    /// Like [`Stream::move_to_current_runtime`], for a task that has moved while both runtimes go
    /// on. Without a spare descriptor, the earlier runtime keeps waking the task.
    pub fn follow_task(&mut self) {
        let tcp = match &mut self.0 {
            Inner::Plain(tcp) => tcp,
            Inner::Tls(tls, _) => tls.get_mut().0,
        };
        if let Ok(moved) = duplicate(tcp) {
            *tcp = moved;
        }
    }

    /// The stream to read and write, if the remote certificate is still trusted.
    fn trusted(&mut self) -> io::Result<Pin<&mut dyn Io>> {
        let (tls, tenure) = match &mut self.0 {
            Inner::Plain(tcp) => return Ok(Pin::new(tcp as &mut dyn Io)),
            Inner::Tls(tls, tenure) => (&mut **tls, tenure),
        };
        if let Some(tenure) = tenure {
            let checked = tenure.check(tls.get_ref().1.peer_certificates().unwrap_or_default());
            checked.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
        Ok(Pin::new(tls as &mut dyn Io))
    }
}

/// Another descriptor of the socket, which is registered with the calling task's runtime.
fn duplicate(tcp: &TcpStream) -> io::Result<TcpStream> {
    TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = self.trusted()?.poll_read(context, buffer);
        if let (Poll::Pending, Inner::Tls(_, Some(tenure))) = (&polled, &mut self.0) {
            tenure.wake_at_end(context);
        }
        Poll::Ready(match ready!(polled) {
            // Many clients omit TLS's close_notify. HTTP and WebSocket detect truncation anyway.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.trusted()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.trusted()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted()?.poll_shutdown(context)
    }
}
