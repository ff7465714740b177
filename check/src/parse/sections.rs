//! Splits a program's output at its tests, and finds out how each test ended.
//!
//! The lines of `go test`, and of the course labs that use it, are understood in full. For Python,
//! Rust and Java, this recognizes the lines that report a result or an uncaught error.

use super::ParseError;
use super::fields::printable;
use super::lines::{EVENTS, damage, event_names};
use crate::trace::{Failure, Test};
use std::borrow::Cow;
use std::mem;
use std::ops::Range;

const TESTS_MAX: usize = 10_000;
const FILES_MAX: usize = 64;
const MESSAGE_CHARS_MAX: usize = 300;
const NAME_CHARS_MAX: usize = 100;

/// A line that starts with one of these says why a test has failed.
const ERROR_PREFIXES: [&str; 8] = [
    "panic: ",
    "fatal error: ",
    "Fatal: ",
    "WARNING: DATA RACE",
    "AssertionError",
    "Exception in thread ",
    "java.lang.AssertionError",
    "org.opentest4j.",
];

/// What is left of a lab's fatal error if its message has been pushed to the next line.
const BARE_FATAL: &str = "Fatal:";

/// The lines of one test in one file.
#[derive(Default)]
pub(super) struct Section {
    pub file: usize,
    /// Where the lines are in the file.
    pub bytes: Range<usize>,
    /// The numbers of the lines.
    pub lines: Range<usize>,
    /// Whether it starts a node, in a file in which each node begins with a `start`.
    pub has_start: bool,
    has_events: bool,
    test: Test,
}

/// The tests in all files.
pub(super) struct Output {
    /// For each test, its section of each file.
    pub tests: Vec<Vec<Section>>,
    /// A failure that belongs to none of them.
    pub untraced_failure: Option<Failure>,
}

/// Splits each file, and joins the sections that have the same position in their files.
pub(super) fn split(files: &[(&str, &str)]) -> Result<Output, ParseError> {
    let fail = |message| Err(ParseError { place: None, message });
    if files.len() > FILES_MAX {
        return fail(format!("expected at most {FILES_MAX} files"));
    }
    let mut tests = Vec::<Vec<Section>>::new();
    let mut untraced_failure = None;
    let mut without_events = Vec::new();
    for (file, (_, text)) in files.iter().enumerate() {
        let splitter = Splitter::run(file, text);
        if splitter.sections.is_empty() {
            let test = Test { failure: splitter.untraced_failure, ..Test::default() };
            let lines = 1..splitter.current.lines.end;
            without_events.push(Section {
                file,
                bytes: 0..text.len(),
                lines,
                test,
                ..Section::default()
            });
            continue;
        }
        if splitter.sections.len() > TESTS_MAX {
            return fail(format!("expected at most {TESTS_MAX} tests"));
        }
        if tests.is_empty() {
            tests.resize_with(splitter.sections.len(), Vec::new);
        } else if tests.len() != splitter.sections.len() {
            return fail("expected the same tests in each file; check the files one by one".into());
        }
        tests.iter_mut().zip(splitter.sections).for_each(|(test, section)| test.push(section));
        untraced_failure = untraced_failure.or(splitter.untraced_failure);
    }
    // With one file for each node, the test's own output is yet another file.
    match &mut tests[..] {
        [only] => only.extend(without_events),
        _ => {
            let mut failures = without_events.into_iter().filter_map(|file| file.test.failure);
            untraced_failure = untraced_failure.or(failures.next());
        }
    }
    Ok(Output { tests, untraced_failure })
}

/// What the sections of one test say about it.
pub(super) fn test(sections: &[Section]) -> Test {
    let tests = || sections.iter().map(|section| &section.test);
    let failure = tests().find_map(|test| test.failure.clone());
    Test {
        name: tests().find_map(|test| test.name.clone()),
        has_passed: failure.is_none() && tests().any(|test| test.has_passed),
        failure,
    }
}

/// How much a line says about a failure. The most informative one becomes the test's message.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Detail {
    #[default]
    None,
    /// It only says that the test or the program has failed.
    Result,
    /// It is the last thing that the test or the program said before it failed.
    LastWords,
    /// It is an error.
    Error,
}

/// A later line that completes an error.
#[derive(Clone, Copy)]
enum Continuation {
    /// The first frame of a Go stack that is in the program's own code.
    Frame,
    /// The next line that is not indented.
    Message,
}

