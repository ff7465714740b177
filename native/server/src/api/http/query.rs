//! Query parameters and percent-decoding.

use hyper::Uri;
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Consistency;

/// How to write a lease ID.
pub(super) const LEASE_ADVICE: &str = "give a lease ID of up to 16 hex digits";

/// Parses a lease ID as the API prints it.
pub(super) fn parse_lease(text: &str) -> Option<LeaseId> {
    u64::from_str_radix(text, 16).ok().map(LeaseId).filter(|id| *id != LeaseId::NONE)
}

/// The query parameters of a request. Each accessor consumes its parameter, and [`Query::finish`]
/// rejects the rest, so that a misspelled condition is never ignored.
#[derive(Debug)]
pub(crate) struct Query {
    parameters: Vec<(String, Bytes)>,
    /// The names that have been asked for.
    known: Vec<&'static str>,
}

impl Query {
    /// Parses the query string of `uri`. A `+` in a value is a space, as in HTML forms.
    ///
    /// # Errors
    /// A value has invalid percent-encoding.
    pub(crate) fn parse(uri: &Uri) -> Result<Self, Error> {
        let parts = uri.query().unwrap_or_default().split('&').filter(|part| !part.is_empty());
        let parameter = |part: &str| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            Ok((name.to_owned(), unescape(&value.replace('+', " "))?))
        };
        let parameters = parts.map(parameter).collect::<Result<_, Error>>()?;
        Ok(Self { parameters, known: Vec::new() })
    }

    /// The value of a parameter.
    ///
    /// # Errors
    /// The parameter is repeated. This applies to all accessors.
    pub(crate) fn bytes(&mut self, name: &'static str) -> Result<Option<Bytes>, Error> {
        self.known.push(name);
        let mut found = self.parameters.extract_if(.., |(other, _)| other == name);
        match (found.next(), found.next()) {
            (first, None) => Ok(first.map(|(_, value)| value)),
            _ => Err(invalid(&format!("parameter {name} is repeated; give it once"))),
        }
    }

    /// A parameter that is on if it is given alone, or as `true`.
    ///
    /// # Errors
    /// It has a value other than `true` or `false`.
    pub(crate) fn flag(&mut self, name: &'static str) -> Result<bool, Error> {
        let value = self.parsed(name, "give it alone, or as true or false", |text| {
            if text.is_empty() { Some(true) } else { text.parse().ok() }
        })?;
        Ok(value.unwrap_or(false))
    }

    /// The flag `all`. Unlike others, it is off as `all=`, which is what an unset variable leaves.
    ///
    /// # Errors
    /// As for [`Query::flag`].
    pub(crate) fn all(&mut self, uri: &Uri) -> Result<bool, Error> {
        let is_empty = uri.query().unwrap_or_default().split('&').any(|part| part == "all=");
        Ok(self.flag("all")? && !is_empty)
    }

    /// A parameter whose value is a number above 0.
    ///
    /// # Errors
    /// It has another value.
    pub(crate) fn positive(&mut self, name: &'static str) -> Result<Option<u64>, Error> {
        self.parsed(name, "give a number above 0", |text| text.parse().ok().filter(|n| *n > 0))
    }

    /// A parameter whose value is a revision.
    ///
    /// # Errors
    /// As for [`Query::positive`].
    pub(crate) fn revision(&mut self, name: &'static str) -> Result<Option<Revision>, Error> {
        Ok(self.positive(name)?.map(Revision))
    }

    /// `lease=ID`, with the ID in hexadecimal.
    ///
    /// # Errors
    /// The ID is malformed.
    pub(crate) fn lease(&mut self) -> Result<Option<LeaseId>, Error> {
        self.parsed("lease", LEASE_ADVICE, parse_lease)
    }

    /// The consistency of a read: `consistency=linearizable` (the default) or `consistency=local`.
    ///
    /// # Errors
    /// It has another value.
    pub(crate) fn consistency(&mut self) -> Result<Consistency, Error> {
        let value = self.parsed("consistency", "use linearizable or local", |text| match text {
            "linearizable" => Some(Consistency::Linearizable),
            "local" => Some(Consistency::Local),
            _ => None,
        })?;
        Ok(value.unwrap_or_default())
    }

    /// The condition of a write: none, `if_absent`, `if_value=V` or `if_revision=R`.
    ///
    /// # Errors
    /// A condition is malformed, or there is more than one.
    pub(crate) fn condition(&mut self) -> Result<Condition, Error> {
        let revision = |text: &str| text.parse().ok().map(Revision);
        let conditions = [
            self.flag("if_absent")?.then_some(Condition::Absent),
            self.bytes("if_value")?.map(Condition::Value),
            self.parsed("if_revision", "give a revision, such as 17", revision)?
                .map(Condition::Revision),
        ];
        let mut given = conditions.into_iter().flatten();
        match (given.next(), given.next()) {
            (first, None) => Ok(first.unwrap_or_default()),
            _ => Err(invalid("too many conditions; give at most one")),
        }
    }

    /// Checks that every parameter has been consumed.
    ///
    /// # Errors
    /// A parameter is unknown, or does not apply to this request.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let Some((name, _)) = self.parameters.first() else { return Ok(()) };
        let known = self.known.join(", ");
        Err(invalid(&format!("unknown parameter {name} for this request; use only {known}")))
    }

    fn parsed<T>(
        &mut self,
        name: &'static str,
        advice: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.bytes(name)? else { return Ok(None) };
        let parsed = std::str::from_utf8(&value).ok().and_then(parse);
        parsed.map(Some).ok_or_else(|| invalid(&format!("invalid value for {name}; {advice}")))
    }
}

/// Decodes percent-encoded text (RFC 3986 §2.1). A `+` is not treated as a space.
///
/// # Errors
/// A `%` is not followed by two hexadecimal digits.
pub(crate) fn unescape(text: &str) -> Result<Bytes, Error> {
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

    /// Applies one accessor to a query string that must contain nothing else.
    fn only<T>(text: &str, accessor: fn(&mut Query) -> Result<T, Error>) -> Result<T, Error> {
        let mut query = Query::parse(&format!("/v1/kv/key?{text}").parse().unwrap())?;
        let value = accessor(&mut query)?;
        query.finish().map(|()| value)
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
        let consistency = |text| only(text, Query::consistency);
        assert_eq!(consistency(""), Ok(Consistency::Linearizable));
        assert_eq!(consistency("consistency=linearizable"), Ok(Consistency::Linearizable));
        assert_eq!(consistency("consistency=local"), Ok(Consistency::Local));
        for text in ["consistency", "consistency=stale", "if_absent", "consistency=local&x=1"] {
            assert!(consistency(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_write_has_at_most_one_condition() {
        let condition = |text| only(text, Query::condition);
        assert_eq!(condition(""), Ok(Condition::Any));
        assert_eq!(condition("if_absent"), Ok(Condition::Absent));
        assert_eq!(condition("if_revision=17"), Ok(Condition::Revision(Revision(17))));
        assert_eq!(condition("if_value=a%20b+c%2B"), Ok(Condition::Value("a b c+".into())));
        assert_eq!(condition("if_value="), Ok(Condition::Value(Bytes::new())));
        for text in [
            "if_absent=no",
            "if_revision=",
            "if_revision=-1",
            "if_absent&if_revision=1",
            "if_absent&if_absent",
            "x=5",
        ] {
            assert!(condition(text).is_err(), "{text}");
        }
    }
}
