//! Query parameters and percent-decoding.

use crate::net::websocket::invalid;
use hyper::Uri;
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::request::Consistency;
use raft_core::store::command::Condition;

/// The query parameters of a request, in order.
#[derive(Debug)]
pub struct Query(Vec<(String, Bytes)>);

impl Query {
    /// Parses the query string of `uri`.
    ///
    /// # Errors
    /// A value has invalid percent-encoding.
    pub fn parse(uri: &Uri) -> Result<Self, Error> {
        let parts = uri.query().unwrap_or_default().split('&').filter(|part| !part.is_empty());
        let parameter = |part: &str| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            Ok((name.to_owned(), unescape(value)?))
        };
        parts.map(parameter).collect::<Result<_, _>>().map(Self)
    }

    /// The consistency of a read: `consistency=linearizable` (the default) or `consistency=local`.
    ///
    /// # Errors
    /// Any other parameter or value is present.
    pub fn consistency(&self) -> Result<Consistency, Error> {
        match self.single()? {
            None | Some(("consistency", b"linearizable")) => Ok(Consistency::Linearizable),
            Some(("consistency", b"local")) => Ok(Consistency::Local),
            Some(("consistency", _)) => {
                Err(invalid("invalid consistency; use linearizable or local"))
            }
            Some((name, _)) => {
                Err(invalid(&format!("unknown parameter {name} for a read; use consistency=local")))
            }
        }
    }

    /// The condition of a write: none, `if_absent`, `if_value=V` or `if_revision=R`.
    ///
    /// # Errors
    /// A parameter is unknown or malformed, or there is more than one.
    pub fn condition(&self) -> Result<Condition, Error> {
        match self.single()? {
            None => Ok(Condition::Any),
            Some(("if_absent", b"")) => Ok(Condition::Absent),
            Some(("if_absent", _)) => Err(invalid("if_absent takes no value; pass it alone")),
            Some(("if_value", value)) => Ok(Condition::Value(Bytes::copy_from_slice(value))),
            Some(("if_revision", revision)) => std::str::from_utf8(revision)
                .ok()
                .and_then(|text| text.parse().ok())
                .map(|revision| Condition::Revision(Revision(revision)))
                .ok_or_else(|| invalid("if_revision is not a number; give a revision, such as 17")),
            Some((name, _)) => Err(invalid(&format!(
                "unknown parameter {name} for a write; use if_absent, if_value=V or if_revision=R"
            ))),
        }
    }

    fn single(&self) -> Result<Option<(&str, &[u8])>, Error> {
        match self.0.as_slice() {
            [] => Ok(None),
            [(name, value)] => Ok(Some((name, value))),
            _ => Err(invalid("too many parameters; give at most one")),
        }
    }
}

/// Decodes percent-encoded text (RFC 3986 §2.1). A `+` is not treated as a space.
///
/// # Errors
/// A `%` is not followed by two hexadecimal digits.
pub fn unescape(text: &str) -> Result<Bytes, Error> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    let digit = |byte: Option<u8>| byte.and_then(|byte| char::from(byte).to_digit(16));
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
        } else if let (Some(high), Some(low)) = (digit(rest.next()), digit(rest.next())) {
            bytes.push((high << 4 | low) as u8);
        } else {
            return Err(invalid("% must be followed by two hex digits; write a literal % as %25"));
        }
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Result<Query, Error> {
        Query::parse(&format!("/v1/kv/key?{text}").parse().unwrap())
    }

    #[test]
    fn escapes_decode_to_any_byte_and_plus_is_literal() {
        for (text, bytes) in [
            ("plain", &b"plain"[..]),
            ("a%2Fb/c", b"a/b/c"),
            ("%00%ff%C3%a9", b"\x00\xff\xc3\xa9"),
            ("a+b", b"a+b"),
            ("", b""),
        ] {
            assert_eq!(*unescape(text).unwrap(), *bytes, "{text}");
        }
    }

    #[test]
    fn malformed_escapes_are_rejected() {
        for text in ["%", "%2", "a%zz", "%+1", "%2%41"] {
            assert!(unescape(text).is_err(), "{text}");
        }
    }

    #[test]
    fn reads_are_linearizable_by_default() {
        let consistency = |text| query(text).and_then(|query| query.consistency());
        assert_eq!(consistency(""), Ok(Consistency::Linearizable));
        assert_eq!(consistency("consistency=linearizable"), Ok(Consistency::Linearizable));
        assert_eq!(consistency("consistency=local"), Ok(Consistency::Local));
        for text in ["consistency", "consistency=stale", "if_absent", "consistency=local&x=1"] {
            assert!(consistency(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_write_has_at_most_one_condition() {
        let condition = |text| query(text).and_then(|query| query.condition());
        assert_eq!(condition(""), Ok(Condition::Any));
        assert_eq!(condition("if_absent"), Ok(Condition::Absent));
        assert_eq!(condition("if_revision=17"), Ok(Condition::Revision(Revision(17))));
        assert_eq!(condition("if_value=a%20b"), Ok(Condition::Value("a b".into())));
        assert_eq!(condition("if_value="), Ok(Condition::Value(Bytes::new())));
        for text in
            ["if_absent=no", "if_revision=", "if_revision=-1", "if_absent&if_revision=1", "ttl=5"]
        {
            assert!(condition(text).is_err(), "{text}");
        }
    }
}
