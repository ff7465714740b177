//! `raft-cli certs`: creates a CA, and issues, revokes and checks certificates. It contacts no
//! node.

mod check;
mod revoke;

use super::error::CliError;
use super::output::{Output, print};
use super::output_file;
use super::settings::{FILE_NAME, Settings};
use clap::{Args, Subcommand};
use raft_kv_net::address::is_loopback;
use raft_kv_net::certificates::{
    self, CA, CertificatePaths, NODE, certificate_path, client_stem, key_path,
};
use raft_kv_net::tls::TlsError;
use raft_kv_net::tls::issue::{Authority, Issued, hosts_of};
use rustls::pki_types::DnsName;
use serde_json::json;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli certs init certs db1 db2 db3
  raft-kv --id 1 --cluster db1:8001,db2:8001,db3:8001 --certs-dir certs --data-dir data
  raft-cli --cluster db1:8001 --certs-dir certs status
  raft-cli certs client certs alice --out alice    # a directory to hand to alice
  raft-cli --certs-dir alice status                # it has her certificate and the addresses
  raft-cli certs node certs db4 --out db4          # a directory for a new node
  raft-cli certs node certs                        # renew node.crt for the same hosts
A node needs ca.crt, node.crt, node.key and any ca.crl, and reloads them when they change. Only this
command needs ca.key, so keep that file off the nodes.";

