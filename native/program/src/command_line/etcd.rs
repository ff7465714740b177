//! Runs a node with etcd's settings, under the name `etcd` or as `raft-kv etcd`.
//!
//! The result is ordinary [`NodeOptions`], so no other part of a node knows how it was configured.

mod auto_tls;
mod client_url;
mod flags;
pub(super) mod members;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod unknown;
mod yaml;

pub use auto_tls::AutoCertificate;

use super::{LogFormat, Logging, Parsed};
use crate::error::ExitError;
use clap::error::{ContextKind, ErrorKind};
use client_url::{AdvertisedUrl, ClientUrl};
use members::{DEFAULT_TOKEN, Members, PeerUrl};
use raft_kv_admin::typed;
use raft_kv_net::address::Url;
use raft_kv_protocol::config::{REQUEST_BYTES_CEILING, Retention, TXN_OPS_CEILING, Timing};
use raft_kv_server::{BootstrapMode, InitialCluster, NodeOptions, Port, Profile, Traffic};
use settings::{Settings, duration, flag_of_variable};
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;
use tracing::Level;

const NAME: &str = "etcd";
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The beginnings of the flags that describe a member. etcd's clients use some of the other names
/// for variables of their own.
const MEMBER_FLAGS: [&str; 9] = [
    "name",
    "data-dir",
    "config-file",
    "initial-",
    "listen-",
    "advertise-",
    "discovery",
    "peer-",
    "client-cert-auth",
];

/// The arguments for etcd, if `command_line` starts the program as etcd.
pub(super) fn arguments(command_line: &[OsString]) -> Option<&[OsString]> {
    match command_line {
        [program, rest @ ..] if Path::new(program).ends_with(NAME) => Some(rest),
        [_, subcommand, rest @ ..] if subcommand == NAME => Some(rest),
        _ => None,
    }
}

/// Keeps plain `raft-kv` from creating a cluster of its own where a member of etcd is expected.
pub(super) fn refuse_variables(environment: &[(OsString, OsString)]) -> Result<(), ExitError> {
    for (name, _) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        if let Some(flag) = flag_of_variable(name)
            && MEMBER_FLAGS.iter().any(|start| flag.name.starts_with(start))
        {
            return Err(ExitError::usage(format!(
                "{} configures a member of etcd, and plain raft-kv would not apply it; run raft-kv \
                 etcd, or unset the ETCD_* variables",
                name.display()
            )));
        }
    }
    Ok(())
}

/// Fails with better advice than clap's if `error` is about a flag that only etcd has.
pub(super) fn refuse_flag(error: &clap::Error) -> Result<(), ExitError> {
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if error.kind() == ErrorKind::UnknownArgument
        && flag.strip_prefix("--").and_then(flags::find).is_some()
    {
        return Err(ExitError::usage(format!(
            "{flag} is a flag of etcd; run raft-kv etcd with etcd's flags, or see raft-kv --help"
        )));
    }
    Ok(())
}

/// Parses etcd's arguments, variables and file.
pub(super) fn parse(
    arguments: &[OsString],
    environment: &[(OsString, OsString)],
) -> Result<Parsed, ExitError> {
    let has = |names: &[&str]| arguments.iter().any(|it| names.iter().any(|name| it == name));
    if has(&["-h", "-help", "--help"]) {
        return Ok(print(help()));
    }
    if has(&["-version", "--version"]) {
        // Installers read the first line.
        let (etcd, own) = (NodeOptions::ETCD_VERSION, env!("CARGO_PKG_VERSION"));
        return Ok(print(format!("etcd Version: {etcd}\nraft-kv Version: {own}")));
    }
    let translated = Settings::collect(arguments, environment).and_then(translate);
    let (options, logging, certificates) = translated.map_err(ExitError::usage)?;
    options.validate()?;
    Ok(Parsed::Run {
        options: Box::new(options),
        logging,
        certificates,
        demo_lock: None,
        demo_page: None,
    })
}

/// Wraps `text` like clap's own help.
fn print(text: String) -> Parsed {
    let parsed = clap::Command::new(NAME).override_help(text).try_get_matches_from([NAME, "-h"]);
    Parsed::Print(parsed.expect_err("clap reports help as an error"))
}

