//! The fields of X.509 certificates that a node acts on.

use super::error::TlsError;
use crate::address::host_and_port;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use std::sync::Arc;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The organizational unit (OU) by which a CA declares that a certificate belongs to a node.
pub(super) const NODE_UNIT: &str = "raft-kv node";

/// The one by which it declares that a certificate may read only metrics and health.
pub(super) const MONITOR_UNIT: &str = "raft-kv monitor";

/// The start of a serial number whose next 8 bytes are the time of issue, in microseconds.
pub(super) const TIMED_SERIAL_PREFIX: &[u8] = b"\x01rkv";

/// The certificate that the remote side of a connection presented, after its chain has been
/// verified. The server adds it to the extensions of each request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RemoteCertificate {
    name: Option<Arc<str>>,
    /// `None` if the certificate lists no extended key usages.
    has_server_usage: Option<bool>,
    /// Whether TLS accepts it from the side that dials.
    pub(super) may_dial: bool,
    has_node_unit: bool,
    is_monitor: bool,
    issued_at: raft_kv_protocol::time::UnixTime,
    /// Whether it has subject alternative names.
    pub(super) has_hosts: bool,
    der: Arc<CertificateDer<'static>>,
}

impl RemoteCertificate {
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let subject = parsed.subject();
        // If there are several, Go uses the last one, and so does etcd.
        let name = subject.iter_common_name().last().and_then(|name| name.as_str().ok());
        let usage = parsed.extended_key_usage().ok().flatten();
        let has_unit = |name| {
            subject.iter_organizational_unit().any(|unit| unit.as_str().is_ok_and(|it| it == name))
        };
        let exact = parsed.raw_serial().strip_prefix(TIMED_SERIAL_PREFIX);
        let not_before = parsed.validity().not_before.timestamp().max(0) as u64 * 1_000_000;
        let issued_at =
            exact.and_then(<[u8]>::first_chunk).map_or(not_before, |it| u64::from_be_bytes(*it));
        Some(Self {
            name: name.map(Arc::from),
            may_dial: usage.as_ref().is_none_or(|usage| usage.value.client_auth),
            has_server_usage: usage.map(|usage| usage.value.server_auth),
            has_node_unit: has_unit(NODE_UNIT),
            is_monitor: has_unit(MONITOR_UNIT),
            issued_at: raft_kv_protocol::time::UnixTime(issued_at),
            has_hosts: !matches!(parsed.subject_alternative_name(), Ok(None)),
            der: Arc::new(der.clone().into_owned()),
        })
    }

    /// The subject's common name (CN), which is the user name of a client.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Whether the extended key usages could be those of a peer of the node that has `own`.
    ///
    /// TLS allows every usage to a certificate that lists none, but many CAs issue those to
    /// clients. One without serverAuth therefore counts only if the node's own is of that kind.
    pub(super) fn has_usages_of_peer(&self, own: &Self) -> bool {
        [Some(true), own.has_server_usage].contains(&self.has_server_usage)
    }

    /// Whether the subject has the organizational unit `raft-kv node`.
    pub fn has_node_unit(&self) -> bool {
        self.has_node_unit
    }

    /// Whether the subject has the organizational unit `raft-kv monitor`.
    pub fn is_monitor(&self) -> bool {
        self.is_monitor
    }

    /// When it was issued, or else the start of its validity. Most CAs put that a little earlier.
    pub fn issued_at(&self) -> raft_kv_protocol::time::UnixTime {
        self.issued_at
    }

    /// Whether the certificate is valid for the host of `address` (`host:port`).
    pub fn is_valid_at(&self, address: &str) -> bool {
        self.is_valid_for(bare_host(address))
    }

    /// Whether the certificate is valid for a DNS name or an IP address.
    pub(super) fn is_valid_for(&self, host: &str) -> bool {
        match (ParsedCertificate::try_from(&*self.der), ServerName::try_from(host)) {
            (Ok(parsed), Ok(name)) => verify_server_name(&parsed, &name).is_ok(),
            _ => false,
        }
    }
}

fn bare_host(address: &str) -> &str {
    host_and_port(address).0.trim_start_matches('[').trim_end_matches(']')
}

/// The name that a certificate must have to be valid for `address` (`host:port`).
pub(super) fn server_name(address: &str) -> Result<ServerName<'static>, TlsError> {
    let host = bare_host(address);
    ServerName::try_from(host.to_owned()).map_err(|_| {
        TlsError(format!("no certificate can be valid for {host}; use a DNS name or an IP address"))
    })
}

/// The period in which a certificate is valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of the period.
    pub not_before: i64,
    /// The time of expiry.
    pub not_after: i64,
}

impl Validity {
    pub(super) fn of(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let validity = parsed.validity();
        Some(Self {
            not_before: validity.not_before.timestamp(),
            not_after: validity.not_after.timestamp(),
        })
    }

    /// The seconds until expiry by the wall clock. Negative once the certificate has expired.
    pub fn remaining_seconds(&self) -> i64 {
        self.not_after - now()
    }

    /// Whether less than 30 days and less than a quarter of the period remain. Tools that renew
    /// certificates automatically do so before that.
    pub fn is_due_for_renewal(&self) -> bool {
        self.remaining_seconds() < (30 * DAY_SECONDS).min((self.not_after - self.not_before) / 4)
    }

    /// The time of expiry, such as `2031-05-17 08:30 UTC`.
    pub fn expires_at(&self) -> String {
        let at = timestamp(self.not_after);
        format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
    }
}

pub(super) const DAY_SECONDS: i64 = 24 * 60 * 60;

/// The wall clock, in seconds since the Unix epoch.
pub(super) fn now() -> i64 {
    UnixTime::now().as_secs() as i64
}

/// Converts seconds since the Unix epoch. Every date that X.509 can express is in range.
pub(super) fn timestamp(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_in_the_last_30_days_or_the_last_quarter() {
        let is_due = |days_used: i64, days_left: i64| {
            let not_before = now() - days_used * DAY_SECONDS;
            Validity { not_before, not_after: now() + days_left * DAY_SECONDS }.is_due_for_renewal()
        };
        assert!(is_due(336, 29) && !is_due(334, 31));
        assert!(is_due(8, 2) && !is_due(7, 3));
        assert!(is_due(10, -1));
    }
}
