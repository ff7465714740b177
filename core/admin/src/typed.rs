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
    // Go also takes a plus sign, and a zero without a unit.
    let text = text.trim().trim_start_matches('+');
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let duration = sum_of_terms(&text.to_ascii_lowercase())
        .ok_or("not a duration; write it like 30s, 10m, 1h30m or 7d")?;
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        let [minutes, months] = ["m", "months"].map(|unit| text.replace('M', unit));
        return Err(format!("the unit M is ambiguous; write {minutes} for minutes, or {months}"));
    }
    Ok(duration)
}

/// Adds up terms such as `1.5h`. jiff's parser takes no fraction of a day, and unlike Go's it needs
/// the units in descending order.
fn sum_of_terms(mut rest: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, after) =
            after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let nanos = decimal_times(number.trim(), unit_length(unit)?.as_nanos())?;
        if nanos > Duration::MAX.as_nanos() {
            return None;
        }
        sum = sum.checked_add(Duration::from_nanos_u128(nanos))?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}

/// Multiplies a number such as `12`, `1.5` or `.5`, without the rounding of a float.
fn decimal_times(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}");
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(digits.parse::<u128>().ok()?.checked_mul(factor)? / divisor)
}

fn unit_length(unit: &str) -> Option<Duration> {
    Some(match unit {
        "ns" | "nsec" | "nanos" => Duration::from_nanos(1),
        "us" | "µs" | "μs" | "usec" => Duration::from_micros(1),
        "ms" | "msec" | "millis" => Duration::from_millis(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Duration::from_secs(1),
        "m" | "min" | "mins" | "minute" | "minutes" => Duration::from_mins(1),
        "h" | "hr" | "hrs" | "hour" | "hours" => Duration::from_hours(1),
        "d" | "day" | "days" => Duration::from_hours(24),
        "w" | "wk" | "wks" | "week" | "weeks" => Duration::from_hours(7 * 24),
        // These are 30.44 and 365.25 days, as in systemd.
        "month" | "months" => Duration::from_secs(2_630_016),
        "y" | "yr" | "yrs" | "year" | "years" => Duration::from_secs(31_557_600),
        _ => return None,
    })
}

/// Formats a duration so that [`duration`] reads it back, such as `3d 2m 5s`.
pub fn show_duration(duration: Duration) -> String {
    let days = duration.as_secs() / 86_400;
    let rest = duration - Duration::from_hours(24 * days);
    let rest_text = jiff::fmt::friendly::SpanPrinter::new().unsigned_duration_to_string(&rest);
    match (days, rest) {
        (0, _) => rest_text,
        (_, Duration::ZERO) => format!("{days}d"),
        _ => format!("{days}d {rest_text}"),
    }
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
        for text in ["90m", "1h30m", "1h30m0s", "1.5h", "1H 30min", "+5400S", ".0625 days", "30m1h"]
        {
            assert_eq!(duration(text), Ok(Duration::from_mins(90)), "{text}");
        }
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        let error = duration("10M").unwrap_err();
        assert!(error.contains("10m for minutes") && error.contains("10months"), "{error}");
        for text in [
            "",
            "10",
            "-1s",
            "1h30",
            "1h30M",
            "soon",
            ".s",
            "1.2.3s",
            "1 2s",
            "1e9s",
            "600000000000y",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
        for (unit, text) in [("ms", "1500"), ("s", "1.5"), ("ms", "1.5s")] {
            assert_eq!(duration_in(unit, text), Ok(Duration::from_millis(1_500)));
        }
    }
}
