//! Quotes the words of a command that is printed for the operator to paste.

use std::fmt::Write as _;

/// One word that a POSIX shell reads as exactly `bytes`, and in which nothing is invisible. No
/// argument can have a NUL byte.
pub fn word(bytes: impl AsRef<[u8]>) -> String {
    let is_visible = |c: char| c.is_ascii_graphic() || c == ' ' || c.escape_debug().len() == 1;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,@+".contains(c);
    match str::from_utf8(bytes.as_ref()) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        Ok(text) if text.chars().all(is_visible) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => {
            // Three octal digits cannot run into a digit that follows them.
            let mut word = "$'".to_owned();
            for byte in bytes.as_ref() {
                match char::from(*byte) {
                    c if is_plain(c) => word.push(c),
                    _ => _ = write!(word, "\\{byte:03o}"),
                }
            }
            word + "'"
        }
    }
}

/// The same for a path.
pub fn path(path: impl AsRef<std::ffi::OsStr>) -> String {
    word(path.as_ref().as_encoded_bytes())
}
