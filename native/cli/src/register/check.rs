//! The health check of `register`.

use super::https;
use crate::child::{self, KillOnDrop, Reaper};
use crate::error::CliError;
use raft_kv_net::address::Address;
use raft_kv_net::tls::install_provider;
use reqwest::{ClientBuilder, Url};
use std::error::Error;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::net::TcpStream;

/// The argument of `--check`.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Http(Url),
    Tcp(String),
    Shell(String),
}

impl Target {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_scheme = |(scheme, _): &(&str, &str)| scheme.chars().all(char::is_alphanumeric);
        let Some((scheme, rest)) = text.trim().split_once("://").filter(is_scheme) else {
            let command = Some(text.to_owned()).filter(|it| !it.trim().is_empty());
            return command.map(Self::Shell).ok_or("expected a URL or a command".to_owned());
        };
        match &*scheme.to_ascii_lowercase() {
            "tcp" => rest.trim_end_matches('/').parse().map(|Address(it)| Self::Tcp(it)),
            "http" | "https" => Url::parse(text).map(Self::Http).map_err(|it| it.to_string()),
            _ => Err("expected an http, https or tcp URL, or a command".to_owned()),
        }
    }
}

pub(super) enum Check {
    Http(reqwest::Client, Url),
    /// The file is read for each check, because a service may create or renew its certificate.
    HttpsTrusting(PathBuf, Url),
    Tcp(String),
    Shell(String, Reaper),
}

impl Check {
    pub(super) fn new(
        target: Target,
        trusted: Option<PathBuf>,
        reaper: &Reaper,
    ) -> Result<Self, CliError> {
        match (target, trusted) {
            (Target::Http(url), Some(file)) if url.scheme() == "https" => {
                Ok(Self::HttpsTrusting(file, url))
            }
            (_, Some(_)) => Err(CliError::usage(
                "--check-ca is only for an https check; remove it, or give --check an https URL",
            )),
            (Target::Http(url), None) => {
                // The system's CAs take memory, and a container may have none.
                let builder =
                    if url.scheme() == "http" { builder().tls_certs_only([]) } else { builder() };
                let client = builder.build().map_err(|error| {
                    let cause = cause(&error);
                    CliError::usage(format!(
                        "cannot use the system's CAs ({cause}); give --check-ca"
                    ))
                })?;
                Ok(Self::Http(client, url))
            }
            (Target::Tcp(address), None) => Ok(Self::Tcp(address)),
            (Target::Shell(script), None) => Ok(Self::Shell(script, reaper.clone())),
        }
    }

    /// Returns why the service is not healthy. Dropping the future kills a command.
    pub(super) async fn run(&self) -> Result<(), String> {
        match self {
            Self::Http(client, url) => get(client, url).await,
            Self::HttpsTrusting(file, url) => {
                let builder = builder().tls_backend_preconfigured(https::trusting(file)?);
                get(&builder.build().map_err(|error| cause(&error))?, url).await
            }
            Self::Tcp(address) => {
                TcpStream::connect(address).await.map(drop).map_err(|it| cause(&it))
            }
            Self::Shell(script, reaper) => {
                let mut command = child::shell(script.as_ref());
                command
                    .process_group(0)
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null());
                let mut process = KillOnDrop(reaper.spawn(&mut command).map_err(|it| cause(&it))?);
                match child::exit_code(process.0.wait().await) {
                    0 => Ok(()),
                    code => Err(format!("its command has exited with {code}")),
                }
            }
        }
    }
}

fn builder() -> ClientBuilder {
    install_provider();
    // Each check connects anew, as the service's next client would.
    let builder = reqwest::Client::builder().pool_max_idle_per_host(0);
    builder.no_proxy().redirect(reqwest::redirect::Policy::none())
}

async fn get(client: &reqwest::Client, url: &Url) -> Result<(), String> {
    let response = client.get(url.clone()).send().await;
    let status = response.map_err(|it| https::explain(&it).unwrap_or_else(|| cause(&it)))?.status();
    if status.as_u16() < 400 { Ok(()) } else { Err(format!("its status is {status}")) }
}

/// The innermost error. The outer ones repeat the URL, which may have a password.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
