//! `raft-cli manual`: prints the manual that is built into the program.

use super::error::CliError;
use super::output::Output;
use raft_kv_admin::manual::{Page, find, search};
use serde_json::{Value, json};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli manual                   # list the pages
  raft-cli manual recovery | less   # read one
  raft-cli manual lost-quorum       # read the section that an error or a link names";

const SUGGESTIONS_MAX: usize = 8;

pub(super) fn run(manual: &[Page], topic: Option<&str>, output: &Output) -> Result<(), CliError> {
    let pages = || manual.iter().copied();
    let Some(topic) = topic else {
        let lines = pages().map(|page| format!("{:<24}{}", page.path, page.title()));
        let list = pages().map(|page| json!({ "topic": page.path, "title": page.title() }));
        return Ok(output.line(&Value::from_iter(list), &Vec::from_iter(lines).join("\n"))?);
    };
    let text = find(pages(), topic).ok_or_else(|| {
        let similar = Vec::from_iter(search(pages(), topic).take(SUGGESTIONS_MAX)).join(", ");
        let advice = if similar.is_empty() { similar } else { format!("try {similar}; ") };
        CliError::usage(format!(
            "the manual has no topic {topic:?}; {advice}to list its pages, run raft-cli manual"
        ))
    })?;
    Ok(output.line(&json!({ "text": text }), text.trim_end())?)
}
