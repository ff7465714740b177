//! Translates etcd's settings for TLS, hosts and tokens. None may allow more than it does in etcd.

use super::auto_tls::AutoCertificate;
use super::settings::Settings;
use raft_kv_net::address::host_and_port;
use raft_kv_net::certificates::{CertificatePaths, TlsOptions};
use raft_kv_net::password::{BCRYPT_COST_DEFAULT, BCRYPT_COSTS};
use raft_kv_net::tls::{Policy, Version};
use raft_kv_server::{Admission, Keepalive, NodeOptions, Port, Traffic};
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

/// The default lifetime of etcd's tokens of both kinds, in seconds.
const TOKEN_SECONDS: u32 = 300;

/// Sets the options for security. `options` has its ports, and plain ones for every `http` URL.
/// Returns the certificates to create.
pub(super) fn apply(
    settings: &mut Settings,
    options: &mut NodeOptions,
) -> Result<Vec<AutoCertificate>, String> {
    let common = Policy {
        cipher_suites: settings.list("cipher-suites")?,
        version: version(settings)?,
        ..Policy::default()
    };
    let certificates_name_users = settings.switch("client-cert-auth")?.unwrap_or(false);
    let mut clients = TlsOptions {
        paths: paths(settings, "")?,
        dialing: None,
        crl: settings.take("client-crl-file")?,
        policy: Policy {
            requires_certificate: certificates_name_users,
            common_names: settings.list("client-cert-allowed-cn")?,
            hosts: settings.list("client-cert-allowed-hostname")?,
            ..common.clone()
        },
    };
    let mut peers = TlsOptions {
        paths: paths(settings, "peer-")?,
        dialing: key_pair(settings, "peer-client-")?,
        crl: settings.take("peer-crl-file")?,
        policy: Policy {
            requires_certificate: settings.switch("peer-client-cert-auth")?.unwrap_or(false),
            common_names: settings.list("peer-cert-allowed-cn")?,
            hosts: settings.list("peer-cert-allowed-hostname")?,
            ..common
        },
    };
    let certificates = [
        automatic(settings, options, &mut clients, "")?,
        automatic(settings, options, &mut peers, "peer-")?,
    ];
    let (peer_ports, client_ports): (Vec<_>, Vec<_>) =
        options.ports.iter().partition(|port| port.traffic == Traffic::Peers);
    options.tls = complete(clients, "", &client_ports, &mut settings.notices)?;
    options.peer_tls = complete(peers, "peer-", &peer_ports, &mut settings.notices)?;
    options.insecure = true;

    let hosts: Vec<String> = settings.list("host-whitelist")?;
    for host in hosts.iter().filter(|host| *host != "*") {
        let host = host.parse::<Ipv6Addr>().map_or_else(|_| host.clone(), |ip| format!("[{ip}]"));
        let pattern = host.parse().map_err(|error| format!("{host:?} is {error}"))?;
        options.allowed_hosts.push(pattern);
    }
    if settings.take::<String>("cors")?.is_some() {
        settings.notices.push("--cors allows nothing: pages of other origins are refused".into());
    }
    let (token_lifetime, token_idle_time) = token_times(settings)?;
    options.admission = Admission {
        // If a certificate is required, the handshake sees to it.
        allow_anonymous: options.tls.as_ref().is_some_and(|tls| !tls.policy.requires_certificate),
        certificates_name_users,
        checks_peer_hosts: settings.switch("peer-skip-client-san-verification")? != Some(true),
        has_open_metrics: true,
        has_text_probes: true,
        has_gateway: settings.switch("enable-grpc-gateway")?.unwrap_or(true),
        requires_allowed_host: !hosts.is_empty() && hosts.iter().all(|host| host != "*"),
        streams_max: count(settings, "max-concurrent-streams")?.unwrap_or(u32::MAX),
        keepalive: keepalive(settings)?,
        token_lifetime,
        token_idle_time,
    };
    // Without the gateway, etcd has no data on a port for HTTP, so our own APIs must not either.
    for port in &mut options.ports {
        if port.traffic == Traffic::Http && !options.admission.has_gateway {
            port.traffic = Traffic::Metrics;
        }
    }
    options.bcrypt_cost = Some(bcrypt_cost(settings)?);
    Ok(certificates.into_iter().flatten().collect())
}

