//! The form with which the user sends client requests.

use crate::browser::dom::{self, Result};
use raft_kv_protocol::api::Condition;
use raft_kv_sim::Command;
use web_sys::Element;

/// The request for `verb` with the form's contents, or `None` if the key is empty. A write of a
/// number increments the form's value, so that consecutive writes differ.
pub(super) fn request(root: &Element, verb: &str) -> Result<Option<Command>> {
    let field = |selector| dom::find(root, selector).map(|field| dom::value(&field));
    let (key, value, expected) = (field("#key")?, field("#value")?, field("#expected")?);
    if key.is_empty() {
        return Ok(None);
    }
    if let ("write", Ok(number)) = (verb, value.parse::<u32>()) {
        dom::set_value(&dom::find(root, "#value")?, &number.saturating_add(1).to_string())?;
    }
    let (key, value) = (key.into(), value.into());
    Ok(Some(match verb {
        "read" => Command::Read { key },
        "delete" => Command::Delete { key },
        "compare-and-set" => {
            let condition = if expected.is_empty() {
                Condition::Absent
            } else {
                Condition::Value(expected.into())
            };
            Command::WriteIf { key, value, condition }
        }
        _ => Command::Write { key, value },
    }))
}
