//! Unix sockets for clients.
//!
//! An accepted connection is handed on as a [`TcpStream`], which only wraps a file descriptor, so
//! all later layers have one type of stream. They must not rely on its addresses or TCP options.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The address under which the clients of Unix sockets are counted and logged.
pub(crate) const CLIENT_ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A listening socket. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at `path`. Replaces the socket of a process that has died.
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        if UnixStream::connect(path).is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
        {
            remove_socket(path);
        }
        let listener = UnixListener::bind(path)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, path: path.to_owned() })
    }

    /// A handle for the current runtime.
    pub(super) fn listen(&self) -> io::Result<Acceptor> {
        Acceptor::from_std(OwnedFd::from(self.listener.try_clone()?).into())
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        remove_socket(&self.path);
    }
}

/// Removes `path`, unless it is a file of another kind.
fn remove_socket(path: &Path) {
    if path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket()) {
        let _ = fs::remove_file(path);
    }
}

/// A listening socket in a runtime, which uses it only to wait for connections.
pub(super) type Acceptor = tokio::net::UnixStream;

/// Accepts a connection. tokio's own listener panics if the client's path has the greatest length.
pub(super) async fn accept(listener: &Acceptor) -> io::Result<TcpStream> {
    let accept = || socket2::SockRef::from(listener).accept();
    let (socket, _) = listener.async_io(Interest::READABLE, accept).await?;
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket.into())
}

/// Whether `stream` came from a Unix socket.
pub(crate) fn is_unix(stream: &TcpStream) -> bool {
    socket2::SockRef::from(stream).local_addr().is_ok_and(|address| address.is_unix())
}
