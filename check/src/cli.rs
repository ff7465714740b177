//! The command line of `raft-check`, which is also that of `raft-sim check`.

use crate::cause::Cause;
use crate::parse::ParseError;
use crate::rule::Rule;
use crate::suite::{Suite, UNREAD_LINE, Verdict};
use raft_kv_text::{describe, read_bytes};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

const HELP: &str = "\
Checks the output of any Raft's tests against Figures 2 and 3 of the paper. Prints the first step
that breaks each rule, and explains why a run makes no progress. Give one file for the whole run, or
one for each node; `-` is standard input. The guide \"Check your own Raft\" (docs/learn/traces.md)
describes the format. To find a failing run of a Go lab, see `raft-check hunt --help`.

  --allow RULE   do not report this rule or remark, such as reset-timer; may be repeated
  --json         print the result as one JSON object
  --version      print the version

Exit code:
  0   no rule is broken, and the output shows no failed test; there may be remarks
  1   a rule is broken
  2   the files are not a trace, an event cannot be read, or the arguments are wrong
  3   no rule is broken, but the output shows a failed test";

/// The most bytes that are read from all files together.
const BYTES_MAX: usize = 512 << 20;

/// Runs the command with the arguments that follow its name, and prints its result. `command` is
/// that name, for messages.
pub fn run(command: &str, arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = Vec::from_iter(arguments);
    let mut take_flag = |names: &[&str]| {
        arguments.extract_if(.., |given| names.iter().any(|name| given == name)).count() > 0
    };
    let is_json = take_flag(&["--json"]);
    let (output, code) = if take_flag(&["--help", "-h"]) {
        (format!("usage: {command} FILE... [--allow RULE]... [--json]\n\n{HELP}"), 0)
    } else if take_flag(&["--version", "-V"]) {
        (format!("{command} {}", env!("CARGO_PKG_VERSION")), 0)
    } else {
        match check(arguments) {
            Ok(suite) if is_json => (suite.json().to_string(), exit_code(suite.verdict())),
            Ok(suite) => (suite.text(), exit_code(suite.verdict())),
            Err(error) if is_json => (error.json().to_string(), 2),
            Err(error) => {
                eprintln!("error: {error}; see `{command} --help`");
                return ExitCode::from(2);
            }
        }
    };
    // The exit code also holds if standard output is closed.
    _ = writeln!(io::stdout(), "{output}");
    ExitCode::from(code)
}

/// The exit code that stands for a verdict.
pub fn exit_code(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Ok => 0,
        Verdict::Broken => 1,
        Verdict::Incomplete => 2,
        Verdict::Failed => 3,
    }
}

fn error(message: String) -> ParseError {
    ParseError { place: None, message }
}

fn check(arguments: Vec<OsString>) -> Result<Suite, ParseError> {
    let mut arguments = arguments.into_iter();
    let mut allowed = Vec::new();
    let mut paths = Vec::new();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy();
        if text == "--allow" {
            allowed.push(rule_id(&arguments.next().unwrap_or_default().to_string_lossy())?);
        } else if let Some(name) = text.strip_prefix("--allow=") {
            allowed.push(rule_id(name)?);
        } else if text.starts_with("--") {
            return Err(error(format!("unknown argument '{text}'")));
        } else {
            paths.push(argument);
        }
    }
    if paths.is_empty() {
        return Err(error("expected at least one file".to_owned()));
    }
    let mut room = BYTES_MAX;
    let mut files = Vec::new();
    for path in &paths {
        files.push((path.to_string_lossy(), read(path, &mut room)?));
    }
    Suite::check(&Vec::from_iter(files.iter().map(|(name, text)| (&**name, &**text))), &allowed)
}

/// Looks up the argument of `--allow`.
///
/// # Errors
/// If no rule or remark has this name.
pub fn rule_id(name: &str) -> Result<&'static str, ParseError> {
    let rules = Rule::ALL.iter().map(|rule| rule.id());
    let causes = Cause::ALL.iter().map(|cause| cause.id());
    let ids = Vec::from_iter(rules.chain(causes).chain([UNREAD_LINE]));
    ids.iter().copied().find(|id| *id == name).ok_or_else(|| {
        error(format!("expected one of these after --allow, not '{name}': {}", ids.join(", ")))
    })
}

/// Reads a file, and takes its length from `room`.
#[expect(clippy::disallowed_types, reason = "a trace is not part of a simulation")]
fn read(path: &OsString, room: &mut usize) -> Result<String, ParseError> {
    let bytes = if path == "-" {
        read_bytes(io::stdin(), *room)
    } else {
        std::fs::File::open(path).and_then(|file| read_bytes(file, *room))
    };
    let bytes = bytes.map_err(|cause| match cause.kind() {
        io::ErrorKind::FileTooLarge => {
            error(format!("expected at most {} MiB in all", BYTES_MAX >> 20))
        }
        _ => error(format!("cannot read {}: {cause}", path.display())),
    })?;
    if let (Err(_), Some(kind)) = (str::from_utf8(&bytes), describe(&bytes)) {
        return Err(error(format!("expected text, but {} is {kind}", path.display())));
    }
    *room -= bytes.len();
    // A program's other output need not be UTF-8.
    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|invalid| String::from_utf8_lossy(invalid.as_bytes()).into_owned()))
}
