//! The values of `--history-retention` and `--undo-retention`.

use raft_kv_core::config::Retention;
use std::str::FromStr;
use std::time::Duration;

const SECONDS: [(&str, u64); 4] = [("s", 1), ("m", 60), ("h", 60 * 60), ("d", 24 * 60 * 60)];

const BYTES: [(&str, u64); 7] = [
    ("B", 1),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
];

/// One value of the flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Age(Duration),
    Bytes(u64),
    Off,
}

impl FromStr for Bound {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let unit = text.trim_start_matches(|character: char| character.is_ascii_digit());
        let number: Option<u64> = text[..text.len() - unit.len()].parse().ok();
        let scaled = |(_, factor): &(&str, u64)| number?.checked_mul(*factor);
        // Durations are case-sensitive, because `5M` could as well be a size.
        let seconds = SECONDS.iter().find(|(name, _)| *name == unit).and_then(scaled);
        let bytes = BYTES.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)).and_then(scaled);
        match (seconds, bytes) {
            (Some(seconds), _) => Ok(Self::Age(Duration::from_secs(seconds))),
            (_, Some(bytes)) => Ok(Self::Bytes(bytes)),
            _ if text == "off" => Ok(Self::Off),
            _ => Err("not a duration or a size; write it like 30s, 10m, 2h, 7d, 256MiB or off"),
        }
    }
}

/// Parses a positive size such as `512MiB`. A number without a unit is in bytes.
pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    match text.parse().map(Bound::Bytes).or_else(|_| text.parse()) {
        Ok(Bound::Bytes(bytes @ 1..)) => Ok(bytes),
        _ => Err("not a size above zero; write it like 512MiB or 8GB"),
    }
}

/// Parses the value of `--cache-size`, which may be 0.
pub(super) fn parse_cache_size(text: &str) -> Result<u64, &'static str> {
    if text == "0" { Ok(0) } else { parse_size(text) }
}

/// Parses the value of `--undo-retention`.
pub(super) fn parse_undo(text: &str) -> Result<Duration, &'static str> {
    match text {
        "0" | "off" => Ok(Duration::ZERO),
        _ => humantime::parse_duration(text)
            .map_err(|_| "not a duration; write it like 30m, 24h, 7d or off"),
    }
}

/// Combines the values. They replace both default bounds. Returns `None` if they conflict.
pub(super) fn combine(bounds: &[Bound]) -> Option<Retention> {
    let (age, bytes) = match *bounds {
        [] => return Some(Retention::default()),
        [Bound::Off] => (None, None),
        [Bound::Age(age)] => (Some(age), None),
        [Bound::Bytes(bytes)] => (None, Some(bytes)),
        [Bound::Age(age), Bound::Bytes(bytes)] | [Bound::Bytes(bytes), Bound::Age(age)] => {
            (Some(age), Some(bytes))
        }
        _ => return None,
    };
    Some(Retention { age, bytes, ..Retention::ALL })
}
