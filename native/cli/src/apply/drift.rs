//! What `apply --check` counts as a difference, and what it advises.

use crate::document::{Format, is_placeholder, is_same_list};
use crate::names::is_folder_key;
use clap::ValueEnum as _;
use raft_kv_client::{Bytes, Item};
use raft_kv_protocol::text::shell;
use std::collections::BTreeMap;
use std::path::Path;

/// Removes from the stored `items` the differences that have no meaning, and that an update of the
/// file therefore leaves: the keys of folders, and the spacing of lists.
pub(super) fn overlook_form(items: &mut Vec<Item>, file: &BTreeMap<Bytes, Bytes>, prefix: &[u8]) {
    items.retain_mut(|item| {
        let value = item.value.clone().unwrap_or_default();
        if let Some(written) = file.get(&item.key) {
            if value != *written && is_same_list(&value, written) {
                item.value = Some(written.clone());
            }
            return true;
        }
        let folder = Bytes::from([&item.key[..], b"/"].concat());
        let next = file.range(folder.clone()..).next();
        let is_filled = is_placeholder(&value) && next.is_some_and(|it| it.0.starts_with(&folder));
        !is_filled && !is_folder_key(&item.key[prefix.len()..], &value)
    });
}

/// The two ways to end a difference, as a clause.
pub(super) fn advice(prefix: &[u8], source: &Path, format: Option<Format>) -> String {
    let target = match source {
        _ if source == Path::new("-") => "--update FILE".to_owned(),
        _ if source.is_dir() => format!("--dir {}", shell::path(source)),
        _ => format!("--update {}", shell::path(source)),
    };
    let format = format.and_then(|format| format.to_possible_value());
    let format = format.map_or_default(|format| format!(" --format {}", format.get_name()));
    format!("apply it, or run: raft-cli export {} {target}{format}", shell::word(prefix))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use raft_kv_client::Revision;

    pub(in crate::apply) fn item(key: &str, value: &str) -> Item {
        Item {
            key: key.into(),
            value: Some(value.into()),
            create_revision: Revision(1),
            mod_revision: Revision(1),
            version: 1,
            lease: None,
        }
    }

    #[test]
    fn only_what_an_update_leaves_is_overlooked() {
        let file = [("p/a/x", "1"), ("p/b/x", "1"), ("p/list", "[1,2]"), ("p/other", "[1,2]")];
        let file = BTreeMap::from(file.map(|(key, value)| (key.into(), value.into())));
        let differing = [item("p/b", "1"), item("p/c", "{}"), item("p/other", "[2, 1]")];
        let mut items = vec![item("p/", ""), item("p/a", "{}"), item("p/d/", "")];
        items.extend(differing.iter().cloned().chain([item("p/list", "[1, 2]")]));
        overlook_form(&mut items, &file, b"p/");
        assert_eq!(items[..3], differing);
        assert_eq!(items[3..], [item("p/list", "[1,2]")]);
    }

    #[test]
    fn advice_is_the_command_for_that_file() {
        let advice = advice(b"app/", Path::new("my settings"), Some(Format::Yaml));
        assert!(advice.ends_with("raft-cli export app/ --update 'my settings' --format yaml"));
    }
}