/// The longest common name (RFC 5280, appendix A.1).
const USER_BYTES_MAX: usize = 64;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a CA, one certificate for all nodes, and a client certificate for the user root
    #[command(after_help = EXAMPLES)]
    Init {
        /// The directory for the files; it must not have a CA yet
        dir: PathBuf,
        /// The DNS names or IP addresses of the nodes; localhost is always included
        #[arg(value_name = "HOST", required = true, value_delimiter = ',', value_parser = host)]
        hosts: Vec<String>,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Issue or renew a node certificate
    #[command(after_help = EXAMPLES)]
    Node {
        /// The directory with ca.crt and ca.key
        dir: PathBuf,
        /// The DNS names or IP addresses [default: those of the certificate that is replaced]
        #[arg(value_name = "HOST", value_delimiter = ',', value_parser = host)]
        hosts: Vec<String>,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Issue or renew a client certificate, with a settings file for the nodes of --cluster
    #[command(after_help = EXAMPLES)]
    Client {
        /// The directory with ca.crt and ca.key
        dir: PathBuf,
        /// The user name, which becomes the certificate's common name
        #[arg(value_name = "USER", value_parser = user_name)]
        name: String,
        /// Let it read only metrics and health, whether authentication is on or off
        #[arg(long)]
        monitor: bool,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Revoke a user's certificates, or the one in a file
    #[command(after_help = revoke::EXAMPLES)]
    Revoke {
        /// The directory with ca.crt and ca.key
        dir: PathBuf,
        /// A user name, or the path of a certificate
        #[arg(value_name = "USER|FILE")]
        subject: PathBuf,
    },
    /// Check that a node would accept these certificates, with the CAs of --ca-file or --certs-dir
    #[command(after_help = check::EXAMPLES)]
    Check {
        /// The certificates, in PEM format
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// A file of revocation lists, as for a node
        #[arg(long, value_name = "FILE")]
        crl_file: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub(super) struct Lifetime {
    /// How long node and client certificates are valid; a CA is valid for 10 years
    #[arg(long, value_name = "N", default_value_t = 365)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
}

#[derive(Args, Debug)]
pub(super) struct IssueOptions {
    /// Write the certificate, its key and a copy of ca.crt to this directory instead
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    lifetime: Lifetime,
}

pub(super) fn run(
    command: Command,
    addresses: Option<Vec<String>>,
    paths: &CertificatePaths,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        Command::Init { dir, hosts, lifetime: Lifetime { days } } => {
            let (authority, ca) = Authority::generate()?;
            let (node, root) = (authority.node(&hosts, days)?, authority.client("root", days)?);
            certificates::create_ca(&dir, &ca)?;
            certificates::write_pair(&dir, NODE, &node)?;
            certificates::write_pair(&dir, &client_stem("root"), &root)?;
            certificates::record(&dir, &client_stem("root"), &root)?;
            report(&dir, CA, &ca, "the CA", output)?;
            report(&dir, NODE, &node, &format!("nodes at {}", hosts.join(", ")), output)?;
            report(&dir, &client_stem("root"), &root, "user root", output)
        }
        Command::Node { dir, mut hosts, options } => {
            if hosts.is_empty() {
                let replaced = certificate_path(options.out.as_ref().unwrap_or(&dir), NODE);
                if !replaced.exists() {
                    let path = replaced.display();
                    return Err(
                        TlsError::new(format!("there is no {path} to renew; give hosts")).into()
                    );
                }
                hosts = hosts_of(&certificates::read(&replaced)?)?;
            }
            let subject = format!("nodes at {}", hosts.join(", "));
            issue(&dir, &options, NODE, &subject, output, |ca, days| ca.node(&hosts, days))?;
            Ok(options.out.map_or(Ok(()), |out| certificates::copy_revocations(&dir, &out))?)
        }
        Command::Revoke { dir, subject } => revoke::run(&dir, &subject, output),
        Command::Check { files, crl_file } => check::run(&files, crl_file, paths, output),
        Command::Client { dir, name, monitor: true, options } => {
            let (stem, subject) = (client_stem(&name), "metrics and health only");
            issue(&dir, &options, &stem, subject, output, |ca, days| ca.monitor(&name, days))
        }
        Command::Client { dir, name, monitor: false, options } => {
            let (stem, subject) = (client_stem(&name), format!("user {name}"));
            issue(&dir, &options, &stem, &subject, output, |ca, days| ca.client(&name, days))?;
            write_settings(&dir, options.out.as_deref(), &stem, addresses, output)
        }
    }
}

/// Writes the settings file for the certificate `stem`. A renewal keeps the one that is there,
/// unless it names other `addresses`.
fn write_settings(
    dir: &Path,
    out: Option<&Path>,
    stem: &str,
    addresses: Option<Vec<String>>,
    output: &Output,
) -> Result<(), CliError> {
    let is_own = |out: &&Path| out.canonicalize().ok() != dir.canonicalize().ok();
    let path = out.filter(is_own).map_or(dir.join(format!("{stem}.toml")), |it| it.join(FILE_NAME));
    if path.exists() && addresses.is_none() {
        return Ok(());
    }
    let addresses = addresses.or_else(|| addresses_of_nodes(dir));
    output_file::write(&path, Settings::text(addresses.as_deref(), stem).as_bytes()).map_err(
        |error| {
            CliError::io(format!("cannot write {} ({error}); check the directory", path.display()))
        },
    )?;
    let nodes = addresses.map_or("localhost".to_owned(), |addresses| addresses.join(","));
    output.info(&format!(
        "Wrote {}: settings for the nodes at {nodes}; for others, add --cluster",
        path.display()
    ));
    Ok(())
}

/// The hosts of the nodes' certificate in `dir`, with the default port.
fn addresses_of_nodes(dir: &Path) -> Option<Vec<String>> {
    let hosts = hosts_of(&certificates::read(&certificate_path(dir, NODE)).ok()?).ok()?;
    let remote = hosts.into_iter().filter(|host| !is_loopback(host) && !host.starts_with('*'));
    let address = |host: String| match host.parse() {
        Ok(ip) => SocketAddr::new(ip, 8001).to_string(),
        Err(_) => format!("{host}:8001"),
    };
    Some(Vec::from_iter(remote.map(address))).filter(|addresses| !addresses.is_empty())
}

/// Signs one certificate with the CA in `dir`, and writes it as `stem`.
fn issue(
    dir: &Path,
    options: &IssueOptions,
    stem: &str,
    subject: &str,
    output: &Output,
    sign: impl FnOnce(&Authority, u32) -> Result<Issued, TlsError>,
) -> Result<(), CliError> {
    let ca = certificates::read_pair(dir, CA)?;
    let issued = sign(&Authority::load(&ca)?, options.lifetime.days)?;
    let out = options.out.as_deref().unwrap_or(dir);
    certificates::copy_ca(out, &ca.certificate)?;
    certificates::record(dir, stem, &issued)?;
    certificates::write_pair(out, stem, &issued)?;
    report(out, stem, &issued, subject, output)
}

fn report(
    dir: &Path,
    stem: &str,
    issued: &Issued,
    subject: &str,
    output: &Output,
) -> Result<(), CliError> {
    let [certificate, key] =
        [certificate_path(dir, stem), key_path(dir, stem)].map(|path| path.display().to_string());
    if output.json {
        let not_after = issued.validity.not_after;
        let line = json!({ "certificate": certificate, "key": key, "not_after": not_after });
        return Ok(output.json(&line)?);
    }
    let expiry = issued.validity.expires_at();
    Ok(print(|out| writeln!(out, "Wrote {certificate} and {key}: {subject}, until {expiry}"))?)
}

/// Parses a DNS name, a wildcard such as `*.db.example`, or an IP address. A port is ignored, so
/// that the value of `--cluster` can be given.
fn host(text: &str) -> Result<String, String> {
    let text = text.trim().to_ascii_lowercase();
    let host = match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && text.parse::<IpAddr>().is_err() => {
            host
        }
        _ => &text,
    };
    if let Ok(ip) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(ip.to_string());
    }
    match DnsName::try_from(host.strip_prefix("*.").unwrap_or(host)) {
        Ok(_) => Ok(host.to_owned()),
        Err(_) => Err("not a host; give a DNS name or an IP address".to_owned()),
    }
}

/// Parses a user name that can be part of a file name.
fn user_name(text: &str) -> Result<String, String> {
    let is_valid = (1..=USER_BYTES_MAX).contains(&text.len())
        && !text.contains(|c: char| c == '/' || c.is_control());
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| format!("not a user name; give 1 to {USER_BYTES_MAX} bytes without a slash"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_may_have_ports_brackets_and_wildcards() {
        for (text, expected) in [
            ("DB1", "db1"),
            ("db1:8001", "db1"),
            ("*.db.example", "*.db.example"),
            ("10.0.0.1:8001", "10.0.0.1"),
            ("fe80::1", "fe80::1"),
            ("[fe80::1]:8001", "fe80::1"),
        ] {
            assert_eq!(host(text).as_deref(), Ok(expected));
        }
        for text in ["", "*", "a b", "https://db1", "db1:http", "dü"] {
            assert!(host(text).is_err(), "{text}");
        }
    }
}