fn help() -> String {
    let mut text = "A raft-kv node that takes etcd's flags, ETCD_* variables and --config-file.\n\
                    Each flag may also have the prefix --experimental-.\n"
        .to_owned();
    for row in flags::TABLE {
        text += &format!("\n{:?}. {}.\n", row.treatment, row.note);
        text.extend(row.flags().map(|flag| format!("  --{}\n", flag.name)));
    }
    text
}

fn translate(
    mut settings: Settings,
) -> Result<(NodeOptions, Logging, Vec<AutoCertificate>), String> {
    let mut options = member(&mut settings)?;
    let certificates = security::apply(&mut settings, &mut options)?;
    merge_schemes(&mut options.ports);
    tune(&mut settings, &mut options)?;
    let format = settings.take_with("log-format", |text| match text {
        "json" => Ok(LogFormat::EtcdJson),
        "console" => Ok(LogFormat::Text),
        _ => Err("unknown format; give json or console"),
    })?;
    let level = settings.take_with("log-level", |text| match text {
        "dpanic" | "panic" | "fatal" => Ok(Level::ERROR),
        text => text.parse(),
    })?;
    let (format, level) = (format.unwrap_or(LogFormat::EtcdJson), level.unwrap_or(Level::INFO));
    Ok((options, Logging { format, level, notices: settings.finish()? }, certificates))
}

/// The default options of the member with the given name, cluster and addresses.
fn member(settings: &mut Settings) -> Result<NodeOptions, String> {
    let name = settings.take("name")?.unwrap_or_else(|| "default".to_owned());
    let data_dir = settings.take("data-dir")?.unwrap_or_else(|| format!("{name}.etcd").into());
    let ports = ports(settings)?;
    let has_tls = ports.iter().any(|port| port.traffic == Traffic::Peers && !port.is_plain);
    let given: Option<PeerUrl> = settings.take("initial-advertise-peer-urls")?;
    let own = given.clone().unwrap_or(PeerUrl(Url { has_tls, ..DEFAULT_PEER_URL.parse()? }));
    // As in etcd, the default list stands for this member alone, even if it is spelled out.
    let default: Members = format!("default={DEFAULT_PEER_URL}").parse()?;
    let members = settings.take("initial-cluster")?.filter(|members| *members != default);
    let members = members.unwrap_or_else(|| Members(vec![(name.clone(), own.clone())]));
    let is_new = settings.take_with("initial-cluster-state", |text| match text {
        "new" | "existing" => Ok(text == "new"),
        _ => Err("unknown state; give new or existing"),
    })?;
    let PeerUrl(own) = own;
    if ports.iter().any(|port| port.traffic == Traffic::Peers && port.is_plain == own.has_tls) {
        return Err("the peer URLs mix http and https; use one scheme in --listen-peer-urls and \
                    --initial-advertise-peer-urls"
            .to_owned());
    }
    let client_urls = settings.list("advertise-client-urls")?.into_iter();
    let mut client_urls = Vec::from_iter(client_urls.map(|AdvertisedUrl(url)| url));
    client_urls.extend(client_urls.is_empty().then(|| DEFAULT_CLIENT_URL.to_owned()));
    let cluster = InitialCluster {
        addresses: members.addresses(),
        is_new: is_new != Some(false),
        is_address_given: given.is_some(),
        is_forced: settings.switch("force-new-cluster")? == Some(true),
    };
    Ok(NodeOptions {
        wal_dir: settings.take("wal-dir")?,
        profile: Profile { name, client_urls },
        ports,
        cluster_token: settings.take("initial-cluster-token")?.filter(|it| it != DEFAULT_TOKEN),
        ..NodeOptions::new(1, own.address, BootstrapMode::ByAddress(cluster), data_dir)
    })
}

fn urls(settings: &mut Settings, name: &str, default: &str) -> Result<Vec<ClientUrl>, String> {
    let urls = settings.list(name)?;
    Ok(if urls.is_empty() { vec![default.parse()?] } else { urls })
}

