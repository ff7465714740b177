//! Changes a text in TOML so that it has a new tree. `toml_edit` keeps all that is not touched.

use super::inline;
use crate::document::tree::{Kind, Node};
use std::collections::{HashMap, HashSet};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, Value};

/// `old` is the tree of `text`.
pub(in crate::document) fn edit(text: &str, old: &Node, new: &Node) -> Result<String, String> {
    let (header, text) = text.split_at(header_bytes(text));
    let mut document = text.parse::<DocumentMut>().map_err(|error| error.message().to_owned())?;
    edit_table(document.as_item_mut(), old, new, false);
    let text = document.to_string();
    Ok(if header.is_empty() { text } else { format!("{header}{}", text.trim_start_matches('\n')) })
}

/// The size of the comments at the top that an empty line sets apart, such as a licence.
/// `toml_edit` would remove them with the first key.
fn header_bytes(text: &str) -> usize {
    let (mut header, mut bytes) = (0, 0);
    for line in text.split_inclusive('\n') {
        bytes += line.len();
        match line.trim_start().chars().next() {
            None if line.ends_with('\n') => header = bytes,
            Some('#') => {}
            _ => break,
        }
    }
    header
}

fn edit_item(item: &mut Item, old: &Node, new: &Node, is_in_list: bool) {
    match (&old.kind, &new.kind) {
        // A list is stored as one text, so within it the order of a table's members matters.
        (Kind::Map(before), Kind::Map(now))
            if is_in_list && !before.iter().map(|it| &it.0).eq(now.iter().map(|it| &it.0)) =>
        {
            // Only the members that are no tables can stand in any order.
            let has_only_values = |it: &Table| it.iter().all(|(_, member)| member.is_value());
            if now.is_empty() || !item.as_table().is_some_and(has_only_values) {
                return replace(item, new);
            }
            edit_table(item, old, new, true);
            let ranks = HashMap::<&str, usize>::from_iter(now.iter().map(|it| &*it.0).zip(0..));
            let table = item.as_table_mut().expect("the item is a table");
            table.sort_values_by(|one, _, other, _| ranks[one.get()].cmp(&ranks[other.get()]));
        }
        // A table without members may be implied only by them, and would vanish.
        (Kind::Map(_), Kind::Map(_)) if new.is_folder() => edit_table(item, old, new, is_in_list),
        _ if inline(old) == inline(new) && old.to_json() == new.to_json() => {}
        (Kind::List(before), Kind::List(now)) if !now.is_empty() => edit_list(item, before, now),
        _ => replace(item, new),
    }
}

fn edit_table(item: &mut Item, old: &Node, new: &Node, is_in_list: bool) {
    let names = HashSet::<&str>::from_iter(new.members().iter().map(|(name, _)| &**name));
    let before = old.members().iter().map(|(name, node)| (&**name, node));
    let before = HashMap::<&str, &Node>::from_iter(before);
    let has_header = item.as_table().is_some_and(|table| !table.is_dotted());
    let count = item.as_table_like().map(|table| table.len());
    match item {
        Item::Table(table) => retain(table, &names),
        Item::Value(Value::InlineTable(table)) => table.retain(|name, _| names.contains(name)),
        _ => {}
    }
    for (name, node) in new.members() {
        match before.get(&**name) {
            Some(old) => {
                let had_header = !item[name].is_value();
                edit_item(&mut item[name], old, node, is_in_list);
                // A name in a header has no blank after it, which `name = value` needs.
                if had_header
                    && item[name].is_value()
                    && let Some(mut key) = item.as_table_mut().and_then(|it| it.key_mut(name))
                {
                    key.leaf_decor_mut().clear();
                }
            }
            None if has_header && !is_in_list => item[name] = new_item(node),
            None => item[name] = Item::Value(value(node)),
        }
    }
    // The blank before the closing brace belongs to the member that was the last.
    if let Some(table) = item.as_inline_table_mut()
        && count != Some(table.len())
        && !table.to_string().contains('\n')
    {
        table.fmt();
    }
}

/// Removes the members that lack one of the `names`. The comments that an empty line sets apart
/// from a removed key go to the next key.
fn retain(table: &mut Table, names: &HashSet<&str>) {
    let mut comments = String::new();
    for (mut key, _) in table.iter_mut().filter(|(_, item)| item.is_value()) {
        let prefix = key.leaf_decor().prefix().and_then(|it| it.as_str()).unwrap_or_default();
        if !names.contains(key.get()) {
            let apart = &prefix[..header_bytes(prefix)];
            comments += if apart.contains('#') { apart } else { "" };
        } else if !comments.is_empty() {
            let prefix = std::mem::take(&mut comments) + prefix.trim_start_matches('\n');
            key.leaf_decor_mut().set_prefix(prefix);
        }
    }
    table.retain(|name, _| names.contains(name));
}

/// An element of `new` with the offset of an old one keeps its comments.
fn edit_list(item: &mut Item, old: &[Node], new: &[Node]) {
    let indexes = HashMap::<usize, usize>::from_iter(old.iter().map(|it| it.offset).zip(0..));
    let is_table = |node: &Node| matches!(node.kind, Kind::Map(_));
    if item.is_array_of_tables() && !new.iter().all(is_table) {
        return replace(item, &Kind::List(new.to_vec()).into());
    }
    let mut elements = Vec::new();
    for node in new {
        elements.push(match indexes.get(&node.offset) {
            Some(&index) => {
                let element = match &*item {
                    Item::ArrayOfTables(tables) => tables.get(index).cloned().map(Item::Table),
                    list => list.get(index).cloned(),
                };
                let mut element = element.expect("the list has the elements of its node");
                edit_item(&mut element, &old[index], node, true);
                element
            }
            None => Item::Value(value(node)),
        });
    }
    match item {
        Item::Value(Value::Array(array)) => refill(array, elements),
        _ => {
            let tables = elements.into_iter().filter_map(|element| element.into_table().ok());
            *item = Item::ArrayOfTables(ArrayOfTables::from_iter(tables));
        }
    }
}

/// Lays out the new `elements` as the old ones were: in one line, or each in its own.
fn refill(array: &mut Array, elements: Vec<Item>) {
    let prefix = array.iter().last().and_then(|last| last.decor().prefix()?.as_str());
    let indent = prefix.and_then(|it| it.rsplit_once('\n')).map(|(_, it)| format!("\n{it}"));
    array.clear();
    for mut value in elements.into_iter().filter_map(|element| element.into_value().ok()) {
        if let Some(indent) = &indent
            && value.decor().prefix().is_none()
        {
            value.decor_mut().set_prefix(&**indent);
        }
        array.push_formatted(value);
    }
    if indent.is_none() && !array.to_string().contains('\n') {
        array.fmt();
    }
}

fn replace(item: &mut Item, new: &Node) {
    let mut value = value(new);
    if let Some(old) = item.as_value() {
        *value.decor_mut() = old.decor().clone();
    }
    *item = Item::Value(value);
}

/// A map becomes a table with a header.
fn new_item(node: &Node) -> Item {
    if !node.is_folder() {
        return Item::Value(value(node));
    }
    let mut table = Table::from_iter(node.members().iter().map(|(name, it)| (name, new_item(it))));
    table.set_implicit(true);
    Item::Table(table)
}

fn value(node: &Node) -> Value {
    let text = inline(node).expect("an update has only nodes that TOML holds");
    let mut value: Value = text.parse().expect("the text is a value");
    value.decor_mut().clear();
    value
}
