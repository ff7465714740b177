//! The command line of `raft-check hunt`.

use jiff::{Span, SpanRelativeTo};
use raft_kv_check::cli::rule_id;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) const HELP: &str = "\
usage: raft-check hunt --go DIR [--for DURATION | --seed N] [OPTION]...

Looks for a failing run of a Raft lab of MIT's 6.5840. Runs the unchanged lab on a simulated clock,
under partitions, crashes and an unreliable network, and checks each run against Figures 2 and 3 of
the paper. Shrinks the first run that fails, and saves its trace as hunt-SEED.log in the current
directory. Needs Go 1.25 or later. The guide \"Check your own Raft\" (docs/learn/traces.md) has
more.

  --go DIR              the directory that has raft.go
  --for DURATION        how long to search, such as 90s or 10m [default: 1m]
  --seed N              run only this seed, and save its trace even if it passes; 0 has no faults
  --name VARIABLE=NAME  say which name stands for a variable of Figure 2, such as
                        currentTerm=epoch; the report lists those that would add rules; may be
                        repeated
  --allow RULE          do not report this rule or remark; may be repeated
  --json                print the result as one JSON object

Exit code:
  0   no run has failed
  1   a run breaks a rule
  2   the lab does not compile or cannot be run, or the arguments are wrong
  3   no rule is broken, but a run panics, deadlocks or does not recover from its faults";

/// The simulator's own findings that `--allow` accepts, as `go/huntsim/report.go` names them.
const FAILURES: [&str; 2] = ["shared-entries", "lower-case-field"];

pub(crate) struct Options {
    pub dir: PathBuf,
    pub duration: Duration,
    pub seed: Option<u64>,
    /// The lab's names for each variable. Different structs may use different ones.
    pub names: BTreeMap<String, Vec<String>>,
    pub allowed: Vec<&'static str>,
}

impl Options {
    /// Expects that `--help` and `--json` have been taken out.
    pub(crate) fn parse(arguments: Vec<OsString>) -> Result<Self, String> {
        let (mut dir, mut duration, mut seed) = (None, None, None);
        let (mut names, mut allowed) = (BTreeMap::<String, Vec<String>>::new(), Vec::new());
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let argument = argument.to_string_lossy();
            let (flag, attached) = match argument.split_once('=') {
                Some((flag, value)) => (flag, Some(OsString::from(value))),
                None => (&*argument, None),
            };
            if !["--go", "--for", "--seed", "--name", "--allow"].contains(&flag) {
                return Err(format!("unknown argument '{argument}'"));
            }
            let value = attached.or_else(|| arguments.next());
            let value = value.ok_or_else(|| format!("expected a value after {flag}"))?;
            let text = value.to_string_lossy();
            let wrong = |expected| format!("expected {expected} after {flag}, not '{text}'");
            match flag {
                "--go" => dir = Some(PathBuf::from(&value)),
                "--for" => {
                    let parsed = parse_duration(&text).filter(|it| !it.is_zero());
                    duration = Some(parsed.ok_or_else(|| wrong("a duration such as 90s or 10m"))?);
                }
                "--seed" => seed = Some(text.parse().map_err(|_| wrong("a whole number"))?),
                "--name" => {
                    let (variable, name) =
                        text.split_once('=').ok_or_else(|| wrong("VARIABLE=NAME"))?;
                    let name = name.strip_prefix("rf.").unwrap_or(name);
                    names.entry(variable.to_owned()).or_default().push(name.to_owned());
                }
                _ => {
                    match FAILURES.iter().find(|id| **id == text) {
                        Some(id) => allowed.push(*id),
                        None => allowed.push(rule_id(&text).map_err(|error| {
                            format!("{}, {}", error.message, FAILURES.join(", "))
                        })?),
                    }
                }
            }
        }
        if seed.is_some() && duration.is_some() {
            return Err("expected either --for or --seed".to_owned());
        }
        let dir = dir.ok_or("expected --go and the directory that has raft.go")?;
        Ok(Self { dir, duration: duration.unwrap_or(Duration::from_mins(1)), seed, names, allowed })
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(line.split(' ').map(OsString::from).collect())
    }

    #[test]
    fn value_follows_a_space_or_an_equals_sign() {
        let options = parse("--go=raft1 --for 2m --name term=A --name=term=rf.B").unwrap();
        assert_eq!((options.dir, options.duration.as_secs()), ("raft1".into(), 120));
        assert_eq!(options.names["term"], ["A", "B"]);
    }

    #[test]
    fn wrong_argument_is_named() {
        for (line, expected) in [
            ("raft1", "unknown argument 'raft1'"),
            ("--seed 1", "expected --go"),
            ("--go . --for 60", "such as 90s"),
            ("--go . --seed", "a value after --seed"),
            ("--go . --name epoch", "VARIABLE=NAME"),
            ("--go . --seed 1 --for 1s", "either"),
        ] {
            assert!(parse(line).is_err_and(|error| error.contains(expected)), "{line}");
        }
    }
}
