//! The flags of `raft-kv` that say where it listens, and what it publishes about itself.

use raft_kv_net::address::{Address, Url, host_and_port, parse_bind_address};
use raft_kv_server::{NodeOptions, Port, Profile, Traffic};

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Addresses")]
pub(super) struct PortArgs {
    /// The address to listen on, if not the node's own; 0.0.0.0:8001 means all interfaces. May be
    /// repeated
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_bind_address)]
    bind: Vec<String>,

    /// Serve peers only here, and clients only at --bind. The addresses in --cluster, --join and
    /// --listen are then those for peers
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_bind_address, requires = "bind")]
    peer_listen: Option<String>,

    /// With --peer-listen: the address at which clients reach this node. May be repeated [default:
    /// those of --bind, with the node's host in place of a wildcard]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', requires = "peer_listen")]
    advertise: Vec<Address>,

    /// Also serve /metrics and the health probes here, without TLS and without a log-in
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_bind_address)]
    metrics_listen: Option<String>,

    /// This node's name in the list of members [default: node-N]
    #[arg(long)]
    name: Option<String>,
}

impl PortArgs {
    /// The ports of the node at `address`.
    pub(super) fn ports(&self, address: &str) -> Vec<Port> {
        let traffic = if self.peer_listen.is_some() { Traffic::Clients } else { Traffic::All };
        let bind = if self.bind.is_empty() { vec![address.to_owned()] } else { self.bind.clone() };
        let metrics = |address| Port { is_plain: true, ..Port::new(address, Traffic::Metrics) };
        (bind.into_iter().map(|address| Port::new(address, traffic)))
            .chain(self.peer_listen.clone().map(|address| Port::new(address, Traffic::Peers)))
            .chain(self.metrics_listen.clone().map(metrics))
            .collect()
    }

    /// The profile of a node with `options`.
    pub(super) fn profile(self, options: &NodeOptions) -> Profile {
        let mut addresses = self.advertise;
        if addresses.is_empty() && self.peer_listen.is_some() {
            let (host, _) = host_and_port(&options.address);
            let at_host = |bind| Address(format!("{host}:{}", host_and_port(bind).1));
            addresses.extend(self.bind.iter().map(|it| it.parse().unwrap_or_else(|_| at_host(it))));
        }
        let url = |Address(address)| Url { has_tls: options.tls.is_some(), address }.to_string();
        let client_urls = addresses.into_iter().map(url).collect();
        Profile { name: self.name.unwrap_or_default(), client_urls }
    }
}
