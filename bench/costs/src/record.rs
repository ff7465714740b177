//! The file of recorded costs, and the comparison of new counts with it.
//!
//! The file has one section for each group of counts. A line is a name, followed by its value:
//!
//! ```text
//! # A comment.
//! [core]
//! put: instructions                  44968
//! ```

use std::fmt::{self, Write as _};

/// The column in which the values end.
const LINE_WIDTH: usize = 80;

/// One cost. Less is better.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Count {
    name: String,
    /// Rounded as in the file, so that the same measurement always equals its record.
    value: f64,
}

impl Count {
    pub(crate) fn new(name: impl Into<String>, value: f64) -> Self {
        assert!(value.is_finite(), "a count is a finite number");
        let value = format_value(value).parse().expect("a formatted number can be parsed");
        Self { name: name.into(), value }
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = LINE_WIDTH.saturating_sub(self.name.len() + 1);
        write!(f, "{} {:>width$}", self.name, format_value(self.value))
    }
}

fn format_value(value: f64) -> String {
    let decimals = match value {
        1_000.0.. => 0,
        10.0.. => 1,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

/// Returns the counts in the section of `group`, or none if `file` has no such section.
///
/// # Errors
///
/// A line of that section does not end with a number.
pub(crate) fn parse(file: &str, group: &str) -> Result<Vec<Count>, String> {
    let heading = format!("[{group}]");
    let lines = file.lines().skip_while(|line| *line != heading).skip(1);
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse_line).collect()
}

fn parse_line(line: &str) -> Result<Count, String> {
    let (name, value) = line.rsplit_once(' ').unwrap_or_default();
    match value.parse::<f64>() {
        Ok(value) if value.is_finite() => Ok(Count::new(name.trim_end(), value)),
        _ => Err(format!("the line `{line}` does not end with a number")),
    }
}

/// Returns the section of `group`, below its `description` as a comment.
pub(crate) fn format_section(group: &str, description: &str, counts: &[Count]) -> String {
    let mut text = String::new();
    for line in description.lines() {
        let _ = writeln!(text, "# {line}");
    }
    let _ = writeln!(text, "[{group}]");
    for count in counts {
        let _ = writeln!(text, "{count}");
    }
    text
}

/// How a count compares with its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It differs by less than the margin.
    Unchanged,
    /// It has risen by the margin or more.
    Risen,
    /// It has fallen by the margin or more. The old record would hide a later rise.
    Fallen,
    /// The file does not have it.
    NotRecorded,
    /// Only the file has it.
    NotMeasured,
}

/// The result for one count. It is displayed as a line of the report.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) verdict: Verdict,
    count: Count,
    /// The change from the record in percent, if there are two values.
    change_percent: Option<f64>,
}

/// Compares each count with the recorded one of the same name. Without a margin, that is a ceiling.
pub(crate) fn compare(
    recorded: &[Count],
    measured: &[Count],
    margin_percent: Option<f64>,
) -> Vec<Comparison> {
    let find = |counts: &[Count], name: &str| {
        counts.iter().find(|count| count.name == name).map(|count| count.value)
    };
    let mut comparisons = Vec::new();
    for count in measured {
        let change_percent = find(recorded, &count.name).map(|old| percent(old, count.value));
        let verdict = match (change_percent, margin_percent) {
            (None, _) => Verdict::NotRecorded,
            (Some(change), None) if change > 0.0 => Verdict::Risen,
            (Some(change), Some(margin)) if change >= margin => Verdict::Risen,
            (Some(change), Some(margin)) if change <= -margin => Verdict::Fallen,
            (Some(_), _) => Verdict::Unchanged,
        };
        comparisons.push(Comparison { verdict, count: count.clone(), change_percent });
    }
    for count in recorded.iter().filter(|count| find(measured, &count.name).is_none()) {
        let verdict = Verdict::NotMeasured;
        comparisons.push(Comparison { verdict, count: count.clone(), change_percent: None });
    }
    comparisons
}

