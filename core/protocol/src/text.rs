//! Byte strings in human-readable formats. JSON shows valid UTF-8 as a string and anything else as
//! `{"base16": "00ff"}`. Binary formats carry the raw bytes. Their sizes are in binary units.

pub mod shell;

use crate::bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;

/// The JSON form of bytes that are not valid UTF-8.
#[derive(Serialize, Deserialize)]
struct Base16<'a> {
    #[serde(borrow)]
    base16: Cow<'a, str>,
}

/// Accepts either JSON form. An untagged enum would also work, but would buffer the input first.
struct TextVisitor;

/// For `#[serde(with = "text")]` on a [`Bytes`].
pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    if !serializer.is_human_readable() {
        return bytes.serialize(serializer);
    }
    match std::str::from_utf8(bytes) {
        Ok(utf8) => serializer.serialize_str(utf8),
        Err(_) => Base16 { base16: base16(bytes).into() }.serialize(serializer),
    }
}

/// For `#[serde(with = "text")]` on a [`Bytes`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    if !deserializer.is_human_readable() {
        return Bytes::deserialize(deserializer);
    }
    deserializer.deserialize_any(TextVisitor)
}

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a string, or {{\"base16\": \"00ff\"}}")
    }

    fn visit_str<E: Error>(self, utf8: &str) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(utf8.as_bytes()))
    }

    fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<Bytes, M::Error> {
        let Base16 { base16 } = Base16::deserialize(MapAccessDeserializer::new(map))?;
        let error = || M::Error::custom("expected pairs of hexadecimal digits");
        from_base16(&base16).ok_or_else(error)
    }
}

/// The same encoding for `Option<Bytes>`.
pub mod option {
    use super::{Bytes, Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize)]
    #[serde(transparent)]
    pub(super) struct Borrowed<'a>(
        #[serde(serialize_with = "super::serialize")] pub(super) &'a Bytes,
    );

    #[derive(Deserialize)]
    #[serde(transparent)]
    pub(super) struct Owned(#[serde(deserialize_with = "super::deserialize")] pub(super) Bytes);

    /// For `#[serde(with = "text::option")]` on an `Option<Bytes>`.
    pub fn serialize<S: Serializer>(
        bytes: &Option<Bytes>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(Borrowed).serialize(serializer)
    }

    /// For `#[serde(with = "text::option")]` on an `Option<Bytes>`.
    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Bytes>, D::Error> {
        Ok(Option::<Owned>::deserialize(deserializer)?.map(|owned| owned.0))
    }
}

/// The same encoding for `Vec<Bytes>`.
pub mod list {
    use super::option::{Borrowed, Owned};
    use super::{Bytes, Deserialize, Deserializer, Serializer};

    /// For `#[serde(with = "text::list")]` on a `Vec<Bytes>`.
    pub fn serialize<S: Serializer>(list: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(Borrowed))
    }

    /// For `#[serde(with = "text::list")]` on a `Vec<Bytes>`.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
        Ok(Vec::<Owned>::deserialize(deserializer)?.into_iter().map(|owned| owned.0).collect())
    }
}

/// Encodes bytes as lower-case hexadecimal.
pub fn base16(bytes: &[u8]) -> String {
    // Arithmetic instead of a lookup table, so that the compiler can vectorize the loop.
    let digit = |value: u8| value + if value < 10 { b'0' } else { b'a' - 10 };
    let pairs: Vec<_> = bytes.iter().map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect();
    String::from_utf8(pairs.into_flattened()).expect("digits are ASCII")
}

