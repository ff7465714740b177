//! Times, durations and quantities as text.

use crate::render::vnode::decimal;
use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;

/// How to display the times of a cluster's history.
#[derive(Clone, Copy, Debug)]
pub enum Clock {
    /// Times count from 1970. The function looks up the user's calendar and time zone.
    Wall(fn(Instant) -> LocalDate),
    /// Times count from the start of a trace, which has no wall-clock times.
    Elapsed,
}

/// The user's calendar at one instant.
#[derive(Clone, Debug)]
pub struct LocalDate {
    /// The day, such as `Mar 14`.
    pub day: String,
    /// How far the time zone is ahead of UTC.
    pub utc_offset_us: i64,
}

impl Clock {
    /// `at` in the user's time zone, in microseconds.
    pub fn local_us(self, at: Instant) -> u64 {
        match self {
            Self::Wall(local) => at.0.saturating_add_signed(local(at).utc_offset_us),
            Self::Elapsed => at.0,
        }
    }

    /// `14:03`.
    pub fn minute(self, at: Instant) -> String {
        let minutes = self.local_us(at) / 60_000_000;
        format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60)
    }

    /// `14:03:27`.
    pub fn second(self, at: Instant) -> String {
        format!("{}:{:02}", self.minute(at), at.0 / 1_000_000 % 60)
    }

    /// `14:03:27.512`.
    pub fn millisecond(self, at: Instant) -> String {
        format!("{}.{:03}", self.second(at), at.0 / 1_000 % 1_000)
    }

    /// `UTC`, `UTC+9` or `UTC-3:30`. Empty for a trace.
    pub fn zone(self, at: Instant) -> String {
        let Self::Wall(local) = self else { return String::new() };
        let minutes = local(at).utc_offset_us / 60_000_000;
        let sign = if minutes < 0 { '-' } else { '+' };
        match (minutes.abs() / 60, minutes.abs() % 60) {
            (0, 0) => "UTC".to_owned(),
            (hours, 0) => format!("UTC{sign}{hours}"),
            (hours, minutes) => format!("UTC{sign}{hours}:{minutes:02}"),
        }
    }

    /// `Mar 14, 14:03:27 UTC+9`.
    pub fn date_time(self, at: Instant) -> String {
        format!("{} {}", self.day_and_second(at), self.zone(at)).trim_end().to_owned()
    }

    /// `Mar 14, 14:03:27`, for a list whose heading has the zone.
    pub fn day_and_second(self, at: Instant) -> String {
        match self {
            Self::Wall(local) => format!("{}, {}", local(at).day, self.second(at)),
            Self::Elapsed => self.second(at),
        }
    }
}

/// A duration, rounded to a convenient unit.
pub fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{} ms", micros(duration) / 1_000),
        1..10 => format!("{} s", decimal(duration.as_secs_f64(), 1)),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// An integer with thousands separators.
pub fn integer(value: u64) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", integer(value / 1_000), value % 1_000),
    }
}

/// A non-negative number. Only small ones keep decimals.
pub fn number(value: f64) -> String {
    match value {
        ..1.0 => decimal(value, 2),
        ..10.0 => decimal(value, 1),
        _ => integer(value.round() as u64),
    }
}

/// A size in binary units.
pub fn bytes(value: f64) -> String {
    raft_kv_protocol::text::size(value as u64)
}

/// `1 voter` or `3 voters`.
pub fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Shortens untrusted text to a length that fits the page.
pub fn truncate(text: &str) -> String {
    match text.char_indices().nth(200) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_uses_the_local_time_zone() {
        let clock =
            Clock::Wall(|_| LocalDate { day: "Jan 01".into(), utc_offset_us: -5_400_000_000 });
        let at = Instant(86_407_012_000);
        assert_eq!(clock.millisecond(at), "22:30:07.012");
        assert_eq!(clock.date_time(at), "Jan 01, 22:30:07 UTC-1:30");
    }

    #[test]
    fn quantities_are_rounded_for_reading() {
        assert_eq!([0.0, 0.254, 2.54, 1_002_003.4].map(number), ["0", "0.25", "2.5", "1,002,003"]);
        assert_eq!([0.0, 1_536.0, 2_147_483_648.0].map(bytes), ["0 B", "1.5 KiB", "2.0 GiB"]);
        let durations = [212, 1_260, 59_000, 600_000].map(Duration::from_millis);
        assert_eq!(durations.map(duration), ["212 ms", "1.3 s", "59 s", "10 min"]);
    }
}
