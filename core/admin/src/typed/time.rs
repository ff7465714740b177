//! Points in time, as `date`, Git, PostgreSQL, systemd, Go and the page print them.

use jiff::civil::{DateTime, Time};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan as _};
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

/// Looks up how many seconds a zone is ahead of UTC at about some time. The zone is given by its
/// abbreviation, or is `None` if the text has none. The result is `None` if that would be a guess.
pub type Zones<'a> = &'a dyn Fn(Option<&str>, UnixTime) -> Option<i32>;

/// The forms that ISO 8601 lacks, without their zone and their commas. None has the day and the
/// month both as numbers, since countries order those differently.
const FORMATS: [&str; 7] = [
    "%a %b %d %H:%M:%S %Y",
    "%a %b %d %I:%M:%S %p %Y",
    "%a %d %b %H:%M:%S %Y",
    "%a %d %b %Y %H:%M:%S",
    "%a %d %b %Y %I:%M:%S %p",
    "%a %Y-%m-%d %H:%M:%S",
    "%b %d %H:%M:%S %Y",
];

const DAY: Duration = Duration::from_hours(24);

/// Parses a time, or a duration before `now` such as `10m` or `10m ago`. Without a year or a date,
/// it is the last such time.
///
/// # Errors
/// It is no time, or its zone is in doubt.
pub fn time(text: &str, now: UnixTime, zones: Zones<'_>) -> Result<UnixTime, String> {
    let text = text.trim();
    let span = text.strip_suffix("ago").unwrap_or(text);
    // Only a unit makes a duration, and an ambiguous one has an error of its own.
    if span != "0" && super::duration(&span.to_ascii_lowercase()).is_ok() {
        return super::duration(span).map(|duration| now - duration);
    }
    // `date +%s` and Git count seconds, which have had ten digits since 2001.
    let seconds = text.trim_start_matches('@').split(' ').next().filter(|word| word.len() == 10);
    if let Some(seconds) = seconds.and_then(|word| word.parse::<u64>().ok()) {
        return Ok(UnixTime(seconds * 1_000_000));
    }
    let at = match text.parse() {
        Ok(at) => at,
        Err(_) => in_zone(text, now, zones)?,
    };
    unix_time(at).ok_or_else(|| "that is before 1970; check the year".to_owned())
}

/// The [`Zones`] of a program that prints UTC, while the user's clock may show another time. An
/// abbreviation such as CST has several meanings, so it counts only if this machine uses it.
pub fn system_zones(name: Option<&str>, near: UnixTime) -> Option<i32> {
    let (name, zone) = (name?, TimeZone::system());
    [near - DAY, UnixTime(near.0 + DAY.as_micros() as u64)].into_iter().find_map(|at| {
        let info = zone.to_offset_info(timestamp(at)?);
        (info.abbreviation() == name).then(|| info.offset().seconds())
    })
}

/// Parses a time whose zone is a word of its own, or is missing.
fn in_zone(text: &str, now: UnixTime, zones: Zones<'_>) -> Result<Timestamp, String> {
    let invalid = || {
        "not a time; give a date, a time of day and a zone, as in 2027-03-01T14:05Z, or a duration \
         before now, such as 10m"
            .to_owned()
    };
    let words = text.split_whitespace().map(|word| word.trim_end_matches(','));
    let (zone, words): (Vec<_>, Vec<_>) = words.partition(|word| is_zone(word));
    // Go prints both an offset and an abbreviation.
    let zone = zone.first().copied();
    let offset_at = |at: Timestamp| {
        let seconds = || zones(zone, unix_time(at).unwrap_or_default());
        zone.and_then(offset).or_else(|| Offset::from_seconds(seconds()?).ok())
    };
    let now = timestamp(now).ok_or_else(invalid)?;
    let today = offset_at(now).unwrap_or(Offset::UTC).to_datetime(now);
    let local = civil(&words.join(" "), today).ok_or_else(invalid)?;
    let resolve = |offset: Offset| offset.to_timestamp(local).ok();
    // The offset depends on the result, so the first one is only an estimate.
    let estimate = resolve(Offset::UTC).and_then(offset_at).and_then(resolve);
    estimate.and_then(offset_at).and_then(resolve).ok_or_else(|| match zone {
        Some(name) => format!(
            "the zone {name} has several meanings, or none; write its offset, as in {local}+01:00"
        ),
        None => format!(
            "the time has no zone, so it may be UTC or local; write {local}Z for UTC, or add your \
             offset, as in {local}+01:00"
        ),
    })
}

fn is_zone(word: &str) -> bool {
    let is_name =
        word.bytes().all(|byte| byte.is_ascii_uppercase()) && !["AM", "PM"].contains(&word);
    is_name || word.trim_start_matches("UTC").starts_with(['+', '-'])
}

