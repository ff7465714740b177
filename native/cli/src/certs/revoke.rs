//! `raft-cli certs revoke`: adds certificates to the CA's revocation list.

use crate::error::CliError;
use crate::output::Output;
use raft_kv_client::Error;
use raft_kv_net::certificates::{self, CA, client_stem, revocations_path};
use raft_kv_net::tls::issue::Authority;
use serde_json::json;
use std::path::Path;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli certs revoke certs alice                    # all that this directory has issued to alice
  raft-cli certs revoke certs laptop/client.alice.crt  # only this one
Then copy certs/ca.crl to the --certs-dir of every node. Within 2 seconds, a node refuses those
certificates and ends their connections, without a restart. A revocation cannot be taken back, but a
user can get a new certificate.";

pub(super) fn run(dir: &Path, subject: &Path, output: &Output) -> Result<(), CliError> {
    let authority = Authority::load(&certificates::read_pair(dir, CA)?)?;
    let (name, list) = (subject.to_string_lossy(), revocations_path(dir));
    let files = if subject.is_file() {
        vec![certificates::read(subject)?]
    } else {
        certificates::issued(dir, &client_stem(&name))?
    };
    if files.is_empty() {
        let message = format!(
            "{name} is neither a file nor a user whose certificate {} has; give the path of the \
             certificate",
            dir.display()
        );
        return Err(CliError::reworded(&Error::NotFound.into(), message));
    }
    let earlier = list.exists().then(|| certificates::read(&list)).transpose()?;
    let (text, count) = authority.revoke(earlier.as_ref(), &files)?;
    certificates::write_revocations(dir, text.as_bytes())?;
    let (list, plural) = (list.display().to_string(), if count == 1 { "" } else { "s" });
    let text = format!(
        "Wrote {list}: revoked {count} more certificate{plural}. Nodes refuse them once their \
         --certs-dir has this file"
    );
    Ok(output.line(&json!({ "crl": list, "revoked": count }), &text)?)
}
