//! What the key browser shows, and the link to it.
//!
//! A location only selects what is read. It cannot open a dialog or reveal a secret, so a link from
//! anyone is harmless.

use super::leases::LeaseFilter;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{LeaseId, Revision};

/// The characters that a link escapes.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b':');

/// A longer link is rejected, because its key could exceed the size of a request.
const LINK_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    /// The tree lists the keys that start with this.
    pub prefix: Bytes,
    /// The revision at which the keys are shown. By default they follow the current one.
    pub at: Option<Revision>,
    /// The tree is replaced by the keys whose name contains this.
    pub search: Option<Bytes>,
    pub key: Option<Bytes>,
    /// The selected key is shown as of this revision, rather than as of `at`.
    pub version: Option<Revision>,
    /// The value is replaced by its difference from this version.
    pub diff: Option<Base>,
    /// The list of changes has only those that match this, and ends with this revision.
    pub filter: Option<Bytes>,
    pub until: Option<Revision>,
    /// Leases are shown in place of keys.
    pub leases: Option<LeaseFilter>,
}

/// The other version of a diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Base {
    Previous,
    /// The version as of this revision.
    At(Revision),
}

impl Location {
    /// The same moment at another prefix.
    pub(super) fn browse(&self, prefix: Bytes) -> Self {
        Self { prefix, at: self.at, ..Self::default() }
    }

    /// The same list with another key selected.
    pub(super) fn select(&self, key: Bytes) -> Self {
        Self { key: Some(key), version: None, diff: None, leases: None, ..self.clone() }
    }

    /// The same keys at another moment.
    pub(super) fn travel(&self, at: Option<Revision>) -> Self {
        Self { at, version: None, diff: None, leases: None, ..self.clone() }
    }

    /// The key to show. A prefix that is not a folder may be the name of one.
    pub(super) fn selected(&self) -> Option<&Bytes> {
        let is_name = self.prefix.last().is_some_and(|last| *last != b'/');
        self.key.as_ref().or(is_name.then_some(&self.prefix))
    }

    /// Parses what follows `#cluster/keys` in a link.
    pub(super) fn parse(link: &str) -> Option<Self> {
        let bytes = |text| Bytes::from(percent_decode_str(text).collect::<Vec<_>>());
        let name = |text| Some(bytes(text)).filter(|name| !name.is_empty());
        let revision = |text: &str| text.parse().ok().filter(|it| *it > 0).map(Revision);
        let (path, query) = link.split_once('?').unwrap_or((link, ""));
        let prefix = if path.is_empty() { path } else { path.strip_prefix('/')? };
        let prefix = (link.len() <= LINK_BYTES_MAX).then(|| bytes(prefix))?;
        let mut location = Self { prefix, ..Self::default() };
        for parameter in query.split_terminator('&') {
            match parameter.split_once('=')? {
                ("at", text) => location.at = Some(revision(text)?),
                ("search", text) => location.search = Some(name(text)?),
                ("filter", text) => location.filter = Some(name(text)?),
                ("until", text) => location.until = Some(revision(text)?),
                ("key", text) => location.key = Some(name(text)?),
                ("version", text) => location.version = Some(revision(text)?),
                ("diff", "previous") => location.diff = Some(Base::Previous),
                ("diff", text) => location.diff = Some(Base::At(revision(text)?)),
                ("leases", text) => location.leases = Some(LeaseFilter::Page(text.parse().ok()?)),
                ("lease", text) => {
                    let id = LeaseId(u64::from_str_radix(text, 16).ok()?);
                    location.leases = Some(LeaseFilter::Single(id));
                }
                _ => return None,
            }
        }
        Some(location)
    }

    /// The inverse of [`Location::parse`].
    pub(super) fn link(&self) -> String {
        let encode = |bytes: &Bytes| percent_encode(bytes, ESCAPED).to_string();
        let parameters = [
            self.at.map(|at| format!("at={at}")),
            self.search.as_ref().map(|text| format!("search={}", encode(text))),
            self.key.as_ref().map(|key| format!("key={}", encode(key))),
            self.version.map(|version| format!("version={version}")),
            self.diff.map(|base| match base {
                Base::Previous => "diff=previous".to_owned(),
                Base::At(revision) => format!("diff={revision}"),
            }),
            self.filter.as_ref().map(|text| format!("filter={}", encode(text))),
            self.until.map(|until| format!("until={until}")),
            self.leases.map(|filter| match filter {
                LeaseFilter::Page(index) => format!("leases={index}"),
                LeaseFilter::Single(id) => format!("lease={id}"),
            }),
        ];
        let query = parameters.into_iter().flatten().collect::<Vec<_>>().join("&");
        let [slash, mark] = [("/", self.prefix.is_empty()), ("?", query.is_empty())]
            .map(|(separator, is_omitted)| if is_omitted { "" } else { separator });
        format!("{slash}{}{mark}{query}", encode(&self.prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_round_trip_with_any_bytes() {
        let bytes = Bytes::from((0..=u8::MAX).collect::<Vec<_>>());
        let location = Location {
            prefix: bytes.clone(),
            at: Some(Revision(7)),
            search: Some(bytes.clone()),
            filter: Some(bytes.clone()),
            until: Some(Revision(9)),
            key: Some(bytes),
            version: Some(Revision(5)),
            diff: Some(Base::At(Revision(3))),
            leases: Some(LeaseFilter::Single(LeaseId(u64::MAX))),
        };
        assert_eq!(Location::parse(&location.link()), Some(location));
        for link in ["", "//registry/?at=4", "/a%20b?diff=previous", "?leases=2"] {
            assert_eq!(Location::parse(link).unwrap().link(), link);
        }
    }

    #[test]
    fn malformed_links_are_rejected() {
        let long = "/".repeat(LINK_BYTES_MAX + 1);
        for link in ["x", "?at=0", "?at=-1", "?at", "?key=", "?reveal=1", "?lease=g", &long] {
            assert_eq!(Location::parse(link), None, "{link}");
        }
    }
}
