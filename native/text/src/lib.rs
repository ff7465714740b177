//! Reads the files that people write: settings, PEM, keys, passwords, transactions and traces.
//!
//! A byte order mark selects UTF-8 or UTF-16, and is dropped. Line ends stay as they are, because
//! every format's parser takes CRLF. Values for the store must not be read this way.

use encoding_rs_io::DecodeReaderBytes;
use std::io::{self, ErrorKind, Read};

/// Turns `source` into UTF-8 if it has a byte order mark, and leaves it unchanged otherwise.
pub fn decoder(source: impl Read) -> impl Read {
    DecodeReaderBytes::new(source)
}

/// Reads all of the [`decoder`], for a format that may also have other bytes than text.
///
/// # Errors
/// Reading fails, or the result would exceed `bytes_max`.
pub fn read_bytes(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if decoder(source).take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        let message = format!("it exceeds the limit of {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Reads all of `source` as text.
///
/// # Errors
/// As for [`read_bytes`], or it is not text. The message is a clause.
pub fn read(source: impl Read, bytes_max: usize) -> io::Result<String> {
    String::from_utf8(read_bytes(source, bytes_max)?).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        let message = match describe(error.as_bytes()) {
            Some(kind) => format!("it is {kind}, and not text"),
            None => format!("line {line} is not UTF-8, so save the file in that encoding"),
        };
        io::Error::new(ErrorKind::InvalidData, message)
    })
}

/// Names the kind of a file that starts with `head`, for an error about the wrong kind.
pub fn describe(head: &[u8]) -> Option<String> {
    let kind = infer::get(head)?.extension();
    Some(match kind {
        "gz" => "compressed with gzip".to_owned(),
        "bz2" | "xz" | "zst" | "lz4" | "zip" | "7z" => format!("compressed (.{kind})"),
        "der" => "in the binary format DER".to_owned(),
        _ => format!("a file of the type .{kind}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let units = || "\u{feff}größe = 1\r\n".encode_utf16();
        for saved in [
            Vec::from("größe = 1\r\n"),
            Vec::from("\u{feff}größe = 1\r\n"),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(read(&saved[..], 13).unwrap(), "größe = 1\r\n");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let error = |bytes: &[u8]| read(bytes, 20).unwrap_err().to_string();
        assert!(error(b"a\n# caf\xe9").starts_with("line 2 is not UTF-8"));
        assert!(error(b"\x1f\x8b\x08\0\0").contains("gzip"));
        assert!(error(&[b'a'; 21]).contains("limit of 20 bytes"));
    }
}