#[derive(Default)]
struct Splitter<'a> {
    /// Whether the file's first event is a `start`. Some tracers print one only for a restart.
    uses_starts: Option<bool>,
    /// Whether any test has failed so far.
    has_failure: bool,
    /// The finished sections that have events.
    sections: Vec<Section>,
    untraced_failure: Option<Failure>,
    current: Section,
    /// Whether the current test has printed its result, so that a `start` begins the next one.
    has_ended: bool,
    detail: Detail,
    continuation: Option<Continuation>,
    /// The latest message of a Go test, and the latest line that is no event, with their numbers.
    test_message: Option<(usize, &'a str)>,
    previous: Option<(usize, &'a str)>,
}

impl<'a> Splitter<'a> {
    fn run(file: usize, text: &'a str) -> Self {
        let current = Section { file, lines: 1..1, ..Section::default() };
        let mut splitter = Self { current, ..Self::default() };
        let mut offset = 0;
        for line in text.split_inclusive('\n') {
            match event_names(line).find(|name| EVENTS.contains(name)) {
                Some(event) => {
                    splitter.event(offset, event);
                    // The labs print these lines in two parts, so an event can land between them.
                    let before = line.split('{').next().unwrap_or_default().trim_end();
                    if before == BARE_FATAL || before.trim_start().starts_with("... Passed") {
                        splitter.other_line(offset, before);
                    }
                }
                None => {
                    splitter.current.has_events |= damage(line).is_some();
                    splitter.other_line(offset, line.trim_end());
                }
            }
            offset += line.len();
            splitter.current.lines.end += 1;
            if splitter.sections.len() > TESTS_MAX {
                break;
            }
        }
        splitter.begin_section(offset);
        splitter
    }

    fn event(&mut self, offset: usize, event: &str) {
        // The threads of a test's nodes may print for a while after its result.
        let is_start = *self.uses_starts.get_or_insert(event == "start") && event == "start";
        if self.has_ended && (is_start || !self.current.has_start) {
            self.begin_section(offset);
        }
        self.current.has_events = true;
        self.current.has_start |= is_start;
    }

    fn begin_section(&mut self, offset: usize) {
        if self.detail == Detail::Result
            && let Some((line, message)) = self.test_message
        {
            self.fail(Detail::LastWords, line, message);
        }
        let line = self.current.lines.end;
        let next = Section {
            file: self.current.file,
            lines: line..line,
            bytes: offset..offset,
            ..Section::default()
        };
        let mut section = mem::replace(&mut self.current, next);
        section.bytes.end = offset;
        self.has_ended = false;
        self.detail = Detail::None;
        self.continuation = None;
        self.test_message = None;
        match self.sections.last_mut() {
            _ if !section.has_events => {
                self.untraced_failure = self.untraced_failure.take().or(section.test.failure);
            }
            // A test that starts no node goes on with the nodes of the previous one.
            Some(previous) if previous.has_start && !section.has_start => {
                previous.bytes.end = offset;
                previous.lines.end = line;
                previous.test.failure = previous.test.failure.take().or(section.test.failure);
            }
            _ => self.sections.push(section),
        }
    }

    fn other_line(&mut self, offset: usize, original: &'a str) {
        let number = self.current.lines.end;
        let line = &*without_colours(original);
        let trimmed = line.trim_start();
        self.continue_error(line);
        if let Some(name) = line.strip_prefix("=== RUN ") {
            self.begin_section(offset);
            self.name(name);
        } else if let Some(title) = line.strip_prefix("Test (").or(line.strip_prefix("Test: ")) {
            // The labs print a title only after they have started their nodes.
            if self.current.test.name.is_none() && title.ends_with("...") {
                self.name(line.trim_end_matches('.'));
            }
        } else if let Some(rest) = trimmed.strip_prefix("--- FAIL: ") {
            self.name(rest.split(' ').next().unwrap_or(rest));
            self.fail(Detail::Result, number, trimmed);
            self.has_ended = true;
        } else if is_pass(trimmed) {
            self.current.test.has_passed = true;
            self.has_ended = true;
        } else if is_failed_result(line) {
            self.fail(Detail::Result, number, line);
            self.has_ended = true;
        } else if is_failed_summary(line) {
            self.summary(number, line);
        } else if let Some(continuation) = error(line) {
            if self.detail < Detail::Error {
                self.fail(Detail::Error, number, trimmed);
                self.continuation = continuation;
            }
        } else if is_go_test_message(line) {
            self.test_message = Some((number, original.trim_start()));
        }
        if !trimmed.is_empty() {
            self.previous = Some((number, original.trim_start()));
        }
    }

    fn name(&mut self, name: &str) {
        self.current.test.name = Some(printable(name.trim(), NAME_CHARS_MAX));
    }

    fn failure(&self, line: usize, message: &str) -> Failure {
        let message = printable(&without_colours(message), MESSAGE_CHARS_MAX);
        Failure { file: self.current.file, line, message }
    }

    fn fail(&mut self, detail: Detail, line: usize, message: &str) {
        if detail > self.detail {
            self.detail = detail;
            self.has_failure = true;
            self.current.test.failure = Some(self.failure(line, message));
        }
    }

    /// Handles a line which says that the program as a whole has failed.
    fn summary(&mut self, number: usize, line: &str) {
        if self.current.test.failure.is_some() {
            return;
        }
        if !self.current.test.has_passed {
            // Go's `log.Fatal` prints its message and exits.
            match self.previous.filter(|_| line.starts_with("exit status ")) {
                Some((previous, words)) if previous + 1 == number => {
                    self.fail(Detail::LastWords, previous, words);
                }
                _ => self.fail(Detail::Result, number, line),
            }
        } else if !self.has_failure {
            self.has_failure = true;
            self.untraced_failure = Some(self.failure(number, line));
        }
    }

    fn continue_error(&mut self, line: &str) {
        let addition = match self.continuation {
            Some(Continuation::Frame) => own_frame(line).map(|frame| format!(", at {frame}")),
            Some(Continuation::Message) if !line.is_empty() && !line.starts_with(' ') => {
                Some(format!(" {line}"))
            }
            _ => None,
        };
        if let (Some(addition), Some(failure)) = (addition, &mut self.current.test.failure) {
            failure.message += &printable(&addition, MESSAGE_CHARS_MAX);
            self.continuation = None;
        }
    }
}

/// Removes the escape sequences with which a program colours its output, such as `ESC[31m`.
fn without_colours(line: &str) -> Cow<'_, str> {
    const INTRODUCER: &str = "\x1b[";
    let Some((first, rest)) = line.split_once(INTRODUCER) else { return Cow::Borrowed(line) };
    let mut plain = first.to_owned();
    for part in rest.split(INTRODUCER) {
        plain += part.split_once(|end: char| end.is_ascii_alphabetic()).unwrap_or_default().1;
    }
    Cow::Owned(plain)
}

