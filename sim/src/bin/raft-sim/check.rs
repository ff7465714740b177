//! `raft-sim check`: checks a trace of any implementation of Raft.

use raft_kv_check::{ParseError, Trace, check};
use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;

const HELP: &str = "\
usage: raft-sim check FILE... [--json]

Checks a trace of any Raft against Figures 2 and 3 of the paper, and prints the first step that
breaks a rule. Give one file for the whole run, or one for each node; `-` is standard input.
docs/traces.md describes the format.

  --json   print the result as one JSON object

Exit code: 0 if no rule is broken, 1 if one is, 2 if the files are not a trace.
";

/// The most bytes that are read from all files together.
const BYTES_MAX: u64 = 512 << 20;

pub(crate) fn run(mut paths: Vec<OsString>) -> ExitCode {
    if paths.iter().any(|it| it == "--help" || it == "-h") {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let is_json = paths.extract_if(.., |it| it == "--json").count() > 0;
    let (output, code) = match read(&paths) {
        Ok(trace) => {
            let report = check(&trace);
            let output =
                if is_json { report.json(&trace).to_string() } else { report.text(&trace) };
            (output, u8::from(report.violation.is_some()))
        }
        Err(error) if is_json => (error.json().to_string(), 2),
        Err(error) => {
            eprintln!("error: {error}; see `raft-sim check --help`");
            return ExitCode::from(2);
        }
    };
    // The exit code also holds if standard output is closed.
    _ = writeln!(io::stdout(), "{output}");
    ExitCode::from(code)
}

#[expect(clippy::disallowed_types, reason = "a trace is not part of a simulation")]
fn read(paths: &[OsString]) -> Result<Trace, ParseError> {
    let fail = |message| ParseError { place: None, message };
    if paths.is_empty() {
        return Err(fail("expected at least one file".to_owned()));
    }
    let (mut files, mut room) = (Vec::new(), BYTES_MAX);
    for path in paths {
        let (name, mut bytes) = (path.to_string_lossy(), Vec::new());
        let read = match &*name {
            "-" => io::stdin().take(room + 1).read_to_end(&mut bytes),
            _ if name.starts_with("--") => return Err(fail(format!("unknown argument '{name}'"))),
            _ => std::fs::File::open(path).and_then(|it| it.take(room + 1).read_to_end(&mut bytes)),
        };
        let length = read.map_err(|error| fail(format!("cannot read {name}: {error}")))?;
        let too_long = || fail(format!("expected at most {} MiB in all", BYTES_MAX >> 20));
        room = room.checked_sub(length as u64).ok_or_else(too_long)?;
        // A program's other output need not be UTF-8.
        let lossy = |error: std::string::FromUtf8Error| {
            String::from_utf8_lossy(error.as_bytes()).into_owned()
        };
        files.push((name, String::from_utf8(bytes).unwrap_or_else(lossy)));
    }
    Trace::parse(&Vec::from_iter(files.iter().map(|(name, text)| (&**name, &**text))))
}