/// The inverse of [`base16`]; `None` if `text` is not pairs of hexadecimal digits.
pub(crate) fn from_base16(text: &str) -> Option<Bytes> {
    let (pairs, []) = text.as_bytes().as_chunks() else { return None };
    // No early exit, so that the compiler can vectorize the check.
    let are_digits = text.bytes().fold(true, |all, digit| all & digit.is_ascii_hexdigit());
    let fill = |bytes: &mut [u8]| {
        for (byte, pair) in bytes.iter_mut().zip(pairs) {
            // A digit's value is its low 4 bits, plus 9 for letters (which have bit 6 set).
            let pair = u16::from_le_bytes(*pair);
            let values = (pair & 0x0f0f) + 9 * (pair >> 6 & 0x0101);
            *byte = (values << 4 | values >> 8) as u8;
        }
    };
    are_digits.then(|| Bytes::filled(pairs.len(), fill))
}

/// Formats bytes for traces and messages: valid UTF-8 unchanged, anything else as `0x` and hex.
pub fn display(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(utf8) => utf8.to_owned(),
        Err(_) => format!("0x{}", base16(bytes)),
    }
}

/// Formats bytes in the notation that `raft-cli` and the page share. The characters that
/// `needs_escape` selects become `\\`, `\t`, `\n`, `\r`, `\x1B` or `\u{202e}`, and bytes that are
/// not UTF-8 become `\xFF`.
pub fn escape(bytes: &[u8], mut needs_escape: impl FnMut(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                _ if !needs_escape(c) => text.push(c),
                '\\' | '\t' | '\n' | '\r' | '\u{80}'.. => text.extend(c.escape_default()),
                _ => text.push_str(escaped_byte(c as u8)),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(escaped_byte(*byte)));
    }
    text
}

/// The notation `\xFF`, from a table. Most bytes of a binary value need it.
#[inline]
fn escaped_byte(byte: u8) -> &'static str {
    const fn notation(byte: usize) -> [u8; 4] {
        let digits = b"0123456789ABCDEF";
        [b'\\', b'x', digits[byte >> 4], digits[byte & 15]]
    }
    const NOTATIONS: [[u8; 4]; 256] = {
        let (mut all, mut byte) = ([[0; 4]; 256], 0);
        while byte < all.len() {
            all[byte] = notation(byte);
            byte += 1;
        }
        all
    };
    const TABLE: &str = match str::from_utf8(NOTATIONS.as_flattened()) {
        Ok(table) => table,
        Err(_) => panic!("the notation is ASCII"),
    };
    &TABLE[4 * usize::from(byte)..][..4]
}

/// Formats a number of bytes, such as `1.5 MiB`.
pub fn size(bytes: u64) -> String {
    if bytes < 1 << 10 {
        return format!("{bytes} B");
    }
    let tenths = |power: usize| ((20 * u128::from(bytes)) >> (10 * power)).div_ceil(2);
    let power = (1..4).find(|power| tenths(*power) < 10_240).unwrap_or(4);
    let unit = ["KiB", "MiB", "GiB", "TiB"][power - 1];
    format!("{}.{} {unit}", tenths(power) / 10, tenths(power) % 10)
}

/// For an optional field that only human-readable formats have. In others it takes no bytes.
pub(crate) mod only {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        field: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { field.serialize(to) } else { to.serialize_unit() }
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        if from.is_human_readable() {
            Option::deserialize(from)
        } else {
            <()>::deserialize(from).map(|()| None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_escaped_in_upper_case_hexadecimal() {
        for byte in (0..=u8::MAX).filter(|byte| !b"\\\t\n\r".contains(byte)) {
            assert_eq!(escape(&[byte], |_| true), format!("\\x{byte:02X}"));
        }
    }

    #[test]
    fn base16_round_trips_and_rejects_invalid_digits() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        let text = base16(&bytes);
        assert!(text.starts_with("000102") && text.ends_with("fdfeff"));
        assert_eq!(from_base16(&text), Some(Bytes::from(bytes.clone())));
        assert_eq!(from_base16(&text.to_uppercase()), Some(Bytes::from(bytes)));
        for text in ["0", "0g", "G0", "00 0", "+1", "0:", "0@", "0`", "é"] {
            assert_eq!(from_base16(text), None, "{text}");
        }
    }
}
