//! Text and JSON output of `raft-cli`.
//!
//! Keys, values and names come from other users. Everything that a command prints passes through
//! here, and has its hidden characters escaped before it reaches a terminal.

pub(super) use raft_kv_admin::escape::key as escape;
pub(super) use raft_kv_admin::outcome::count_keys;
pub(super) use raft_kv_protocol::text::size;

use super::error::exit_code;
use raft_kv_admin::escape;
use raft_kv_client::ClientError;
use raft_kv_protocol::api::{Item, ReplicaCount};
use raft_kv_protocol::id::{NodeId, Revision};
use serde::Serialize;
use serde_json::{Value, json};
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::LazyLock;
use unicode_width::UnicodeWidthStr as _;

/// The output format, from `--json` and `--raw`.
#[derive(Clone, Copy)]
pub(super) struct Output {
    pub(super) json: bool,
    pub(super) raw: bool,
}

/// Writes to standard output. Unlike `println!`, does not panic if the pipe is closed.
pub(super) fn print(write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> io::Result<()> {
    print_with(escape::text, write)
}

/// The same with another way to make the bytes safe `for_terminal`.
fn print_with(
    for_terminal: fn(&[u8]) -> String,
    write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    let mut bytes = Vec::new();
    write(&mut bytes)?;
    if *IS_TERMINAL { print_raw(for_terminal(&bytes).as_bytes()) } else { print_raw(&bytes) }
}

fn print_raw(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()
}

/// Prints a line to standard error.
pub(super) fn remark(line: &str) {
    let _ = writeln!(io::stderr(), "{}", escape::text(line.as_bytes()));
}

fn remark_json(object: &Value) {
    remark(&escape::json(object.to_string().as_bytes()));
}

/// Prints `rows` under the names of their `columns`. The first `text_columns` are aligned to the
/// left, and the others to the right.
pub(super) fn print_table<const N: usize>(
    columns: [&str; N],
    text_columns: usize,
    rows: impl Iterator<Item = [String; N]>,
) -> io::Result<()> {
    let rows = rows.map(|row| row.map(|cell| escape::text(cell.as_bytes())));
    let lines: Vec<_> = [columns.map(String::from)].into_iter().chain(rows).collect();
    let widths: [usize; N] = std::array::from_fn(|column| {
        lines.iter().map(|line| line[column].width()).max().unwrap_or(0)
    });
    let pad = |(column, cell): (usize, &String)| {
        // A format cannot pad to more than 65,535 characters.
        let padding = " ".repeat(widths[column] - cell.width());
        if column < text_columns { format!("{cell}{padding}") } else { format!("{padding}{cell}") }
    };
    let mut padded = lines.iter().map(|line| line.iter().enumerate().map(pad).collect::<Vec<_>>());
    print(|out| padded.try_for_each(|cells| writeln!(out, "{}", cells.join("  "))))
}

impl Output {
    /// Prints `value` as one line of JSON.
    pub(super) fn json(&self, value: &impl Serialize) -> io::Result<()> {
        print_with(escape::json, |out| {
            serde_json::to_writer(&mut *out, value)?;
            writeln!(out)
        })
    }

    /// Prints one line: `value` with `--json`, and `text` otherwise.
    pub(super) fn line(&self, value: &impl Serialize, text: &str) -> io::Result<()> {
        if self.json { self.json(value) } else { print(|out| writeln!(out, "{text}")) }
    }

    /// Prints one version of a key as a put or a delete.
    pub(super) fn change(&self, item: &Item) -> io::Result<()> {
        let (revision, key) = (item.mod_revision, escape(&item.key));
        let text = match &item.value {
            Some(value) => format!("{revision}\tPUT\t{key}\t{}", escape(value)),
            None => format!("{revision}\tDELETE\t{key}"),
        };
        self.line(&ItemWithEvent { event: event_name(item), item }, &text)
    }

    /// Prints the result of a set or delete.
    pub(super) fn written(
        &self,
        revision: Revision,
        existed: bool,
        replicas: Option<ReplicaCount>,
        is_delete: bool,
    ) -> io::Result<()> {
        if self.json {
            return self
                .json(&json!({ "revision": revision, "existed": existed, "replicas": replicas }));
        }
        print(|out| match replicas {
            _ if is_delete && !existed => writeln!(out, "OK (key did not exist)"),
            Some(ReplicaCount { durable, voters }) => {
                writeln!(out, "OK (committed to {durable}/{voters} nodes)")
            }
            None => writeln!(out, "OK (committed)"),
        })
    }

    /// Prints a value, and the responding node unless it is the first in `--cluster`. The node goes
    /// to standard error, so scripts capture only the value while a terminal shows one line.
    pub(super) fn item(&self, item: &Item, served_by: Option<(usize, NodeId)>) -> io::Result<()> {
        if self.json {
            let node = served_by.map(|(_, node)| node);
            return self.json(&ItemWithNode { item, node });
        }
        let value = item.value.as_deref().unwrap_or_default();
        if self.raw {
            return print_raw(value);
        }
        let from = match served_by {
            Some((index, node)) if index > 0 => format!(" (from node {node})"),
            _ => String::new(),
        };
        let one_line = io::stdout().is_terminal() && io::stderr().is_terminal();
        if !from.is_empty() && one_line {
            print(|out| out.write_all(value))?;
            let _ = write!(io::stderr(), "{from}");
            return print(|out| writeln!(out));
        }
        print(|out| {
            out.write_all(value)?;
            writeln!(out)
        })?;
        if !from.is_empty() {
            remark(&from);
        }
        Ok(())
    }

    /// Prints one line per item.
    pub(super) fn page(&self, items: &[Item]) -> io::Result<()> {
        print_with(escape::json, |out| {
            for item in items {
                if self.json {
                    serde_json::to_writer(&mut *out, item)?;
                } else {
                    out.write_all(escape(&item.key).as_bytes())?;
                    if let Some(value) = &item.value {
                        write!(out, "\t{}", escape(value))?;
                    }
                }
                writeln!(out)?;
            }
            Ok(())
        })
    }

    /// Prints an informational line to standard error, except with `--json`.
    pub(super) fn info(&self, line: &str) {
        if !self.json {
            remark(line);
        }
    }

    /// Prints the error of a failed request and returns its exit code.
    pub(super) fn failure(&self, failure: &ClientError) -> ExitCode {
        let code = exit_code(failure);
        if !self.json {
            return self.error(failure.code(), &failure.to_string(), code);
        }
        // Include the error's own fields, such as the current revision of a failed condition.
        let mut object = match failure {
            ClientError::Api(error) => match serde_json::to_value(error) {
                Ok(Value::Object(tagged)) => tagged.into_iter().next().map(|(_, fields)| fields),
                _ => None,
            },
            _ => None,
        }
        .filter(Value::is_object)
        .unwrap_or_else(|| json!({}));
        object["code"] = failure.code().into();
        object["message"] = failure.to_string().into();
        remark_json(&object);
        ExitCode::from(code)
    }

    /// Prints an error and returns `exit_code`.
    pub(super) fn error(&self, code: &str, message: &str, exit_code: u8) -> ExitCode {
        if self.json {
            remark_json(&json!({ "code": code, "message": message }));
        } else {
            remark(&format!("error: {message}"));
        }
        ExitCode::from(exit_code)
    }
}

#[derive(Serialize)]
struct ItemWithNode<'a> {
    #[serde(flatten)]
    item: &'a Item,
    node: Option<NodeId>,
}

#[derive(Serialize)]
struct ItemWithEvent<'a> {
    event: &'static str,
    #[serde(flatten)]
    item: &'a Item,
}

/// Names the kind of change that produced `item`.
pub(super) fn event_name(item: &Item) -> &'static str {
    if item.is_delete() { "delete" } else { "put" }
}

/// Prints a warning to standard error, even with `--json`.
pub(super) fn warn(message: &str) {
    remark(&format!("warning: {message}"));
}