fn ports(settings: &mut Settings) -> Result<Vec<Port>, String> {
    let http: Vec<ClientUrl> = settings.list("listen-client-http-urls")?;
    let clients = if http.is_empty() { Traffic::Clients } else { Traffic::Grpc };
    let mut ports = Vec::new();
    for (traffic, urls) in [
        (clients, urls(settings, "listen-client-urls", DEFAULT_CLIENT_URL)?),
        (Traffic::Http, http),
        (Traffic::Peers, urls(settings, "listen-peer-urls", DEFAULT_PEER_URL)?),
        (Traffic::Metrics, settings.list("listen-metrics-urls")?),
    ] {
        for port in urls.into_iter().map(|url| url.port(traffic)) {
            if !ports.contains(&port) {
                ports.push(port);
            }
        }
    }
    Ok(ports)
}

/// As in etcd, an address that is listed with both `http` and `https` is one port for both.
fn merge_schemes(ports: &mut Vec<Port>) {
    let listed = ports.clone();
    ports.retain_mut(|port| {
        port.offers_tls = listed.contains(&Port { is_plain: !port.is_plain, ..port.clone() });
        port.is_plain || !port.offers_tls
    });
}

/// Sets the timeouts and the limits.
fn tune(settings: &mut Settings, options: &mut NodeOptions) -> Result<(), String> {
    let millis = Duration::from_millis;
    let election = millis(settings.count("election-timeout", u16::MAX.into())?.unwrap_or(1_000));
    let heartbeat = millis(settings.count("heartbeat-interval", u16::MAX.into())?.unwrap_or(100));
    let state_check_interval =
        settings.duration("corrupt-check-time")?.or(options.timing.state_check_interval);
    options.timing = Timing { state_check_interval, ..Timing::new(election, heartbeat) };
    options.history_retention = history_retention(settings)?;
    let undo_retention = settings.take_with("undo-retention", super::retention::parse_undo)?;
    override_with(&mut options.undo_retention, undo_retention);
    options.undo_bytes = settings.take_with("undo-size", super::retention::parse_size)?;
    options.cache_bytes = settings.take_with("cache-size", typed::size)?;
    let mut count =
        |flag, max: usize| settings.count(flag, max as u64).map(|it| it.map(|n| n as usize));
    options.native_txn_ops_max = count("max-txn-ops", TXN_OPS_CEILING)?;
    override_with(&mut options.txn_ops_max, options.native_txn_ops_max);
    override_with(
        &mut options.request_bytes_max,
        count("max-request-bytes", REQUEST_BYTES_CEILING)?,
    );
    options.quota_bytes = settings.count("quota-backend-bytes", i64::MAX.unsigned_abs())?;
    options.archive = settings.take("archive")?;
    options.no_bootstrap = options.archive.is_some();
    override_with(&mut options.etcd_version, settings.take("etcd-version")?);
    let progress = settings.duration("watch-progress-notify-interval")?;
    let progress =
        settings.limit("watch-progress-notify-interval", progress, Duration::from_hours(24));
    override_with(&mut options.watch_progress_interval, progress.map(|it| it.max(millis(100))));
    let slow = settings.duration("warning-unary-request-duration")?;
    override_with(&mut options.slow_request_ms, slow.map(|it| it.as_millis() as u64));
    Ok(())
}

fn override_with<T>(option: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *option = value;
    }
}

/// By default, etcd keeps all history until a client compacts it.
fn history_retention(settings: &mut Settings) -> Result<Retention, String> {
    /// etcd compacts by revision only every 5 minutes, so its clients expect time for a paged list
    /// or to resume a watch, however fast the revisions pass.
    const AGE_MIN: Duration = Duration::from_secs(10);
    let counts_revisions = settings.take_with("auto-compaction-mode", |text| match text {
        "periodic" | "revision" => Ok(text == "revision"),
        _ => Err("unknown mode; give periodic or revision"),
    })? == Some(true);
    // etcd keeps both kinds of value in a duration, whose nanoseconds then count revisions.
    let unit = if counts_revisions { Duration::from_nanos(1) } else { Duration::from_hours(1) };
    let value = settings.take_with("auto-compaction-retention", |text| duration(text, unit))?;
    Ok(match value.filter(|value| !value.is_zero()) {
        Some(value) if counts_revisions => Retention {
            revisions: value.as_nanos().try_into().ok(),
            age_min: Some(AGE_MIN),
            ..Retention::ALL
        },
        age => Retention { age, ..Retention::ALL },
    })
}
