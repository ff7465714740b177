//! `raft-cli certs check`: says which certificates a node would accept.

use crate::error::CliError;
use crate::output::Output;
use raft_kv_net::certificates::{CertificatePaths, read, revocations_path};
use raft_kv_net::tls::{self, Pem, TlsError, Uses};
use serde_json::json;
use std::path::{Path, PathBuf};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli certs check --ca-file /etc/etcd/ca.crt /etc/etcd/*.crt clients/*.pem
Run it before a move from etcd, with the certificates of all members and clients. Each file has one
certificate, followed by any intermediate CAs. If NAME.key is beside NAME.crt, it is checked too.
Exits with 1 if a node would refuse any of them. They are checked against the revocation lists in
ca.crl beside the CA's certificate, and in --crl-file.";

pub(super) fn run(
    files: &[PathBuf],
    crl_file: Option<PathBuf>,
    paths: &CertificatePaths,
    output: &Output,
) -> Result<(), CliError> {
    let ca = paths.read_ca()?.ok_or_else(TlsError::no_ca)?;
    let dir = paths.dir.as_deref().or_else(|| paths.ca.as_deref()?.parent());
    let beside = dir.map(revocations_path).filter(|path| path.exists());
    let crls = crl_file.iter().chain(&beside).map(|path| read(path));
    let crls = crls.collect::<Result<Vec<_>, _>>()?;
    let lists = Vec::from_iter(crls.iter().map(|it| it.source.as_str())).join(" and ");
    output.info(&match lists.as_str() {
        "" => format!("Checking against {}, without a revocation list", ca.source),
        lists => format!("Checking against {}, and the revocations in {lists}", ca.source),
    });
    let mut has_failed = false;
    for path in files {
        let (name, result) = (path.display(), check(&ca, &crls, path));
        has_failed |= result.is_err();
        let (line, found) = match &result {
            Ok(uses) => (format!("OK    {name} {}", describe(uses)), describe(uses)),
            Err(error) => (format!("FAIL  {error}"), error.to_string()),
        };
        let object = json!({ "file": name.to_string(), "ok": result.is_ok(), "found": found });
        output.line(&object, &line)?;
    }
    if has_failed { Err(CliError::Exit(1)) } else { Ok(()) }
}

fn check(ca: &Pem, crls: &[Pem], path: &Path) -> Result<Uses, TlsError> {
    let key = Some(path.with_extension("key")).filter(|key| key.exists());
    tls::check(ca, crls, &read(path)?, key.as_deref().map(read).transpose()?)
}

fn describe(uses: &Uses) -> String {
    match uses {
        Uses::Authority => "is a trusted CA, which no client or node can present as its own".into(),
        Uses::Monitor => "works only for metrics and health".into(),
        Uses::Server => "works for a node's client port, but not for a peer or a client".into(),
        Uses::Client { name, is_server } => {
            let user = name.as_ref().map_or(String::new(), |name| format!(", as user {name:?}"));
            format!("works for {}a client{user}", if *is_server { "a node, and for " } else { "" })
        }
    }
}
