//! What `consul kv export` and `etcdctl get -w json` print. Both have whole keys, and Base64.

use super::entry::{Document, Entry, at};
use super::tree::{Kind, Node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_kv_protocol::bytes::Bytes;

/// Reads the JSON at `root`, if it is one of these exports. Our own has no numbers outside of
/// lists, and no list at its root, so it is neither.
pub(super) fn read(root: &Node, text: &str, prefix: &[u8]) -> Option<Result<Document, String>> {
    let is_consul = matches!(root.kind, Kind::List(_))
        && root.children().all(|it| it.get("key").and(it.get("flags")).is_some());
    let is_etcd = root
        .get("header")
        .is_some_and(|header| ["cluster_id", "revision"].iter().all(|name| is_set(header, name)));
    if !is_consul && !is_etcd {
        return None;
    }
    let mut document = Document::default();
    if is_set(root, "more") {
        document.doubt = Some("etcdctl has stopped at its --limit");
    }
    let list = if is_consul { Some(root) } else { root.get("kvs") };
    document.may_lack_values =
        list.is_some_and(|list| is_etcd && list.children().all(|it| it.get("value").is_none()));
    let added = list.into_iter().flat_map(Node::children).try_for_each(|item| {
        let key = match item.get("key").map(|key| &key.kind) {
            Some(Kind::Text(key)) if is_consul => Ok((**key).into()),
            _ => decode(item, "key"),
        };
        let entry = key.and_then(|key| Entry::of_key(&key, decode(item, "value")?, prefix));
        let entry = entry.map_err(|problem| at(text, item.offset, problem))?;
        document.flagged += u64::from(is_set(item, "flags"));
        if is_set(item, "lease") {
            document.leased += 1;
        } else {
            document.entries.push(Entry { offset: item.offset, ..entry });
        }
        Ok(())
    });
    Some(added.map(|()| document))
}

/// Whether `map` has this number or boolean, and it is not zero.
fn is_set(map: &Node, name: &str) -> bool {
    let kind = map.get(name).map(|node| &node.kind);
    matches!(kind, Some(Kind::Literal(text)) if text != "0" && text != "false")
}

/// Both programs may leave out an empty value.
fn decode(item: &Node, name: &str) -> Result<Bytes, String> {
    let bytes = match item.get(name).map(|node| &node.kind) {
        None | Some(Kind::Null) => Some(Vec::new()),
        Some(Kind::Text(text)) => STANDARD.decode(text).ok(),
        Some(_) => None,
    };
    bytes.map(Bytes::from).ok_or_else(|| format!("the {name} is not Base64; export the keys again"))
}
