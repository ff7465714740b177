//! The settings file of `raft-cli`, and a node's in its place.

use super::error::CliError;
use super::values::read_file;
use raft_kv_admin::escape;
use raft_kv_client::CertificatePaths;
use raft_kv_net::address::host_and_port;
use raft_kv_net::certificates::{NODE, certificate_path, client_stem, key_path};
use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use toml::{Table, Value};
use toml_writer::ToTomlValue as _;

/// The name of the file, in a directory of certificates or of settings.
pub(super) const FILE_NAME: &str = "raft-cli.toml";

/// The advice for a node's own certificate, which has no rights while authentication is on.
pub(super) const USE_NODE: &str =
    "on a node, have an administrator add the user 'raft-kv node' and grant it a role";

const SYSTEM_DIR: &str = "/etc/raft-kv";
const BYTES_MAX: usize = 1 << 20;
const KEYS: [&str; 6] = ["cluster", "certs-dir", "ca-file", "cert-file", "key-file", "user"];

/// A file with any of these is a node's.
const NODE_KEYS: [&str; 4] = ["id", "data-dir", "listen", "bind"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// As for `--cluster`.
    pub(super) cluster: Option<String>,
    pub(super) paths: CertificatePaths,
    pub(super) user: Option<String>,
}

impl Settings {
    /// Reads a file that the user has named.
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let text = read_file(path, BYTES_MAX)?;
        Self::parse(&text, path.parent().unwrap_or(Path::new("")))
            .map_err(|problem| CliError::usage(format!("{}: {problem}", path.display())))
    }

    /// Reads the user's file, or else the machine's, or else that of the node on this machine.
    /// Also returns its path.
    pub(super) fn find() -> Result<Option<(PathBuf, Self)>, CliError> {
        let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let home = variable("XDG_CONFIG_HOME").or_else(|| Some(env::home_dir()?.join(".config")));
        let own = home.map(|dir| dir.join("raft-kv")).into_iter().chain([SYSTEM_DIR.into()]);
        if let Some(path) = own.map(|dir| dir.join(FILE_NAME)).find(|path| path.exists()) {
            return Self::read(&path).map(|settings| Some((path, settings)));
        }
        // The package installs a sample, whose certificates do not exist.
        let node = variable("RAFT_KV_CONFIG").unwrap_or(Path::new(SYSTEM_DIR).join("raft-kv.toml"));
        let is_usable = |it: &Self| it.paths.own.iter().all(|(_, key)| File::open(key).is_ok());
        Ok(Self::read(&node).ok().filter(is_usable).map(|settings| (node, settings)))
    }

    /// A relative path starts at `dir`.
    fn parse(text: &str, dir: &Path) -> Result<Self, String> {
        let table = text.parse::<Table>().map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            let cause = error.message().replace('\n', ", ") + &escape::first_hidden(text);
            format!("line {line} is not valid TOML ({cause}); write lines like user = \"ann\"")
        })?;
        let table =
            Table::from_iter(table.into_iter().map(|(key, it)| (key.replace('_', "-"), it)));
        let is_node = NODE_KEYS.iter().any(|key| table.contains_key(*key));
        if let Some(key) = table.keys().find(|key| !is_node && !KEYS.contains(&key.as_str())) {
            return Err(format!("unknown key {key:?}; use {}", KEYS.join(", ")));
        }
        let text = |key: &str| match table.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(Value::Array(list))
                if ["cluster", "join"].contains(&key) && list.iter().all(Value::is_str) =>
            {
                Ok(Some(Vec::from_iter(list.iter().filter_map(Value::as_str)).join(",")))
            }
            Some(_) => Err(format!("{key} is not text; put its value in quotes")),
        };
        let path = |key| text(key).map(|path| path.map(|path| dir.join(path)));
        let own = match (path("cert-file")?, path("key-file")?) {
            (Some(_), None) | (None, Some(_)) => {
                return Err("cert-file and key-file belong together; give both".to_owned());
            }
            (certificate, key) => certificate.zip(key),
        };
        let mut paths = CertificatePaths { dir: path("certs-dir")?, ca: path("ca-file")?, own };
        let mut cluster = text("cluster")?;
        if is_node {
            paths.own = paths.own.or(paths.dir.as_deref().map(certificate_on_node));
            let id = table.get("id").and_then(Value::as_integer).unwrap_or(1);
            let client_port = text("bind")?.filter(|_| table.contains_key("peer-listen"));
            cluster = node_addresses(cluster.or(text("join")?), text("listen")?, id, client_port);
        }
        Ok(Self { cluster, paths, user: text("user")? })
    }

    /// The text of a file for the certificate `stem` beside it.
    pub(super) fn text(addresses: Option<&[String]>, stem: &str) -> String {
        let mut text =
            "# Settings of raft-cli. A relative path starts at this file's directory.\n".to_owned();
        text.extend(
            addresses.map(|addresses| format!("cluster = {}\n", addresses.to_toml_value())),
        );
        let [certificate, key] = ["crt", "key"].map(|it| format!("{stem}.{it}").to_toml_value());
        text + &format!("ca-file = \"ca.crt\"\ncert-file = {certificate}\nkey-file = {key}\n")
    }
}