/// Parses `UTC`, `+01`, `+0100`, `+05:30`, or `UTC-3:30` as the page shows it.
fn offset(word: &str) -> Option<Offset> {
    if ["UTC", "GMT", "Z"].contains(&word) {
        return Some(Offset::UTC);
    }
    let (sign, digits) = word.trim_start_matches("UTC").split_at_checked(1)?;
    let zero = if digits.split(':').next()?.len() == 1 { "0" } else { "" };
    let word = format!("{sign}{zero}{digits}");
    ["%z", "%:::z"].iter().find_map(|format| strtime::parse(format, &word).ok()?.offset())
}

/// Parses what a clock shows. What the text leaves out is as late as it can be, up to `today`.
fn civil(text: &str, today: DateTime) -> Option<DateTime> {
    // jiff takes digits alone as a date or a time, and drops an offset that it was not asked for.
    let (_, clock) = text.split_once(':').filter(|(_, clock)| !clock.contains(['+', '-']))?;
    let with_year = |year: &str| {
        FORMATS.iter().find_map(|format| DateTime::strptime(format, format!("{text}{year}")).ok())
    };
    let years = (0..=8).filter_map(|ago| with_year(&format!(" {}", today.year() - ago)));
    let days = (0..=1).filter_map(|ago: i64| {
        let zero = if text.len() == clock.len() + 2 { "0" } else { "" };
        let time: Time = format!("{zero}{text}").parse().ok()?;
        Some(today.date().checked_sub(ago.days()).ok()?.to_datetime(time))
    });
    let latest = || years.chain(days).find(|time| *time <= today);
    text.parse().ok().or_else(|| with_year("")).or_else(latest)
}

fn timestamp(time: UnixTime) -> Option<Timestamp> {
    Timestamp::from_microsecond(time.0.try_into().ok()?).ok()
}

fn unix_time(at: Timestamp) -> Option<UnixTime> {
    at.as_microsecond().try_into().ok().map(UnixTime)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-03-01T14:05:00Z, a Monday, and ten minutes later.
    const THEN: UnixTime = UnixTime(1_803_909_900_000_000);
    const NOW: UnixTime = UnixTime(THEN.0 + 600_000_000);

    /// Parses as `raft-cli` does on a machine in Berlin.
    fn in_berlin(text: &str) -> Result<UnixTime, String> {
        time(text, NOW, &|name, _| (name == Some("CET")).then_some(3_600))
    }

    #[test]
    fn times_of_other_programs_are_read() {
        for text in [
            "2027-03-01T14:05:00Z",
            "2027-03-01T14:05Z",
            "2027-03-01T14:05:00+0000",
            "2027-03-01T15:05:00,000000000+01:00",
            "2027-03-01 14:05:00+00",
            "2027-03-01 19:35:00.000+05:30",
            "2027-03-01 14:05:00 UTC",
            "2027-03-01 15:05:00.000 CET",
            "2027-03-01 09:05:00 -0500",
            "2027-03-01 08:05:00 -0600 CST",
            "Mon Mar  1 14:05:00 UTC 2027",
            "Mon Mar  1 15:05:00 CET 2027",
            "Mon Mar  1 03:05:00 PM CET 2027",
            "Mon Mar  1 11:05:00 -03 2027",
            "Mon  1 Mar 14:05:00 GMT 2027",
            "Mon 01 Mar 2027 02:05:00 PM UTC",
            "Mon, 01 Mar 2027 15:05:00 +0100",
            "Mon Mar 1 15:05:00 2027 +0100",
            "Mon 2027-03-01 15:05:00 CET",
            "Mar 01, 10:35:00 UTC-3:30",
            "Mar 01, 23:05:00 UTC+9",
            "14:05 UTC",
            "@1803909900",
            "1803909900 +0100",
            "10m",
            "10 minutes ago\r",
        ] {
            assert_eq!(in_berlin(text), Ok(THEN), "{text}");
        }
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, cause) in [
            ("10M ago", "months"),
            ("2027-03-01 14:05:00", "2027-03-01T14:05:00Z for UTC"),
            ("Mon Mar  1 08:05:00 CST 2027", "several meanings"),
            ("Tue Mar  1 14:05:00 UTC 2027", "not a time"),
            ("01/03/2027 14:05 UTC", "not a time"),
            ("14:05+01:00", "not a time"),
            ("1405 UTC", "not a time"),
            ("0", "not a time"),
            ("1960-01-01T00:00:00Z", "1970"),
        ] {
            assert!(in_berlin(text).is_err_and(|error| error.contains(cause)), "{text}");
        }
    }

    #[test]
    fn an_implied_zone_has_the_offset_of_that_day() {
        let winter_ends = THEN - DAY;
        let zones = |_: Option<&str>, at| Some(if at < winter_ends { 3_600 } else { 7_200 });
        let parse = |text| time(text, NOW, &zones);
        assert_eq!(parse("16:05"), Ok(THEN));
        assert_eq!(parse("2027-02-27 15:05"), Ok(THEN - 2 * DAY));
        assert_eq!(parse("9:05:00"), Ok(THEN - Duration::from_hours(7)));
    }
}
