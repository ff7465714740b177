//! Bounds the memory that JSON takes while it is encoded, and when it fails to decode.

use serde::Serialize;
use std::io;

/// Longer output is measured first, and then written into a buffer of the right size.
const ONE_PASS_BYTES_MAX: usize = 64 << 10;

/// An error's text is cut off after this many characters.
const ERROR_CHARS_MAX: usize = 400;

/// Keeps the output that is short or fits its buffer, and only counts the rest.
struct Measuring {
    kept: Vec<u8>,
    length: usize,
}

impl io::Write for Measuring {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length += bytes.len();
        if self.length <= ONE_PASS_BYTES_MAX.max(self.kept.capacity()) {
            self.kept.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes `value`. A buffer that grew by doubling would take up to three times the result's size.
///
/// # Panics
/// If the type has no JSON form.
pub fn encode(value: &impl Serialize) -> String {
    let mut out = Measuring { kept: Vec::with_capacity(128), length: 0 };
    serde_json::to_writer(&mut out, value).expect("the type has a JSON form");
    if out.length > out.kept.len() {
        out = Measuring { kept: Vec::with_capacity(out.length), length: 0 };
        serde_json::to_writer(&mut out, value).expect("the type has a JSON form");
    }
    String::from_utf8(out.kept).expect("JSON is UTF-8")
}

/// The start of an error's text, which may quote any amount of the input.
pub fn describe(error: &serde_json::Error) -> String {
    format!("{:.ERROR_CHARS_MAX$}", error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_has_no_spare_capacity() {
        let value = "\u{1}".repeat(50_000);
        let json = encode(&value);
        assert_eq!((json.capacity(), json), (300_002, serde_json::to_string(&value).unwrap()));
    }

    #[test]
    fn error_that_quotes_its_input_is_cut_off() {
        let input = format!("\"{}\"", "\u{7f}\u{80}".repeat(10_000));
        let error = serde_json::from_str::<u8>(&input).unwrap_err();
        assert_eq!(describe(&error).len(), 400);
    }
}