/// Root's certificate if the operator has put it on the node, and otherwise the node's own.
fn certificate_on_node(dir: &Path) -> (PathBuf, PathBuf) {
    let stems = [&*client_stem("root"), NODE, "tls"].map(str::to_owned);
    let stem =
        stems.iter().find(|stem| File::open(key_path(dir, stem)).is_ok()).unwrap_or(&stems[1]);
    (certificate_path(dir, stem), key_path(dir, stem))
}

/// The addresses for clients. The node's own comes first, because the others may have been
/// replaced. With a separate port for peers, the members are taken to serve clients at the port of
/// `bind`.
fn node_addresses(
    members: Option<String>,
    listen: Option<String>,
    id: i64,
    bind: Option<String>,
) -> Option<String> {
    let members = Vec::from_iter(members.iter().flat_map(|list| list.split(',')).map(str::trim));
    let own = listen.as_deref().or_else(|| members.get(usize::try_from(id - 1).ok()?).copied())?;
    let port = bind.as_deref().and_then(|bind| Some(bind.rsplit_once(':')?.1));
    let mut addresses = Vec::new();
    for address in [own].into_iter().chain(members) {
        let for_clients = port.map(|port| format!("{}:{port}", host_and_port(address).0));
        let address = for_clients.unwrap_or_else(|| address.to_owned());
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Some(addresses.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Settings, String> {
        Settings::parse(text, Path::new("/etc/x"))
    }

    #[test]
    fn written_file_is_read_back_with_paths_from_its_directory() {
        let text = Settings::text(Some(&["a:1".into(), "b:2".into()]), "client.o'\"k");
        let [certificate, key] =
            ["crt", "key"].map(|it| format!("/etc/x/client.o'\"k.{it}").into());
        let own = Some((certificate, key));
        let paths = CertificatePaths { dir: None, ca: Some("/etc/x/ca.crt".into()), own };
        assert_eq!(
            parse(&text),
            Ok(Settings { cluster: Some("a:1,b:2".into()), paths, user: None })
        );
    }

    #[test]
    fn node_gives_its_own_address_first() {
        for (text, cluster) in [
            ("id = 2\ncluster = ['a:1', 'b:1']\nquota = '1GiB'", Some("b:1,a:1")),
            ("id = 4\nlisten = 'd:1'\njoin = 'a:1'", Some("d:1,a:1")),
            (
                "id = 1\ncluster = 'a:2,b:2'\npeer_listen = '0.0.0.0:2'\nbind = '0.0.0.0:1'",
                Some("a:1,b:1"),
            ),
            ("data-dir = 'data'", None),
        ] {
            assert_eq!(parse(text).unwrap().cluster.as_deref(), cluster);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, cause) in [
            ("clustre = 'a:1'", "unknown key \"clustre\""),
            ("\nuser = ann", "line 2"),
            ("user = 7", "user is not text"),
            ("cert-file = 'a'", "give both"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
