//! The values of the flags that are sizes or durations.

use raft_kv_admin::typed;
use raft_kv_protocol::config::Retention;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// One value of `--history-retention`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Age(Duration),
    Bytes(u64),
    Off,
}

impl FromStr for Bound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (text, ends_in_m) = (text.trim(), text.trim().ends_with('M'));
        match (typed::duration(text), typed::size(text)) {
            _ if text == "off" => Ok(Self::Off),
            // A bare number could be either.
            _ if text.parse::<f64>().is_ok() => {
                Err("it has no unit; add one, as in 10m".to_owned())
            }
            (Ok(age), _) => Ok(Self::Age(age)),
            (_, Ok(bytes)) => Ok(Self::Bytes(bytes)),
            (Err(error), _) if ends_in_m => Err(format!("{error}, or {text}iB for a size")),
            (_, Err(error)) if error.contains("ambiguous") => Err(error),
            _ => {
                Err("not a duration or a size; write it like 30s, 1h30m, 7d, 256MiB or off".into())
            }
        }
    }
}

/// Parses a size above zero.
pub(super) fn parse_size(text: &str) -> Result<u64, String> {
    Some(typed::size(text)?).filter(|bytes| *bytes > 0).ok_or("give a size above zero".to_owned())
}

/// Parses the value of `--undo-retention`.
pub(super) fn parse_undo(text: &str) -> Result<Duration, String> {
    if text.trim() == "off" { Ok(Duration::ZERO) } else { typed::duration(text) }
}

/// The parser of a duration in `range`, which may also be a bare number of milliseconds.
pub(super) fn millis(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync {
    move |text| {
        let millis = typed::duration_in("ms", text)?.as_micros().div_ceil(1_000).try_into().ok();
        millis.filter(|millis| range.contains(millis)).ok_or_else(|| {
            format!("it is out of range; give {} to {} milliseconds", range.start(), range.end())
        })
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
