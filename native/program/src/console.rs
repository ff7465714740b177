//! The node's output: the transcript on standard output, [`tracing`] events on standard error.
//!
//! A dedicated thread does the printing, so that a paused terminal (Ctrl-S) or a full pipe never
//! blocks the node. If the thread falls behind, lines are dropped.
//!
//! A diagnostic is one line, `level: message field=value`. `RUST_LOG` selects levels and modules,
//! for example `warn` or `raft_kv_server::transport=debug`. The default level is `info`. Unless it
//! goes to a terminal, the line starts with the time in UTC.
//!
//! With [`LogFormat::Json`], all output is on standard error, as one object per line with
//! `timestamp`, `level`, `message`, `target` and the event's fields. The transcript's lines have
//! the target `transcript`, and `RUST_LOG` does not filter them. [`LogFormat::EtcdJson`] renames
//! these fields, for the log collectors that were set up for etcd.

use crate::command_line::{LogFormat, Logging};
use serde_json::{Map, Value, json};
use std::io::{self, IsTerminal as _, Write};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use std::{fmt, thread};
use tracing::{Event, Level, Subscriber, info, warn};
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, format};
use tracing_subscriber::layer::{Layer as _, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// Maximum number of lines queued for the printing thread.
const QUEUED_LINES_MAX: usize = 1_024;

/// How long an exiting process waits for its last lines to be printed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The `tracing` target of the transcript in JSON output.
const TRANSCRIPT: &str = "transcript";

/// The format of the output. A panic can occur on any thread, without a [`Console`].
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// A handle to the printing thread.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    queue: SyncSender<Output>,
    format: LogFormat,
}

/// A job for the printing thread.
#[derive(Debug)]
enum Output {
    /// A transcript line, without its newline.
    Stdout(String),
    /// A formatted diagnostic, with its newline.
    Stderr(Vec<u8>),
    /// Acknowledged once all earlier output is printed.
    Flush(SyncSender<()>),
}

impl Console {
    /// Starts the printing thread and installs the global `tracing` subscriber.
    ///
    /// # Errors
    /// The thread cannot be spawned, or the process already has a subscriber.
    pub(crate) fn start(logging: &Logging) -> io::Result<Self> {
        let format = logging.format;
        let (queue, outputs) = sync_channel(QUEUED_LINES_MAX);
        thread::Builder::new().name("console".to_owned()).spawn(move || print_all(&outputs))?;
        let console = Self { queue, format };
        if *FORMAT.get_or_init(|| format) != LogFormat::Text {
            std::panic::set_hook(Box::new(|panic| print_fatal(panic.to_string())));
        }

        let directives = std::env::var("RUST_LOG").unwrap_or_else(|_| logging.level.to_string());
        let (filter, error) = match parse_filter(&directives) {
            Ok(filter) => (filter, None),
            Err(error) => (Targets::new().with_default(Level::INFO), Some(error)),
        };
        tracing::subscriber::set_global_default(
            console.subscriber(filter, !io::stderr().is_terminal()),
        )
        .map_err(io::Error::other)?;
        if let Some(error) = error {
            warn!("ignoring RUST_LOG={directives}: {error}");
        }
        for notice in &logging.notices {
            warn!("{notice}");
        }
        Ok(console)
    }

    /// Queues a transcript line. Never blocks.
    pub(crate) fn print(&self, line: String) {
        match self.format {
            LogFormat::Text => self.enqueue(Output::Stdout(line)),
            LogFormat::Json | LogFormat::EtcdJson => info!(target: TRANSCRIPT, "{line}"),
        }
    }

    /// Waits up to 1 s for all queued output to be printed.
    pub(crate) fn flush(&self) {
        let (flushed, done) = sync_channel(1);
        self.enqueue(Output::Flush(flushed));
        let _ = done.recv_timeout(FLUSH_TIMEOUT);
    }

    fn enqueue(&self, output: Output) {
        let _ = self.queue.try_send(output);
    }

    fn subscriber(&self, filter: Targets, has_time: bool) -> impl Subscriber + use<> {
        let layer = |console: Self| {
            tracing_subscriber::fmt::layer().with_writer(move || DiagnosticWriter(console.clone()))
        };
        let layer = match self.format {
            LogFormat::Text => {
                layer(self.clone()).event_format(DiagnosticFormat { has_time }).boxed()
            }
            LogFormat::Json | LogFormat::EtcdJson => {
                layer(self.clone()).json().flatten_event(true).boxed()
            }
        };
        tracing_subscriber::registry().with(filter.with_target(TRANSCRIPT, Level::INFO)).with(layer)
    }
}

