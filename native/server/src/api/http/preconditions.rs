//! Conditional requests (RFC 9110 §13). A key's entity tag is the revision that last modified it.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;

/// The `ETag` of a key that was last modified at `revision`.
pub(super) fn entity_tag(revision: Revision) -> HeaderValue {
    format!("\"{revision}\"").try_into().expect("a quoted number is a valid header")
}

/// The value of an `If-Match` or `If-None-Match` header.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tags {
    /// `*`: any version of the key.
    Any,
    /// The listed revisions. Tags that this API never issues match nothing, and are left out.
    Revisions(Vec<Revision>),
}

impl Tags {
    /// Whether a key that was last modified at `current` matches. A missing key never does.
    pub(super) fn matches(&self, current: Option<Revision>) -> bool {
        current.is_some_and(|current| match self {
            Self::Any => true,
            Self::Revisions(revisions) => revisions.contains(&current),
        })
    }
}

/// The preconditions in a request's headers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Preconditions {
    pub(super) if_match: Option<Tags>,
    pub(super) if_none_match: Option<Tags>,
}

impl Preconditions {
    /// # Errors
    /// A header is neither `*` nor a list of entity tags.
    pub(super) fn parse(headers: &HeaderMap) -> Result<Self, Error> {
        Ok(Self {
            if_match: parse_tags(headers, &IF_MATCH)?,
            if_none_match: parse_tags(headers, &IF_NONE_MATCH)?,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn parse_tags(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Error> {
    if !headers.contains_key(name) {
        return Ok(None);
    }
    let malformed =
        || invalid(&format!("malformed {name} header; send * or the key's ETag, with its quotes"));
    let lines: Result<Vec<_>, _> = headers.get_all(name).iter().map(HeaderValue::to_str).collect();
    let list = lines.map_err(|_| malformed())?.join(",");
    if list.trim() == "*" {
        return Ok(Some(Tags::Any));
    }
    let (mut revisions, mut rest) = (Vec::new(), list.as_str());
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        let weak = rest.strip_prefix("W/");
        let quoted = weak.unwrap_or(rest).strip_prefix('"').and_then(|tag| tag.split_once('"'));
        let (tag, after) = quoted.ok_or_else(malformed)?;
        // `If-Match` uses the strong comparison, in which a weak tag matches nothing (§8.8.3.2).
        if weak.is_none() || *name == IF_NONE_MATCH {
            let revision = tag.parse().ok().filter(|number: &u64| number.to_string() == tag);
            revisions.extend(revision.map(Revision));
        }
        rest = after;
        if rest.trim_matches([' ', '\t', ',']).is_empty() {
            return Ok(Some(Tags::Revisions(revisions)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &HeaderName, lines: &[&'static str]) -> Result<Option<Tags>, Error> {
        let header = |line: &&'static str| (name.clone(), HeaderValue::from_static(line));
        parse_tags(&lines.iter().map(header).collect(), name)
    }

    #[test]
    fn lists_span_lines_and_weak_tags_count_only_for_if_none_match() {
        let revisions = |numbers: &[u64]| {
            Ok(Some(Tags::Revisions(numbers.iter().copied().map(Revision).collect())))
        };
        let lines = [r#""1", W/"2", "a,b""#, r#""03","4""#];
        assert_eq!(parse(&IF_MATCH, &lines), revisions(&[1, 4]));
        assert_eq!(parse(&IF_NONE_MATCH, &lines), revisions(&[1, 2, 4]));
        assert_eq!(parse(&IF_MATCH, &["*"]), Ok(Some(Tags::Any)));
        assert_eq!(parse(&IF_MATCH, &[]), Ok(None));
    }

    #[test]
    fn malformed_lists_are_rejected() {
        for line in ["", "7", "\"7", "\"7\" 8", "*, \"7\"", "W/"] {
            assert!(parse(&IF_NONE_MATCH, &[line]).is_err(), "{line}");
        }
    }
}
