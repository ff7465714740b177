//! Tests of the wire and disk formats specified in `docs/design/formats.md`. Golden files pin the
//! encoding of every frame, record and file. Invalid input must be rejected without a panic,
//! excessive memory use or silent data loss.
//!
//! The golden files are `formats/*.golden`. Changing their bytes changes the format, and requires a
//! new version byte. To add samples, run:
//!
//! ```text
//! RAFT_REWRITE=1 cargo test -p raft-kv-core-tests formats::
//! ```

mod frames;
mod log;
mod run;
mod segments;
mod snapshot;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Compares named samples with those in a golden file.
fn golden(file: &str, samples: &[(String, String)]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("formats").join(file);
    let mut actual = String::new();
    for (name, content) in samples {
        writeln!(actual, "# {name}\n{content}\n").expect("writing to a string cannot fail");
    }
    if std::env::var_os("RAFT_REWRITE").is_some() {
        return fs::write(&path, actual).expect("the golden file can be written");
    }
    let expected = fs::read_to_string(&path).unwrap_or_default();
    for (before, now) in expected.split("\n\n").zip(actual.split("\n\n")) {
        assert_eq!(before, now, "{file}: the format changed, which requires a new version byte");
    }
    assert_eq!(expected.len(), actual.len(), "{file}: see the top of formats.rs for new samples");
}

/// Formats bytes as hexadecimal, 32 bytes per line.
fn hex(bytes: &[u8]) -> String {
    bytes.chunks(32).map(raft_kv_protocol::text::base16).collect::<Vec<_>>().join("\n")
}

/// Calls `with` on every single-bit mutation of `bytes`, with the offset of the changed byte.
fn flip_every_bit(bytes: &[u8], mut with: impl FnMut(usize, &[u8])) {
    let mut changed = bytes.to_vec();
    for offset in 0..bytes.len() {
        for bit in 0..8 {
            changed[offset] ^= 1 << bit;
            with(offset, &changed);
            changed[offset] ^= 1 << bit;
        }
    }
}
