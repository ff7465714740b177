//! The health check of `register`.

use crate::child;
use raft_kv_net::address::Address;
use raft_kv_net::tls::install_provider;
use reqwest::Url;
use rustix::process::{Pid, Signal, kill_process_group};
use std::error::Error;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

#[derive(Clone, Debug)]
pub(super) enum Check {
    Http(reqwest::Client, Url),
    Tcp(String),
    Shell(String),
}

impl Check {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_scheme = |(scheme, _): &(&str, &str)| scheme.chars().all(char::is_alphanumeric);
        let Some((scheme, rest)) = text.trim().split_once("://").filter(is_scheme) else {
            let command = Some(text.to_owned()).filter(|it| !it.trim().is_empty());
            return command.map(Self::Shell).ok_or("expected a URL or a command".to_owned());
        };
        match &*scheme.to_ascii_lowercase() {
            "tcp" => rest.trim_end_matches('/').parse().map(|Address(it)| Self::Tcp(it)),
            "http" | "https" => {
                let url = Url::parse(text).map_err(|error| error.to_string())?;
                install_provider();
                // Each check connects anew, as the service's next client would.
                let builder = reqwest::Client::builder().pool_max_idle_per_host(0);
                let builder = builder.no_proxy().redirect(reqwest::redirect::Policy::none());
                // The system's CAs take memory, and a container may have none.
                let builder =
                    if url.scheme() == "http" { builder.tls_certs_only([]) } else { builder };
                Ok(Self::Http(builder.build().map_err(|error| cause(&error))?, url))
            }
            _ => Err("expected an http, https or tcp URL, or a command".to_owned()),
        }
    }

    /// Returns why the service is not healthy. Dropping the future kills a command.
    pub(super) async fn run(&self) -> Result<(), String> {
        match self {
            Self::Http(client, url) => {
                let response = client.get(url.clone()).send().await.map_err(|it| cause(&it))?;
                let status = response.status();
                if status.as_u16() < 400 { Ok(()) } else { Err(format!("its status is {status}")) }
            }
            Self::Tcp(address) => {
                TcpStream::connect(address).await.map(drop).map_err(|it| cause(&it))
            }
            Self::Shell(script) => {
                let mut command = child::shell(script.as_ref());
                command
                    .process_group(0)
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null());
                let mut process = command.spawn().map_err(|error| cause(&error))?;
                let _group = Group(Pid::from_child(&process));
                let status =
                    spawn_blocking(move || process.wait()).await.map_err(|it| cause(&it))?;
                match child::exit_code(status.map_err(|error| cause(&error))?) {
                    0 => Ok(()),
                    code => Err(format!("its command has exited with {code}")),
                }
            }
        }
    }
}

/// Kills what is left of a command when it is dropped.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// The innermost error. The outer ones repeat the URL, which may have a password.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