fn count(settings: &mut Settings, name: &str) -> Result<Option<u32>, String> {
    Ok(settings.count(name, u32::MAX.into())?.map(|count| count as u32))
}

/// As in etcd, a cost that bcrypt does not have is replaced by the default.
fn bcrypt_cost(settings: &mut Settings) -> Result<u32, String> {
    let (min, max) = BCRYPT_COSTS.into_inner();
    let given = count(settings, "bcrypt-cost")?.filter(|cost| (min..=31).contains(cost));
    Ok(settings.limit("bcrypt-cost", given, max).unwrap_or(BCRYPT_COST_DEFAULT))
}

/// Applies `--auto-tls` with `prefix`. As in etcd, a certificate that is given takes precedence.
fn automatic(
    settings: &mut Settings,
    options: &NodeOptions,
    tls: &mut TlsOptions,
    prefix: &str,
) -> Result<Option<AutoCertificate>, String> {
    let (flag, is_for_peers) = (format!("{prefix}auto-tls"), !prefix.is_empty());
    let needs_it = |port: &Port| !port.is_plain && (port.traffic == Traffic::Peers) == is_for_peers;
    if settings.switch(&flag)? != Some(true) {
        return Ok(None);
    } else if tls.paths.own.is_some() || !options.ports.iter().any(needs_it) {
        settings.notices.push(format!("--{flag} is not needed: no https URL lacks a certificate"));
        return Ok(None);
    }
    let is_restricted = tls.policy.requires_certificate || tls.policy.restricts_names();
    if is_for_peers && (is_restricted || tls.paths.ca.is_some() || tls.crl.is_some()) {
        return Err("--peer-auto-tls cannot check the certificates of peers; give \
                    --peer-cert-file and its key, or remove the settings that ask for checks"
            .to_owned());
    }
    let risk = if is_for_peers {
        "anyone who reaches the peer port can pose as a member"
    } else {
        "a client that skips the verification may be talking to anyone"
    };
    settings.notices.push(format!("--{flag} encrypts, but authenticates nobody: {risk}"));
    let addresses = options.profile.client_addresses().chain([&*options.address]);
    let certificate = AutoCertificate {
        data_dir: options.data_dir.clone(),
        hosts: addresses.map(|it| host_and_port(it).0.replace(['[', ']'], "")).collect(),
        is_for_peers,
    };
    certificate.apply(&mut tls.paths);
    Ok(Some(certificate))
}

/// Checks the TLS settings whose flags have `prefix` against their ports.
fn complete(
    mut tls: TlsOptions,
    prefix: &str,
    ports: &[&Port],
    notices: &mut Vec<String>,
) -> Result<Option<TlsOptions>, String> {
    let TlsOptions { paths: CertificatePaths { ca, own, .. }, crl, policy, .. } = &mut tls;
    let is_restricted = policy.requires_certificate || policy.restricts_names() || crl.is_some();
    let is_for_peers = !prefix.is_empty();
    let data_ports = || ports.iter().filter(|port| port.traffic != Traffic::Metrics);
    // The first step of etcd's procedure for moving a running cluster to TLS.
    let is_moving = is_for_peers && own.is_some() && ca.is_some();
    if is_moving && data_ports().all(|port| port.is_plain) {
        notices.push(
            "peers are not authenticated and their traffic is not encrypted, because \
             --listen-peer-urls has only http; once all members have certificates, change their \
             peer URLs to https, one at a time"
                .to_owned(),
        );
        policy.requires_certificate = true;
        return Ok(Some(tls));
    }
    if (is_restricted || ca.is_some()) && data_ports().all(|port| port.is_plain) {
        return Err(format!(
            "the settings ask for certificates from {0}s, but --listen-{0}-urls has only http, so \
             anyone would be served; use https, or remove those settings",
            if is_for_peers { "peer" } else { "client" }
        ));
    }
    for Port { address, is_unix, .. } in data_ports().filter(|it| it.is_plain && own.is_some()) {
        let scheme = if *is_unix { "unix" } else { "http" };
        notices.push(format!("as in etcd, {scheme}://{address} uses no TLS and no certificates"));
    }
    if ports.iter().all(|port| port.is_plain) {
        return Ok(None);
    }
    if own.is_none() {
        return Err(format!("https needs a certificate; give --{prefix}cert-file and its key"));
    }
    if ca.is_none() && (is_restricted || is_for_peers) {
        return Err(format!(
            "there is no CA to check certificates; give --{prefix}trusted-ca-file"
        ));
    }
    // etcd requires a certificate whenever it has a CA.
    policy.requires_certificate = ca.is_some();
    Ok(Some(tls))
}

