//! Each size, duration, time and key that we print reads back as itself.

use crate::tape::Tape;
use raft_kv_admin::{escape, typed};
use raft_kv_net::clock::format_time;
use raft_kv_protocol::text::{shell, size};
use raft_kv_protocol::time::UnixTime;
use std::process::Command;
use std::time::Duration;

/// A number of any magnitude, which is often just below a power of two.
fn number(tape: &mut Tape<'_>, bits: usize) -> u64 {
    let random = (0..8).fold(0, |all, _| all << 8 | tape.below(256) as u64);
    let top = u64::MAX >> (64 - bits + tape.below(bits));
    if tape.below(2) == 0 { random & top } else { top - (random & top >> 12) }
}

/// Bytes among which quotes, escapes and hidden characters are common.
fn key(tape: &mut Tape<'_>) -> Vec<u8> {
    let pieces =
        ["'", "\\", "$", "`", "*", "!", "~", "=", " ", "\n", "7", "é", "\u{200d}", "\u{202e}"];
    let mut key = Vec::new();
    for _ in 0..tape.below(8) {
        match pieces.get(tape.below(pieces.len() + 4)) {
            Some(piece) => key.extend(piece.bytes()),
            None => key.push(1 + tape.below(255) as u8),
        }
    }
    key
}

pub(crate) fn check(bytes: &[u8]) {
    let tape = &mut Tape::new(bytes);
    let bytes = number(tape, 63);
    let (shown, read) = (size(bytes), typed::size(&size(bytes)).unwrap());
    assert!(size(read) == shown && read.abs_diff(bytes) <= bytes / 19, "{bytes} as {shown}");

    let duration = Duration::from_nanos(number(tape, 64));
    for shown in [typed::show_duration(duration), format!("{duration:?}")] {
        assert_eq!(typed::duration(&shown), Ok(duration), "{shown}");
    }

    let time = UnixTime(number(tape, 47) * 1_000);
    assert_eq!(typed::time(&format_time(time), UnixTime(0), &|_, _| None), Ok(time));

    let key = key(tape);
    assert_eq!(escape::parse_key(&escape::key(&key)), Ok(key));
}

/// Has a real shell read the words.
pub(crate) fn check_words(bytes: &[u8]) {
    let tape = &mut Tape::new(bytes);
    let keys = Vec::from_iter((0..100).map(|_| key(tape)));
    let words = Vec::from_iter(keys.iter().map(shell::word)).join(" ");
    assert_eq!(escape::text(words.as_bytes()), words, "a terminal shows all of it");
    let printed = Command::new("bash").arg("-c").arg(format!(r"printf '%s\0' {words}")).output();
    assert_eq!(printed.unwrap().stdout, [keys.join(&0), vec![0]].concat(), "{words}");
}
