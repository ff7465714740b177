//! A host for each node: a network namespace whose only interface is a TUN device.
//!
//! Host 0 is this process's own namespace, in which the clients run. This process reads every IP
//! packet that a host sends, and [`links`](crate::links) decides whether and when it arrives.

use crate::command::run;
use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Updater, ioctl, opcode};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The port of every node.
pub(crate) const PORT: u16 = 8000;

/// The address of a host.
pub(crate) fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, host as u8, 1)
}

/// The inverse of [`address`].
pub(crate) fn host_at(address: &[u8]) -> usize {
    address[2].into()
}

/// The content of `/etc/hosts` for this many nodes.
pub(crate) fn names(nodes: usize) -> String {
    let lines = (1..=nodes).map(|node| format!("{} node{node}\n", address(node)));
    format!("127.0.0.1 localhost\n{}", lines.collect::<String>())
}

/// Keeps the namespace of a host alive.
pub(crate) struct Host(Option<Child>);

impl Host {
    /// Creates host `number`, and returns it with the other side of its interface.
    pub(crate) fn create(number: usize) -> Result<(Self, AsyncFd<File>), String> {
        let name = format!("host{number}");
        let device = open_device(&name).map_err(|error| format!("/dev/net/tun: {error}"))?;
        let holder = (number > 0).then(hold_namespace).transpose();
        let host = Self(holder.map_err(|error| format!("unshare: {error}"))?);
        if let Some(holder) = &host.0 {
            run(Command::new("ip").args([
                "link",
                "set",
                &name,
                "netns",
                &holder.id().to_string(),
            ]))?;
        }
        // CUBIC is the default of most distributions, and suffers most from loss.
        let script = format!(
            "ip link set lo up; ip address add {} dev {name}; \
             ip link set {name} up txqueuelen 20000; \
             ip route add 10.77.0.0/16 dev {name} congctl cubic",
            address(number)
        );
        run(Command::new("env").args(host.prefix()).args(["sh", "-ec", &script]))?;
        Ok((host, device))
    }

    /// The start of a command line that runs a program on this host.
    pub(crate) fn prefix(&self) -> Vec<String> {
        let enter = |it: &Child| ["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", it.id())];
        self.0.iter().flat_map(enter).collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // This closes the holder's input, which ends it.
        let _ = self.0.as_mut().map(Child::wait);
    }
}

/// Starts a process in a new network namespace, and waits until it is there.
fn hold_namespace() -> io::Result<Child> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; read line"]);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    holder.stdout.take().expect("it is piped").read_exact(&mut [0])?;
    Ok(holder)
}

/// Creates a TUN device, which lasts until the file is closed. See tuntap.rst in Linux's manual.
#[expect(unsafe_code, reason = "there are no safe wrappers for these two calls")]
fn open_device(name: &str) -> io::Result<AsyncFd<File>> {
    const IFF_TUN_NO_PI: u16 = 0x1001;
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let device = rustix::fs::open("/dev/net/tun", flags, Mode::empty())?;
    let mut request = [0_u8; 40];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[16..18].copy_from_slice(&IFF_TUN_NO_PI.to_ne_bytes());
    // SAFETY: TUNSETIFF reads and writes a `struct ifreq`, which has at most 40 bytes.
    unsafe {
        ioctl(&device, Updater::<{ opcode::write::<i32>(b'T', 202) }, _>::new(&mut request))
    }?;
    // SAFETY: the file owns its descriptor, and is never replaced.
    Ok(unsafe { AsyncFd::register_with_interest(device.into(), Interest::READABLE) }?)
}
