//! Generates the reference of commands and flags from the binaries' `--help`, so that the two
//! cannot differ.

use crate::dist::{BINARIES, stdout};
use crate::run::{self, Result};
use std::process::Command;

/// Every subcommand repeats these sections of its program.
const INHERITED: [&str; 2] = ["Global options:", "Connection options:"];

/// Returns a section of Markdown for each command.
pub(super) fn reference() -> Result<String> {
    BINARIES.iter().map(|binary| with_subcommands(&[binary])).collect()
}

fn with_subcommands(path: &[&str]) -> Result<String> {
    let mut command = Command::new(run::target_dir()?.join("debug").join(path[0]));
    let help = stdout(command.args(&path[1..]).arg("--help").env_clear())?;
    let (mut text, subcommands) = markdown(path, &help);
    for name in subcommands {
        text += &with_subcommands(&[path, &[name]].concat())?;
    }
    Ok(text)
}

/// Converts one help text, and also returns the subcommands that it lists.
fn markdown<'a>(path: &[&str], help: &'a str) -> (String, Vec<&'a str>) {
    let mut text = format!("\n#{} {}\n\n", "#".repeat(path.len()), path.join(" "));
    let mut subcommands = Vec::new();
    let mut lines = help.lines().peekable();
    while let Some(head) = lines.next() {
        let is_below = |line: &&str| line.is_empty() || line.starts_with(' ');
        let body = Vec::from_iter(std::iter::from_fn(|| lines.next_if(is_below)));
        let first = body.first().map_or("", |line| line.trim());
        if path.len() > 1 && INHERITED.contains(&head) {
            continue;
        }
        if head.starts_with("Usage:") {
            text += &code(&format!("{head}\n{}", body.join("\n")));
        } else if head.ends_with(':') && first.starts_with(['-', '<', '[']) {
            text += &format!("\n**{head}**\n\n");
            for (term, meaning) in entries(&body) {
                if !term.ends_with("--help") && !term.ends_with("--version") {
                    text += &format!("`{term}`\n: {meaning}\n\n");
                }
            }
        } else if head.ends_with(':') && lists_commands(&body) {
            text += &format!("\n**{head}**\n\n");
            for (name, meaning) in entries(&body).into_iter().filter(|it| it.0 != "help") {
                text += &format!("- [`{name}`](#{}-{name}): {meaning}\n", path.join("-"));
                subcommands.push(name);
            }
        } else {
            text += &format!("{}\n", escape(head));
            if body.iter().any(|line| !line.is_empty()) {
                text += &code(&body.join("\n"));
            } else if !body.is_empty() {
                text += "\n";
            }
        }
    }
    (text, subcommands)
}

/// Commands may be grouped under any heading, so they are recognized by their names.
fn lists_commands(lines: &[&str]) -> bool {
    let is_name = |term: &str| term.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    entries(lines).iter().all(|(term, _)| is_name(term))
}

/// The terms of a list with their descriptions, which follow on the same line or further indented.
fn entries<'a>(lines: &[&'a str]) -> Vec<(&'a str, String)> {
    let mut entries: Vec<(&str, String)> = Vec::new();
    for line in lines.iter().filter(|line| !line.trim().is_empty()) {
        match entries.last_mut() {
            Some((_, meaning)) if line.starts_with("       ") => {
                *meaning += &format!(" {}", escape(line.trim()));
            }
            _ => {
                let (term, meaning) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                entries.push((term, escape(meaning.trim())));
            }
        }
    }
    entries
}

fn code(text: &str) -> String {
    format!("\n```text\n{}\n```\n\n", text.trim_matches('\n'))
}

/// Of Markdown, help texts use only code spans.
fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('<', r"\<").replace('*', r"\*")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_layouts_of_help_become_definitions() {
        let help = "Commands:\n  add   Add one\n  help  Print\n\nOptions:\n  -y, --yes  Do not\n\
                    \x20            ask\n      --host <H>\n          *.A, or\n          --b\n\n\
                    Global options:\n      --json  JSON\n";
        let expected = "\n### cli user\n\n\n**Commands:**\n\n\
                        - [`add`](#cli-user-add): Add one\n\n**Options:**\n\n\
                        `-y, --yes`\n: Do not ask\n\n`--host <H>`\n:  \\*.A, or --b\n\n";
        assert_eq!(markdown(&["cli", "user"], help), (expected.to_owned(), vec!["add"]));
    }
}
