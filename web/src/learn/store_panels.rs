//! The panels of the lessons on watches and locks. Each compares a client's view with the store.

use crate::render::vnode::VNode;
use raft_kv_protocol::api::{Item, Read};
use raft_kv_protocol::request::Reply;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::lock_client::{LOCK_NAME, LockClient, LockClientId, LockOperation, PROTECTED_KEY};
use raft_kv_sim::{Node, Sim};
use raft_kv_store::{Store, WorkBudget};

/// Renders the watcher's connection, and each change to its key with the nodes that delivered it.
pub(super) fn watch(sim: &Sim) -> VNode {
    let watcher = sim.watcher();
    let connection = match watcher.node() {
        Some(node) => VNode::of("span", "store-tag").text(format!("Connected to node {node}")),
        None => VNode::of("span", "store-tag faulty").text("Disconnected"),
    };
    let progress = match watcher.received.back() {
        Some((_, item)) => format!("Last revision received: {}", item.mod_revision),
        None => "No events yet".to_owned(),
    };
    let changes = match read(sim, &Read::History { key: watcher.key.clone(), before: None }) {
        Some(Reply::History(history)) => history.items,
        _ => Vec::new(),
    };
    let tiles = changes.iter().rev().map(|change| change_tile(sim, change));
    VNode::of("div", "watch-panel stack")
        .child(VNode::of("p", "row").child(connection).child(VNode::new("span").text(progress)))
        .child(VNode::of("div", "store-tiles").children(tiles))
}

fn change_tile(sim: &Sim, change: &Item) -> VNode {
    let title = format!("Rev. {}", change.mod_revision);
    let text = format!("{} = {}", Abbreviated(&change.key), value(change));
    let events = sim.watcher().received.iter().filter(|(_, item)| item == change);
    let senders: Vec<VNode> =
        events.map(|(node, _)| note(format!("from node\u{a0}{node}"))).collect();
    if senders.is_empty() {
        tile("inactive", title, text).child(note("not received"))
    } else {
        tile("active", title, text).children(senders)
    }
}

/// Renders the two lock clients, the lock and the value that it protects.
pub(super) fn lock(sim: &Sim, shows_tokens: bool) -> VNode {
    VNode::of("div", "lock-panel store-tiles")
        .children(LockClientId::ALL.map(|id| client_tile(sim, id, shows_tokens)))
        .child(lock_tile(sim, shows_tokens))
        .child(file_tile(sim))
}

fn client_tile(sim: &Sim, id: LockClientId, shows_tokens: bool) -> VNode {
    let client = sim.lock_client(id);
    let current_token = holder(sim).map(|lock| lock.create_revision);
    let (class, belief) = match client.token() {
        None => ("", "No lock"),
        token if token == current_token => ("active", "Holds the lock"),
        Some(_) => ("stale", "Thinks it holds the lock"),
    };
    let token = client.token().filter(|_| shows_tokens);
    tile(class, format!("Client {}", id.name()), belief)
        .children(token.map(|token| token_tag(token.0)))
        .child(note(activity(client)))
}

fn activity(client: &LockClient) -> &'static str {
    match (client.pending(), client.last_result()) {
        _ if client.is_paused() => "Paused",
        (Some(LockOperation::Grant), _) => "Requesting a lease…",
        (Some(LockOperation::Acquire), _) => "Requesting the lock…",
        (Some(LockOperation::Write { .. }), _) => "Writing…",
        // The result of a write matters more to the reader than the keep-alives that follow it.
        (_, Some((LockOperation::Write { .. }, true))) => "Write accepted",
        (_, Some((LockOperation::Write { .. }, false))) => "Write rejected",
        (_, Some((_, false))) => "Lock request rejected",
        (Some(LockOperation::KeepAlive), _) => "Sending a keep-alive…",
        (None, _) => "Running",
    }
}

fn lock_tile(sim: &Sim, shows_tokens: bool) -> VNode {
    let Some(lock) = holder(sim) else { return tile("inactive", "Lock", "Free") };
    tile("", "Lock", format!("Held by {}", value(&lock)))
        .children(shows_tokens.then(|| token_tag(lock.create_revision.0)))
        .children(countdown(sim, &lock))
}

