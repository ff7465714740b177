//! Decides whether a setting that etcd does not have may be ignored.
//!
//! etcd ignores them all, and the files of its users have many. But a typing error must not leave a
//! listener without a check that the operator has asked for.

use crate::command_line::spelling::is_close;

/// The flags that restrict both listeners.
const RESTRICTIONS: [&str; 3] = ["host-whitelist", "tls-min-version", "cipher-suites"];

/// The flags of one listener.
struct Listener {
    certificate: &'static str,
    ca: &'static str,
    auth: &'static str,
    crl: &'static str,
    allowed: [&'static str; 2],
}

const CLIENTS: Listener = Listener {
    certificate: "cert-file",
    ca: "trusted-ca-file",
    auth: "client-cert-auth",
    crl: "client-crl-file",
    allowed: ["client-cert-allowed-cn", "client-cert-allowed-hostname"],
};

const PEERS: Listener = Listener {
    certificate: "peer-cert-file",
    ca: "peer-trusted-ca-file",
    auth: "peer-client-cert-auth",
    crl: "peer-crl-file",
    allowed: ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"],
};

/// A variable, or a key of the file, that is not the name of a flag.
#[derive(Debug)]
pub(super) struct Unknown {
    /// As the user wrote it.
    pub(super) source: String,
    /// The section of the file that it is in, if any.
    pub(super) section: String,
    /// The name that its flag would have.
    pub(super) name: String,
}

impl Unknown {
    /// The flag for a check that is missing, and that this setting may have been meant to turn on.
    pub(super) fn missing_check(&self, is_set: impl Fn(&str) -> bool) -> Option<&'static str> {
        let Self { section, name, .. } = self;
        let is_for_peers = section.contains("peer") || name.starts_with("peer");
        let Listener { certificate, ca, auth, crl, allowed } =
            if is_for_peers { PEERS } else { CLIENTS };
        let has_word = |word| name.split(['-', '.']).any(|it| it == word);
        let is_in_tls_section = section.contains("security") || section.contains("tls");
        let has_tls = is_in_tls_section || is_set(certificate);

        let asks_for_certificates = is_in_tls_section
            || is_close(name, ca)
            || is_close(name, auth)
            || (has_tls && ["ca", "cacert", "auth"].into_iter().any(has_word));
        // A listener with a CA always requires a certificate.
        if asks_for_certificates && !is_set(ca) {
            return Some(ca);
        } else if has_tls && has_word("crl") && !is_set(crl) {
            return Some(crl);
        } else if has_tls && name.contains("allow") && !allowed.into_iter().any(&is_set) {
            return Some(allowed[usize::from(name.contains("host"))]);
        }
        RESTRICTIONS.into_iter().find(|flag| is_close(name, flag) && !is_set(flag))
    }
}
