//! The form with which the user sends client requests.

use crate::browser::dom::{self, Result};
use crate::view::scene::SideClient;
use raft_kv_protocol::api::Condition;
use raft_kv_sim::linearizability::Call;
use raft_kv_sim::{Command, Sim};
use web_sys::Element;

/// The request for `verb` with the form's contents, or `None` if the key is empty. A write of a
/// number increments the form's value, so that consecutive writes differ.
///
/// If there are `sides`, it is sent from the one at the position `side`, or else from the form's.
pub(super) fn request(
    root: &Element,
    verb: &str,
    sides: &[SideClient],
    side: Option<usize>,
) -> Result<Option<Command>> {
    let field = |selector| dom::find(root, selector).map(|field| dom::value(&field));
    let (key, value, expected) = (field("#key")?, field("#value")?, field("#expected")?);
    if key.is_empty() {
        return Ok(None);
    }
    if let ("write", Ok(number)) = (verb, value.parse::<u32>()) {
        dom::set_value(&dom::find(root, "#value")?, &number.saturating_add(1).to_string())?;
    }
    let (key, value) = (key.into(), value.into());
    let call = match verb {
        "read" => Call::Get,
        "delete" => Call::Delete { condition: Condition::Any },
        "compare-and-set" if expected.is_empty() => {
            Call::Set { value, condition: Condition::Absent }
        }
        "compare-and-set" => Call::Set { value, condition: Condition::Value(expected.into()) },
        _ => Call::Set { value, condition: Condition::Any },
    };
    let side = side.or(field("#side")?.parse().ok()).unwrap_or_default();
    Ok(Some(match sides.get(side) {
        Some(&SideClient { place, .. }) => Command::SendOnce { place, key, call },
        None => Command::request(key, call),
    }))
}

/// Raises the form's number above those that a run has written, as if the user had written them.
pub(super) fn continue_numbering(root: &Element, sim: &Sim) -> Result {
    let written = sim.scripted_requests().iter().filter_map(|request| match &request.call {
        Call::Set { value, .. } => str::from_utf8(value).ok()?.parse::<u32>().ok(),
        Call::Delete { .. } | Call::Get => None,
    });
    let field = dom::find(root, "#value")?;
    match (dom::value(&field).parse::<u32>(), written.max()) {
        (Ok(next), Some(last)) if next <= last => {
            dom::set_value(&field, &last.saturating_add(1).to_string())
        }
        _ => Ok(()),
    }
}
