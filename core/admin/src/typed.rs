//! Sizes, durations and times as people type them, and as other programs print them.
//!
//! Flags, variables, files and the page all use these parsers. None of them guesses: a form with
//! two meanings is refused with both. Each error is a phrase that says what to write instead.

mod time;

pub use time::{Zones, system_zones, time};

use bytesize::{ByteSize, ParseOptions};
use std::time::Duration;

/// Parses a size such as `2GiB`, `2Gi`, `1.5 GB` or `4096`.
///
/// # Errors
/// It is no size, or its unit may be either decimal or binary.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    match ParseOptions::default().reject_short_units().parse(text) {
        Ok(ByteSize(u64::MAX)) => Err("the size is too large; give less than 16EiB".to_owned()),
        Ok(_) if text.contains('.') && text.ends_with(|c: char| c.is_ascii_digit()) => {
            Err(format!("the unit is missing; write it like {text}GiB"))
        }
        Ok(ByteSize(bytes)) => Ok(bytes),
        Err(_) if text.parse::<ByteSize>().is_ok() => {
            let text = text.to_ascii_uppercase();
            Err(format!(
                "the unit is ambiguous; write {text}iB for powers of 1024, or {text}B for powers \
                 of 1000"
            ))
        }
        Err(_) => Err("not a size; write it like 512MiB, 1.5GiB or 8GB".to_owned()),
    }
}

/// Parses a duration such as `90s`, `1h30m` or `1.5 days`.
///
/// # Errors
/// It is no duration, or it has the unit `M`.
pub fn duration(text: &str) -> Result<Duration, String> {
    // Go also takes a plus sign, and a fraction without the zero before it.
    let text = text.trim().trim_start_matches('+');
    let zero = if text.starts_with('.') { "0" } else { "" };
    let duration = humantime::parse_duration(&format!("{zero}{}", text.to_ascii_lowercase()))
        .map_err(|_| "not a duration; write it like 30s, 10m, 1h30m or 7d".to_owned())?;
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        let [minutes, months] = ["m", "months"].map(|unit| text.replace('M', unit));
        return Err(format!("the unit M is ambiguous; write {minutes} for minutes, or {months}"));
    }
    Ok(duration)
}

/// Parses a [`duration`], or a bare number of the `unit` that a setting documents.
///
/// # Errors
/// As for [`duration`].
pub fn duration_in(unit: &str, text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_bare { duration(&format!("{text}{unit}")) } else { duration(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_one_meaning() {
        for text in ["2GiB", "2Gi", "2.0 GiB", "2gib", "2048Mi", "2147483648", " 2GiB\r"] {
            assert_eq!(size(text), Ok(2 << 30), "{text}");
        }
        assert_eq!((size("1.5GB"), size("1TiB")), (Ok(1_500_000_000), Ok(1 << 40)));
        assert!(size("2g").is_err_and(|error| error.contains("2GiB") && error.contains("2GB")));
        for text in ["", "1.5", "1,5GiB", "-1", "17EiB", "GiB", "2 GiB each"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_have_one_meaning() {
        for text in ["90m", "1h30m", "1h30m0s", "1.5h", "1H 30min", "+5400S", ".0625 days"] {
            assert_eq!(duration(text), Ok(Duration::from_mins(90)), "{text}");
        }
        let error = duration("10M").unwrap_err();
        assert!(error.contains("10m for minutes") && error.contains("10months"), "{error}");
        for text in ["", "10", "-1s", "1h30", "1h30M", "soon"] {
            assert!(duration(text).is_err(), "{text}");
        }
        for (unit, text) in [("ms", "1500"), ("s", "1.5"), ("ms", "1.5s")] {
            assert_eq!(duration_in(unit, text), Ok(Duration::from_millis(1_500)));
        }
    }
}
