//! The flags that say how `raft-cli` connects to nodes, and the settings that stand in for them.

use super::auth::UserArg;
use super::demo;
use super::error::CliError;
use super::settings::{FILE_NAME, Settings};
use clap::Args;
use raft_kv_client::{CertificatePaths, ConnectOptions, Login};
use raft_kv_net::address::Addresses;
use raft_kv_net::certificates::{CA, NODE, certificate_path};
use raft_kv_net::tls::TlsError;
use std::path::{Path, PathBuf};
use std::str::FromStr;

const HEADING: &str = "Connection options";

/// The value of `--cluster`: a list of `host:port`, or of URLs as etcdctl takes them.
#[derive(Clone, Debug)]
pub(super) struct Endpoints {
    pub(super) addresses: Vec<String>,
    /// Whether any of them is an `https` URL.
    requires_tls: bool,
}

impl Default for Endpoints {
    fn default() -> Self {
        let addresses = (8001..=8003).map(|port| format!("localhost:{port}")).collect();
        Self { addresses, requires_tls: false }
    }
}

impl FromStr for Endpoints {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_ascii_lowercase();
        let bare = text.split(',').map(|endpoint| {
            let address = match endpoint.trim().split_once("://") {
                Some(("http" | "https", address)) => address.trim_end_matches('/'),
                _ => endpoint.trim(),
            };
            // As for etcdctl, the address to which a node binds means this machine.
            match address.rsplit_once(':') {
                Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
                Some(("[::]", port)) => format!("[::1]:{port}"),
                _ => address.to_owned(),
            }
        });
        let Addresses(addresses) = bare.collect::<Vec<_>>().join(",").parse()?;
        Ok(Self { addresses, requires_tls: text.contains("https://") })
    }
}

#[derive(Args, Debug)]
pub(super) struct ConnectArgs {
    /// Take the addresses, certificates and user from this file [default: raft-cli.toml in
    /// --certs-dir, ~/.config/raft-kv or /etc/raft-kv, or else the settings of this machine's node]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    #[arg(env = "RAFT_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,

    /// Use TLS, with ca.crt and the client certificate in this directory; see `certs`
    #[arg(long, global = true, help_heading = HEADING, value_name = "DIR")]
    #[arg(env = "RAFT_CERTS_DIR", hide_env_values = true)]
    certs_dir: Option<PathBuf>,

    /// Use TLS, and trust the CAs in this file
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    #[arg(env = "RAFT_CA_FILE", hide_env_values = true)]
    ca_file: Option<PathBuf>,

    /// The client certificate to present
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    #[arg(env = "RAFT_CERT_FILE", hide_env_values = true)]
    cert_file: Option<PathBuf>,

    /// The private key of --cert-file
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    #[arg(env = "RAFT_KEY_FILE", hide_env_values = true)]
    key_file: Option<PathBuf>,

    /// Log in as this user; the password may also come from RAFT_PASSWORD or a prompt
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME[:PASSWORD]")]
    #[arg(env = "RAFT_USER", hide_env_values = true, value_parser = UserArg::parse)]
    user: Option<UserArg>,
}

impl ConnectArgs {
    /// Fills in what the flags and variables leave open from a settings file. Returns the
    /// addresses, if anything names them.
    pub(super) fn complete(
        &mut self,
        given: Option<Endpoints>,
    ) -> Result<Option<Endpoints>, CliError> {
        let beside = self.certs_dir.as_ref().map(|dir| dir.join(FILE_NAME));
        let named = self.config.clone().or(beside.filter(|path| path.exists()));
        let settings = match &named {
            Some(path) => Some(Settings::read(path)?),
            None => match Settings::find()? {
                Some((path, settings)) => {
                    if given.is_none() && settings.cluster.is_some() {
                        demo::check_not_suspended(&path)?;
                    }
                    Some(settings)
                }
                None => None,
            },
        };
        let Some(Settings { cluster, paths, user }) = settings else { return Ok(given) };
        let cluster =
            cluster.map(|list| list.parse::<Endpoints>()).transpose().map_err(|cause| {
                CliError::usage(format!("the settings file has an invalid cluster: {cause}"))
            })?;
        // Credentials that nobody has named must not go to another cluster than theirs.
        let known = cluster.clone().unwrap_or_default().addresses;
        let mut addresses = given.iter().flat_map(|given| &given.addresses);
        if named.is_none() && !addresses.all(|address| known.contains(address)) {
            return Ok(given);
        }
        let has_own =
            self.certs_dir.is_some() || self.cert_file.is_some() || self.key_file.is_some();
        if !has_own {
            (self.certs_dir, (self.cert_file, self.key_file)) = (paths.dir, paths.own.unzip());
            self.ca_file = self.ca_file.take().or(paths.ca);
        } else if self.certs_dir.is_none() {
            let in_directory = paths.dir.map(|dir| certificate_path(&dir, CA));
            self.ca_file = self.ca_file.take().or(paths.ca).or(in_directory);
        }
        // A log-in would override the certificate that a flag has chosen.
        let user = user.filter(|_| !has_own || named.is_some());
        self.user = self.user.take().or(user.and_then(|user| UserArg::parse(&user).ok()));
        Ok(given.or(cluster))
    }

    /// Whether the only credential is the certificate of a node.
    pub(super) fn is_node(&self) -> bool {
        self.user.is_none()
            && self.cert_file.as_deref().and_then(Path::file_stem) == Some(NODE.as_ref())
    }

    /// The credentials of `--user`. May ask for the password.
    pub(super) fn login(&self) -> Result<Option<Login>, CliError> {
        self.user.as_ref().filter(|user| !user.is_empty()).map(UserArg::login).transpose()
    }

    /// The files that the flags name.
    pub(super) fn paths(&self) -> CertificatePaths {
        CertificatePaths {
            dir: self.certs_dir.clone(),
            ca: self.ca_file.clone(),
            own: self.cert_file.clone().zip(self.key_file.clone()),
        }
    }

    /// Reads the files that the flags name.
    pub(super) fn options(&self, cluster: &Endpoints) -> Result<ConnectOptions, TlsError> {
        if self.cert_file.is_some() != self.key_file.is_some() {
            let message = "--cert-file and --key-file belong together; give both";
            return Err(TlsError::new(message.to_owned()));
        }
        let paths = self.paths();
        if paths == CertificatePaths::default() {
            if cluster.requires_tls {
                let message = "an https URL needs the cluster's CA; add --ca-file or --certs-dir";
                return Err(TlsError::new(message.to_owned()));
            }
            return Ok(ConnectOptions::default());
        }
        ConnectOptions::with_tls(&paths)
    }
}
