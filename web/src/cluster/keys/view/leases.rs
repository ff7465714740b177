//! Leases, locks and elections.

use super::widgets::{Buttons, note, placeholder, remainder, table, text};
use crate::cluster::keys::leases::{LOCKS_MAX, Lease, LeaseFilter, LeasePage, Lock};
use crate::cluster::keys::model::Action;
use crate::cluster::keys::query::Query;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;

pub(super) fn render(filter: LeaseFilter, page: &Query<LeasePage>, buttons: &mut Buttons) -> VNode {
    let panes = VNode::of("div", "lease-panes");
    let Some(page) = page.value() else {
        let if_denied = "listing leases needs read access to all leased keys. Open a lease from \
                         one of your keys, or browse a lock's prefix to see its holder.";
        return panes.child(placeholder(page.error(), if_denied));
    };
    let is_single = matches!(filter, LeaseFilter::Single(_));
    panes.child(leases(page, is_single, buttons)).child(locks(page, is_single, buttons))
}

fn leases(page: &LeasePage, is_single: bool, buttons: &mut Buttons) -> VNode {
    let (title, if_empty) = if is_single {
        ("Lease", "This lease has expired or was revoked.")
    } else {
        ("Leases", "No leases. A lease deletes its keys unless a client keeps renewing it.")
    };
    let pane = VNode::of("section", "card stack key-leases").child(text("h2", "", title));
    if page.leases.is_empty() {
        return pane.child(note(if_empty));
    }
    let rows = page.leases.iter().map(|lease| lease_row(lease, buttons)).collect();
    let go_to = |index| Action::ShowLeases(LeaseFilter::Page(index));
    let next = (page.index + 1 < page.pages).then(|| go_to(page.index + 1));
    let position = format!("Page {} of {}", page.index + 1, page.pages);
    pane.children(buttons.pager(page.index.checked_sub(1).map(go_to), &position, next))
        .child(table(&["ID", "Time to live", "Keys"], rows))
}

fn lease_row(Lease { info, key_count }: &Lease, buttons: &mut Buttons) -> VNode {
    let rest = match *key_count {
        None => Some(note("Too many to list, or not all readable")),
        Some(0) => Some(note("None")),
        Some(count) => remainder(count as u64, info.keys.len()),
    };
    let keys = VNode::new("td").children(info.keys.iter().map(|key| buttons.key_link(key)));
    VNode::new("tr")
        .child(VNode::new("td").child(buttons.lease_link(info.id)))
        .child(text("td", "", &format!("{} of {} s", info.remaining, info.ttl)))
        .child(keys.children(rest))
}

fn locks(page: &LeasePage, is_single: bool, buttons: &mut Buttons) -> VNode {
    let scope = if page.locks.len() == LOCKS_MAX {
        "Only the first are listed. Browse a lock's prefix to see its holder."
    } else if is_single || page.pages > 1 {
        "Only those of the leases shown."
    } else if page.locks.is_empty() {
        "None is held."
    } else {
        "Recognized by keys of the form NAME/LEASE. The oldest key is the holder or leader."
    };
    let rows: Vec<_> = page.locks.iter().filter_map(|lock| lock_row(lock, buttons)).collect();
    VNode::of("section", "card stack key-locks")
        .child(text("h2", "", "Locks and elections"))
        .children((!rows.is_empty()).then(|| table(&["Name", "Holder", "Waiting"], rows)))
        .child(note(scope))
}

fn lock_row(lock: &Lock, buttons: &mut Buttons) -> Option<VNode> {
    let Lock { prefix, queue, holder_value } = lock;
    let name = buttons.add("key-link", &escape::label(prefix), Action::Browse(prefix.clone()));
    let mut contenders = queue.items.iter().map(|item| match item.lease {
        Some(id) => buttons.lease_link(id),
        None => buttons.key_link(&item.key),
    });
    let holder = VNode::new("td")
        .child(contenders.next()?)
        .child(text("code", "", holder_value))
        .child(note(&format!("Fencing token {}", queue.items.first()?.create_revision)));
    let waiters = VNode::new("td")
        .children(contenders)
        .children((queue.count == 1).then(|| note("None")))
        .children(remainder(queue.count, queue.items.len()));
    Some(VNode::new("tr").child(VNode::new("td").child(name)).child(holder).child(waiters))
}
