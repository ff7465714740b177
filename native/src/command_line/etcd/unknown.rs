//! Decides whether a setting that etcd does not have may be ignored.
//!
//! etcd ignores them all, and the files of its users have many. But a typing error must not leave a
//! listener without a check that the operator has asked for.

use crate::command_line::spelling::is_close;

/// The flags that narrow who is served, beyond the check of the certificate itself.
const RESTRICTIONS: [&str; 8] = [
    "client-crl-file",
    "peer-crl-file",
    "client-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "host-whitelist",
    "tls-min-version",
    "cipher-suites",
];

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
        let resembles =
            |flag: &str| is_close(&self.name, flag) || flag == format!("client-{}", self.name);
        if let Some(flag) = RESTRICTIONS.into_iter().find(|flag| resembles(flag) && !is_set(flag)) {
            return Some(flag);
        }
        let is_for_peers = self.section.contains("peer") || self.name.starts_with("peer");
        let flags @ [ca, _] = match is_for_peers {
            true => ["peer-trusted-ca-file", "peer-client-cert-auth"],
            false => ["trusted-ca-file", "client-cert-auth"],
        };
        let is_about_tls = ["security", "tls"].iter().any(|word| self.section.contains(word))
            || flags.into_iter().any(resembles);
        // A listener with a CA always requires a certificate.
        (is_about_tls && !is_set(ca)).then_some(ca)
    }
}
