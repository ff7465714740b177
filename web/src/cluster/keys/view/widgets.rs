//! The elements that the key browser's panes share.

use crate::cluster::keys::client::{PERMISSION_DENIED, describe};
use crate::cluster::keys::leases::LeaseFilter;
use crate::cluster::keys::model::Action;
use crate::cluster::model::format::{self, Clock};
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::history::folder_length;
use raft_kv_admin::plan::Step;
use raft_kv_admin::value::diff::{Mark, Rows};
use raft_kv_protocol::api::{Author, PrefixUsage, Stamp, Usage};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::time::{Instant, UnixTime};

pub(super) const TOO_MANY_CHANGES: &str = "Too much has changed for the page to compare. Choose a \
    smaller folder or a later moment, or use raft-cli diff, undo and revert.";

/// A line of this length fits one row of a diff.
const SHORT_LINE_BYTES_MAX: usize = 60;

/// Says where the history ends, and where to find more.
pub(super) fn history_ends(oldest: Revision) -> String {
    format!(
        "The history starts at revision {oldest}. Under raft-cli ui, it includes the other nodes \
         and their archive, or that of --from URL."
    )
}

/// Makes buttons, and collects their actions.
#[derive(Default)]
pub(super) struct Buttons {
    pub actions: Vec<Action>,
}

impl Buttons {
    pub(super) fn add(&mut self, class: &'static str, label: &str, action: Action) -> VNode {
        self.add_if(class, label, Some(action))
    }

    /// Without an action the button is disabled, but keeps the focus.
    pub(super) fn add_if(
        &mut self,
        class: &'static str,
        label: &str,
        action: Option<Action>,
    ) -> VNode {
        let button = text("button", class, label).set("type", "button");
        let Some(action) = action else { return button.flag("aria-disabled", true) };
        self.actions.push(action);
        button.set("data-action", format!("keys:{}", self.actions.len() - 1))
    }

    /// A list item that is one button, with a name at the left and a remark at the right.
    pub(super) fn entry(
        &mut self,
        class: &'static str,
        [name, remark]: [&str; 2],
        is_current: bool,
        action: Action,
    ) -> VNode {
        let button = self.add(class, "", action).flag("aria-current", is_current);
        let button = button.child(text("code", "", name)).child(text("span", "muted", remark));
        VNode::new("li").child(button)
    }

    pub(super) fn key_link(&mut self, key: &Bytes) -> VNode {
        self.add("key-link", &escape::label(key), Action::Select(key.clone()))
    }

    pub(super) fn lease_link(&mut self, id: LeaseId) -> VNode {
        self.add("key-link", &id.to_string(), Action::ShowLeases(LeaseFilter::Single(id)))
    }

    /// Returns `None` if there is only one page.
    pub(super) fn pager(
        &mut self,
        previous: Option<Action>,
        position: &str,
        next: Option<Action>,
    ) -> Option<VNode> {
        previous.as_ref().or(next.as_ref())?;
        let pager =
            VNode::of("div", "row spread").child(self.add_if("small", "Previous", previous));
        Some(pager.child(note(position)).child(self.add_if("small", "Next", next)))
    }
}

pub(super) fn text(tag: &'static str, class: &'static str, content: &str) -> VNode {
    VNode::of(tag, class).text(content)
}

pub(super) fn note(content: &str) -> VNode {
    text("p", "muted", content)
}

pub(super) fn warning(content: &str) -> VNode {
    text("p", "key-warning", content)
}

/// Replaces a result that has not arrived or is an error. `if_denied` names the missing permission.
pub(super) fn placeholder(error: Option<&Error>, if_denied: &str) -> VNode {
    match error {
        None => note("Loading…"),
        Some(error) if *error == PERMISSION_DENIED => {
            warning(&format!("Permission denied: {if_denied}"))
        }
        Some(error) => warning(&describe(error)),
    }
}

/// An entry of a `<dl>`.
pub(super) fn fact(name: &str, value: &str) -> VNode {
    VNode::new("div").child(text("dt", "muted", name)).child(text("dd", "", value))
}

pub(super) fn table(columns: &[&str], rows: Vec<VNode>) -> VNode {
    table_with(columns.iter().map(|name| text("th", "muted", name)).collect(), rows)
}

