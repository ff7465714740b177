//! Ports that no concurrent test or benchmark uses.

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// A TCP port reserved for a node.
///
/// The port is below the ephemeral range. Otherwise an outgoing connection could occupy the port of
/// a stopped node, or a client could connect to itself. Holding the UDP port of the same number
/// keeps concurrent tests from choosing the same port.
pub struct Port {
    number: u16,
    _claim: UdpSocket,
}

impl Port {
    /// Reserves a port until the result is dropped. Panics if none is free.
    pub fn claim() -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        for _ in 0..20_000 {
            let number = 10_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 20_000;
            let Ok(claim) = UdpSocket::bind(("127.0.0.1", number)) else { continue };
            if is_free(number) {
                return Self { number, _claim: claim };
            }
        }
        panic!("no port is free between 10000 and 30000");
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns `localhost:PORT`.
    pub fn address(&self) -> String {
        format!("localhost:{}", self.number)
    }
}

/// Whether a node could listen on this port.
///
/// The probe itself must not listen. A process that another thread is starting has a copy of every
/// descriptor until it executes its program, so the port could still be in use after the probe.
fn is_free(number: u16) -> bool {
    let probe = || {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None)?;
        fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, number))
    };
    probe().is_ok()
}