/// Prints the process's final error line on standard error, whatever the log level.
///
/// Waits at most 1 s, so that a paused terminal or a full pipe cannot keep the process alive.
pub(crate) fn print_fatal(line: String) {
    let line = match FORMAT.get() {
        None | Some(LogFormat::Text) => raft_kv_admin::escape::text(line.as_bytes()),
        Some(LogFormat::Json) => fatal_json(&line),
        Some(LogFormat::EtcdJson) => with_etcds_names(fatal_json(&line).as_bytes()),
    };
    let (printed, done) = sync_channel(1);
    let print = move || {
        let _ = writeln!(io::stderr(), "{line}");
        let _ = printed.send(());
    };
    match thread::Builder::new().spawn(print.clone()) {
        Ok(_) => drop(done.recv_timeout(FLUSH_TIMEOUT)),
        // The process is out of threads, which may be the very error to report.
        Err(_) => print(),
    }
}

/// Formats a fatal line like the subscriber's JSON events.
fn fatal_json(line: &str) -> String {
    let mut timestamp = String::new();
    let _ = SystemTime.format_time(&mut format::Writer::new(&mut timestamp));
    let message = line.strip_prefix("error: ").unwrap_or(line);
    json!({ "timestamp": timestamp, "level": "ERROR", "message": message, "target": "fatal" })
        .to_string()
}

/// Gives the fields of a JSON event the names and the levels of etcd's logger. The result has no
/// newline.
fn with_etcds_names(line: &[u8]) -> String {
    let event: Map<String, Value> = serde_json::from_slice(line).unwrap_or_default();
    let rename = |(name, value): (String, Value)| match (name.as_str(), value.as_str()) {
        ("timestamp", _) => ("ts".to_owned(), value),
        ("target", _) => ("caller".to_owned(), value),
        ("message", _) => ("msg".to_owned(), value),
        ("level", Some(level)) => (name, level.to_ascii_lowercase().into()),
        _ => (name, value),
    };
    Value::from_iter(event.into_iter().map(rename)).to_string()
}

/// Parses the value of `RUST_LOG`. Modules that it does not cover log at level `info`.
fn parse_filter(directives: &str) -> Result<Targets, ParseError> {
    let filter = if directives.is_empty() { Targets::new() } else { directives.parse()? };
    let default = filter.default_level().unwrap_or(Level::INFO.into());
    Ok(filter.with_default(default))
}

/// Formats an event as `level: message field=value`, in the style of the fatal `error: ` line.
struct DiagnosticFormat {
    has_time: bool,
}

impl<S, N> FormatEvent<S, N> for DiagnosticFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: format::Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if self.has_time {
            SystemTime.format_time(&mut writer)?;
            write!(writer, " ")?;
        }
        write!(writer, "{}: ", event.metadata().level().as_str().to_ascii_lowercase())?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// Queues diagnostics for the printing thread. The subscriber writes each event in one call, so
/// a line is either printed or dropped as a whole.
struct DiagnosticWriter(Console);

impl Write for DiagnosticWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.enqueue(Output::Stderr(match self.0.format {
            LogFormat::Text | LogFormat::Json => line.to_vec(),
            LogFormat::EtcdJson => (with_etcds_names(line) + "\n").into_bytes(),
        }));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The printing thread. Write errors are ignored: a closed pipe must not stop the node.
fn print_all(outputs: &Receiver<Output>) {
    for output in outputs {
        let _ = match output {
            Output::Stdout(line) => {
                let mut out = io::stdout().lock();
                writeln!(out, "{line}").and_then(|()| out.flush())
            }
            Output::Stderr(line) => io::stderr().write_all(&line),
            Output::Flush(done) => done.send(()).map_err(io::Error::other),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::{debug, error, info};

    /// Runs `log` with no thread draining the queue, and returns the queued diagnostics.
    fn diagnostics(directives: &str, log: impl FnOnce()) -> Vec<String> {
        let (queue, outputs) = sync_channel(QUEUED_LINES_MAX);
        let subscriber = Console { queue, format: LogFormat::Text }
            .subscriber(parse_filter(directives).unwrap(), false);
        tracing::subscriber::with_default(subscriber, log);
        let text = |output| match output {
            Output::Stderr(line) => String::from_utf8(line).unwrap(),
            other => panic!("{other:?}"),
        };
        outputs.try_iter().map(text).collect()
    }

    #[test]
    fn diagnostics_are_filtered_formatted_and_never_block() {
        let log = || {
            debug!("detail");
            info!(peer = 2, "connected");
            error!("failed");
        };
        assert_eq!(diagnostics("", log), ["info: connected peer=2\n", "error: failed\n"]);
        assert_eq!(diagnostics("other=trace", log), diagnostics("", log));
        assert_eq!(diagnostics("warn", log), ["error: failed\n"]);
        assert_eq!(diagnostics("raft_kv=debug", log).len(), 3);

        let flood = || (0..QUEUED_LINES_MAX).for_each(|_| log());
        assert_eq!(diagnostics("", flood).len(), QUEUED_LINES_MAX);
    }
}