/// `None` if neither flag is given, or if one is 0, which turns the pings off.
fn keepalive(settings: &mut Settings) -> Result<Option<Keepalive>, String> {
    let interval = settings.duration_or_zero("grpc-keepalive-interval")?;
    let timeout = settings.duration_or_zero("grpc-keepalive-timeout")?;
    let is_on =
        interval.or(timeout).is_some() && ![interval, timeout].contains(&Some(Duration::ZERO));
    let bound = |it: Duration| it.clamp(Duration::from_secs(1), Duration::from_hours(24));
    Ok(is_on.then(|| Keepalive {
        interval: interval.map_or(Duration::from_hours(2), bound),
        timeout: timeout.map_or(Duration::from_secs(20), bound),
    }))
}

fn paths(settings: &mut Settings, prefix: &str) -> Result<CertificatePaths, String> {
    let ca = settings.take(&format!("{prefix}trusted-ca-file"))?;
    Ok(CertificatePaths { dir: None, ca, own: key_pair(settings, prefix)? })
}

fn key_pair(settings: &mut Settings, prefix: &str) -> Result<Option<(PathBuf, PathBuf)>, String> {
    let certificate: Option<PathBuf> = settings.take(&format!("{prefix}cert-file"))?;
    let key: Option<PathBuf> = settings.take(&format!("{prefix}key-file"))?;
    if certificate.is_some() != key.is_some() {
        return Err(format!("--{prefix}cert-file and --{prefix}key-file are a pair; give both"));
    }
    Ok(certificate.zip(key))
}

fn version(settings: &mut Settings) -> Result<Option<Version>, String> {
    let parse = |text: &str| match text {
        "TLS1.2" => Ok(Version::Tls12),
        "TLS1.3" => Ok(Version::Tls13),
        _ => Err("unknown version; give TLS1.2 or TLS1.3"),
    };
    let min = settings.take_with("tls-min-version", parse)?.unwrap_or(Version::Tls12);
    match (min, settings.take_with("tls-max-version", parse)?.unwrap_or(Version::Tls13)) {
        (Version::Tls13, Version::Tls12) => {
            Err("--tls-min-version is above --tls-max-version; remove one".to_owned())
        }
        (min, max) => Ok((min == max).then_some(min)),
    }
}

/// How long a token lasts after its issue and after its last use. Use does not extend a JWT.
fn token_times(settings: &mut Settings) -> Result<(Duration, Duration), String> {
    let seconds = |count: u32| Duration::from_secs(count.into());
    let simple = count(settings, "auth-token-ttl")?.unwrap_or(TOKEN_SECONDS);
    let simple = (seconds(simple), seconds(simple));
    let parse = |text: &str| {
        let option = |name| text.split(',').find_map(|item| item.strip_prefix(name));
        match text.split(',').next() {
            Some("simple") => Ok(simple),
            Some("jwt") if option("priv-key=").is_some() => {
                let ttl = option("ttl=")
                    .map_or(Ok(seconds(TOKEN_SECONDS)), raft_kv_admin::typed::duration);
                let ttl = ttl.map_err(|_| "the ttl is malformed; write it like 10m")?;
                Ok((ttl.clamp(seconds(1), seconds(u32::MAX)), Duration::ZERO))
            }
            _ => Err("raft-kv accepts only tokens that it has issued; let clients log in"),
        }
    };
    Ok(settings.take_with("auth-token", parse)?.unwrap_or(simple))
}
