//! Shows how two versions of a key differ.

use clap::Args;
use raft_kv_admin::history::detail;
use raft_kv_admin::value::Value;
use raft_kv_admin::value::diff::{self, Mark};
use raft_kv_client::Item;

#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct ValueArgs {
    /// Omit the values
    #[arg(long)]
    pub(super) keys_only: bool,
    /// Do not mask secrets
    #[arg(long)]
    pub(super) reveal: bool,
}

impl ValueArgs {
    pub(super) fn of(self, item: &Item) -> Value<'_> {
        Value::of(item).reveal_if(self.reveal)
    }

    /// The indented lines of a diff, each after a line break.
    pub(super) fn diff(self, before: Option<&Item>, after: Option<&Item>) -> String {
        let sides = [(Mark::Removed, before), (Mark::Added, after)].into_iter();
        let sides = sides.filter_map(|(mark, it)| Some((mark, it.filter(|_| !self.keys_only)?)));
        let mut rows = match Vec::from_iter(sides.clone())[..] {
            [(_, old), (_, new)] => diff::rows(self.of(old), self.of(new), None),
            [(mark, item)] if self.reveal => vec![(mark, self.of(item).on_one_line())],
            [(mark, item)] => vec![(mark, detail(self.of(item), None))],
            _ => Vec::new(),
        };
        rows.extend(sides.filter_map(|(mark, it)| Some((mark, format!("(lease {})", it.lease?)))));
        let lines = rows.iter().map(|(mark, line)| match mark {
            Mark::Removed => format!("\n  - {line}"),
            Mark::Added => format!("\n  + {line}"),
            Mark::Context | Mark::Note => format!("\n    {line}"),
        });
        lines.collect()
    }
}