/// The change from `old` to `new`. Any rise from zero is infinite.
fn percent(old: f64, new: f64) -> f64 {
    if new == old { 0.0 } else { 100.0 * (new - old) / old }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        if let Some(change) = self.change_percent {
            write!(f, " {change:>+7.1} %")?;
        }
        f.write_str(match self.verdict {
            Verdict::Unchanged => "",
            Verdict::Risen => "  RISEN",
            Verdict::Fallen => "  FALLEN",
            Verdict::NotRecorded => "  NOT RECORDED",
            Verdict::NotMeasured => "  NOT MEASURED",
        })
    }
}

/// Decides whether the check passes.
///
/// # Errors
///
/// A count is not as recorded. The message says what to do; `record` is the command that rewrites
/// the file.
pub(crate) fn check(comparisons: &[Comparison], record: &str) -> Result<(), String> {
    let any = |verdict| comparisons.iter().any(|comparison| comparison.verdict == verdict);
    if any(Verdict::Risen) {
        Err(format!(
            "the costs marked RISEN exceed their margin; find the cause as docs/design/testing.md \
             describes under \"Recorded costs\", and remove it. If the change is worth its cost, \
             run `{record}`, and give the reason in the commit message"
        ))
    } else if any(Verdict::Fallen) {
        Err(format!(
            "the costs marked FALLEN are well below their record, which would hide a later rise; \
             run `{record}`, and commit the file"
        ))
    } else if any(Verdict::NotRecorded) || any(Verdict::NotMeasured) {
        Err(format!("the file lists other costs than were measured; run `{record}`, and commit it"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
# A comment.
[first]
put: instructions   1000

# Another comment.
[second]
bytes read   0.000
";

    /// Checks the counts of one group against [`FILE`], with a margin of 5 %.
    fn gate(group: &str, measured: &[(&str, f64)]) -> Result<(), String> {
        let measured =
            Vec::from_iter(measured.iter().map(|&(name, value)| Count::new(name, value)));
        check(&compare(&parse(FILE, group)?, &measured, Some(5.0)), "record")
    }

    #[test]
    fn change_within_the_margin_passes() {
        for value in [951.0, 1_000.0, 1_049.0] {
            assert_eq!(gate("first", &[("put: instructions", value)]), Ok(()));
        }
    }

    #[test]
    fn rise_by_the_margin_fails() {
        let error = gate("first", &[("put: instructions", 1_050.0)]).unwrap_err();
        assert!(error.contains("RISEN") && error.contains("`record`"), "{error}");
    }

    #[test]
    fn fall_by_the_margin_asks_for_a_new_record() {
        let error = gate("first", &[("put: instructions", 950.0)]).unwrap_err();
        assert!(error.contains("FALLEN") && error.contains("`record`"), "{error}");
    }

    #[test]
    fn only_a_count_above_its_ceiling_fails() {
        for (value, passes) in [(1.0, true), (1_000.0, true), (1_001.0, false)] {
            let measured = [Count::new("put: instructions", value)];
            let comparisons = compare(&parse(FILE, "first").unwrap(), &measured, None);
            assert_eq!(check(&comparisons, "record").is_ok(), passes, "{value}");
        }
    }

    #[test]
    fn cost_of_zero_must_stay_zero() {
        assert_eq!(gate("second", &[("bytes read", 0.0)]), Ok(()));
        assert!(gate("second", &[("bytes read", 0.001)]).unwrap_err().contains("RISEN"));
    }

    #[test]
    fn count_that_only_one_side_has_fails() {
        assert!(gate("first", &[]).is_err());
        assert!(gate("first", &[("put: instructions", 1_000.0), ("new", 1.0)]).is_err());
        assert!(gate("third", &[("put: instructions", 1_000.0)]).is_err());
    }

    #[test]
    fn recorded_counts_are_read_back_unchanged() {
        let counts = [0.000_4, 0.004_4, 4.2, 9.999_9, 28.34, 44_968.4]
            .map(|value| Count::new(format!("near {value}"), value));
        let file = format_section("group", "Two\nlines.", &counts);
        assert_eq!(parse(&file, "group"), Ok(counts.to_vec()));
    }

    #[test]
    fn line_without_a_number_is_an_error() {
        for line in ["put", "put: instructions", "put NaN", "put inf"] {
            assert!(parse(&format!("[group]\n{line}\n"), "group").is_err(), "{line}");
        }
    }
}