pub(super) fn table_with(headings: Vec<VNode>, rows: Vec<VNode>) -> VNode {
    let header = VNode::new("tr").children(headings);
    let body = VNode::new("tbody").children(rows);
    VNode::new("table").child(VNode::new("thead").child(header)).child(body)
}

/// Ends a list that shows only the first of `total` entries.
pub(super) fn remainder(total: u64, shown: usize) -> Option<VNode> {
    let rest = total.saturating_sub(shown as u64);
    (rest > 0).then(|| note(&format!("and {} more", format::integer(rest))))
}

pub(super) fn diff(rows: &Rows) -> VNode {
    let with_mark = |index: usize, wanted| rows.get(index).filter(|(mark, _)| *mark == wanted);
    let drawn = rows.iter().enumerate().map(|(index, (mark, line))| match mark {
        Mark::Context => text("span", "", &format!("  {line}")),
        Mark::Removed => changed_line("del", '-', line, with_mark(index + 1, Mark::Added)),
        Mark::Added => {
            changed_line("ins", '+', line, with_mark(index.wrapping_sub(1), Mark::Removed))
        }
        Mark::Note => text("span", "muted", line),
    });
    VNode::of("pre", "scroll key-diff").set("tabindex", "0").children(drawn)
}

/// A long line is hard to compare, so it marks where it differs from the `other` version.
fn changed_line(
    tag: &'static str,
    sign: char,
    line: &str,
    other: Option<&(Mark, String)>,
) -> VNode {
    let Some((_, other)) = other.filter(|_| line.len() > SHORT_LINE_BYTES_MAX) else {
        return text(tag, "", &format!("{sign} {line}"));
    };
    let is_equal = |(one, other): &(u8, u8)| one == other;
    let start =
        line.floor_char_boundary(line.bytes().zip(other.bytes()).take_while(is_equal).count());
    let ends = line[start..].bytes().rev().zip(other[start..].bytes().rev());
    let end = line.ceil_char_boundary(line.len() - ends.take_while(is_equal).count());
    VNode::new(tag)
        .child(text("span", "", &format!("{sign} {}", &line[..start])))
        .child(text("mark", "", &line[start..end]))
        .child(text("span", "", &line[end..]))
}

/// The name of a key within the folder of `prefix`, or the whole key if that name is empty.
pub(super) fn relative(key: &[u8], prefix: &[u8]) -> String {
    let name = key.strip_prefix(&prefix[..folder_length(prefix)]);
    escape::label(name.filter(|name| !name.is_empty()).unwrap_or(key))
}

/// Opens a part of `prefix`. A name that was cut is only the start of some keys.
pub(super) fn open(part: &PrefixUsage, prefix: &[u8]) -> Action {
    let name = part.prefix.clone();
    let is_prefix = name.ends_with(b"/") || name.len() >= prefix.len() + Usage::NAME_BYTES_MAX;
    if is_prefix && *name != *prefix { Action::Browse(name) } else { Action::Select(name) }
}

/// Returns `None` if the time is unknown.
pub(super) fn time(time: UnixTime, clock: Clock) -> Option<String> {
    time.known().map(|time| clock.date_time(Instant(time.0)))
}

pub(super) fn author(stamp: &Stamp) -> Option<String> {
    Some(match stamp.author.as_deref()? {
        Author::User(name) => escape::label(name.as_bytes()),
        Author::LeaseExpiry => "lease expired".to_owned(),
    })
}

/// What is known about a revision: `Mar 14, 14:03:27 · ann · rev 17`.
pub(super) fn stamp(revision: Revision, stamp: &Stamp, clock: Clock) -> String {
    let parts = [time(stamp.time, clock), author(stamp), Some(format!("rev\u{a0}{revision}"))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

/// What has happened to a key, when, and by whom.
pub(super) fn last_change(difference: &Step, clock: Clock) -> String {
    let last = difference.last_change.as_ref().map(|(revision, it)| stamp(*revision, it, clock));
    format!("{} {}", difference.cause(), last.unwrap_or_default())
}

/// Counts what has happened to keys: `3 deleted, 1 changed`.
pub(super) fn causes(differences: &[Step]) -> String {
    let counts = ["deleted", "changed", "created"].into_iter().filter_map(|cause| {
        let count = differences.iter().filter(|it| it.cause() == cause).count() as u64;
        (count > 0).then(|| format!("{} {cause}", format::integer(count)))
    });
    counts.collect::<Vec<_>>().join(", ")
}