/// Renders the whole seconds that the lock's lease has left, as the store reports them.
fn countdown(sim: &Sim, lock: &Item) -> Option<VNode> {
    let Reply::Lease(lease) = read(sim, &Read::Lease { id: lock.lease?, keys: false })? else {
        return None;
    };
    let text = match lease.remaining {
        0 => "Lease: about to expire".to_owned(),
        seconds => format!("Lease: {seconds} s left"),
    };
    let segments = (0..lease.ttl)
        .map(|second| VNode::of("i", if second < lease.remaining { "remaining" } else { "" }));
    let bar = VNode::of("div", "lease-bar").children(segments);
    Some(VNode::new("div").child(note(text)).child(bar))
}

fn file_tile(sim: &Sim) -> VNode {
    let Some(file) = get(sim, PROTECTED_KEY) else { return tile("inactive", "File", "Empty") };
    let text = format!("“{}”", value(&file));
    let earlier = Read::History { key: file.key, before: Some(file.mod_revision) };
    let previous = match read(sim, &earlier) {
        Some(Reply::History(history)) => history.items.first().map(value),
        _ => None,
    };
    match previous {
        Some(lost) => tile("faulty", "File", text).child(note(format!("“{lost}” was overwritten"))),
        None => tile("", "File", text),
    }
}

fn tile(class: &str, title: impl Into<String>, text: impl Into<String>) -> VNode {
    VNode::of("div", format!("store-tile {class}"))
        .child(VNode::new("h3").text(title))
        .child(VNode::new("strong").text(text))
}

fn note(text: impl Into<String>) -> VNode {
    VNode::new("p").text(text)
}

fn token_tag(token: u64) -> VNode {
    VNode::of("span", "store-tag").text(format!("token {token}"))
}

fn value(item: &Item) -> String {
    Abbreviated(item.value.as_deref().unwrap_or_default()).to_string()
}

/// Returns the store of the running node that has applied the most entries.
fn newest_store(sim: &Sim) -> Option<&Store> {
    let replicas = sim.nodes().filter_map(Node::replica);
    Some(replicas.max_by_key(|replica| replica.applied_index())?.store())
}

/// Returns the first key in the lock's queue.
fn holder(sim: &Sim) -> Option<Item> {
    let queue =
        newest_store(sim)?.items().filter(|item| item.key.starts_with(LOCK_NAME.as_bytes()));
    queue.min_by_key(|item| item.create_revision)
}

fn get(sim: &Sim, key: &str) -> Option<Item> {
    newest_store(sim)?.get(key.as_bytes())
}

fn read(sim: &Sim, read: &Read) -> Option<Reply> {
    newest_store(sim)?.read(read, &sim.options().limits, &mut WorkBudget::new(usize::MAX)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::learn::catalog;
    use crate::learn::clip::Clip;

    /// Returns the cluster at the end of a lesson's step, counted from 1.
    fn after_step(lesson: &str, step: usize) -> Sim {
        Clip::record(catalog::find(lesson).unwrap(), step - 1).end.sim().clone()
    }

    #[test]
    fn watch_panel_shows_missed_changes_until_the_watch_resumes() {
        let counts = |step| {
            let html = watch(&after_step("watches", step)).print();
            ["Disconnected", "not received", "from node"].map(|text| html.matches(text).count())
        };
        assert_eq!(counts(5), [1, 2, 2]);
        assert_eq!(counts(7), [0, 0, 4]);
    }

    #[test]
    fn lock_panel_shows_an_overwrite_only_without_the_token() {
        let shown = |step| {
            let html = lock(&after_step("fencing-tokens", step), true).print();
            ["Held by B", "“new” was overwritten", "Write rejected"].map(|text| html.contains(text))
        };
        assert_eq!(shown(7), [true, true, false]);
        assert_eq!(shown(9), [true, false, true]);
    }
}