fn is_pass(line: &str) -> bool {
    line.starts_with("--- PASS: ")
        || line.starts_with("... Passed")
        || line == "PASS"
        || (line.starts_with("test") && line.ends_with(" ... ok"))
        || (line.contains("::") && line.contains(" PASSED"))
}

/// Whether a test of Rust, of Python's unittest or of pytest has failed.
fn is_failed_result(line: &str) -> bool {
    let endings = [" ... FAILED", " ... FAIL", " ... ERROR"];
    (line.starts_with("test") && endings.iter().any(|ending| line.ends_with(ending)))
        || (line.contains(".py::") && line.contains(" FAILED"))
}

fn is_failed_summary(line: &str) -> bool {
    let prefixes = [
        "FAIL\t",
        "FAIL: ",
        "exit status ",
        "*** Test killed",
        "test result: FAILED",
        "FAILED (",
        "BUILD FAILED",
    ];
    matches!(line, "FAIL" | "FAILED" | "FAILURES!!!" | "signal: killed" | "[INFO] BUILD FAILURE")
        || (line.starts_with("==") && line.contains(" failed") && line.contains(" in "))
        || prefixes.iter().any(|prefix| line.starts_with(prefix))
        || (line.starts_with("FAIL ") && line.ends_with('s') && line.contains('.'))
        || (line.starts_with("FAILED ") && line.contains("::"))
}

/// If the line reports an error, returns whether a later line completes it.
fn error(line: &str) -> Option<Option<Continuation>> {
    if line == BARE_FATAL
        || line.starts_with("Traceback (most recent call last)")
        || (line.starts_with("thread '") && line.contains(" panicked at "))
    {
        Some(Some(Continuation::Message))
    } else if line.starts_with("panic: ") && !line.contains("test timed out") {
        Some(Some(Continuation::Frame))
    } else {
        let is_error = ERROR_PREFIXES.iter().any(|prefix| line.starts_with(prefix))
            || line.contains("apply error: ")
            || line.ends_with("failed to reach agreement");
        is_error.then_some(None)
    }
}

/// Whether the line comes from Go's `t.Fatal` or `t.Log`, as in `    raft_test.go:57: no leader`.
fn is_go_test_message(line: &str) -> bool {
    let place = line.split_whitespace().next().unwrap_or_default();
    line.starts_with([' ', '\t']) && place.contains(".go:") && place.ends_with(':')
}

/// The file and the line in a frame of a Go stack, unless it is in Go's own library.
fn own_frame(line: &str) -> Option<&str> {
    let path = line.strip_prefix('\t')?.split(" +0x").next()?;
    let is_library = ["runtime/", "testing/", "reflect/", "sync/"]
        .iter()
        .any(|package| path.starts_with(package) || path.contains(&format!("/src/{package}")));
    path.rsplit('/').next().filter(|place| place.contains(".go:") && !is_library)
}
