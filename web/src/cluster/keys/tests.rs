//! The key browser's behaviour, from clicks to the store and back to markup.

mod editor;
mod fixture;
mod past;

use super::listing::Row;
use super::location::Location;
use super::model::Action;
use crate::cluster::keys::client::TICKS_PER_SECOND;
use fixture::Fixture;
use raft_kv_admin::escape;
use raft_kv_protocol::api::{Access, AuthChange, Caller, KeyRange, Permission, Secret, Write};
use raft_kv_protocol::id::{Index, LeaseId};
use raft_kv_protocol::wire::Frame;

fn rows(browser: &Fixture) -> Vec<String> {
    let name = |row: &Row| match row {
        Row::Folder(prefix) => escape::key(prefix),
        Row::Key(item) => escape::key(&item.key),
    };
    browser.model.folder.listing.page.value().unwrap().rows.iter().map(name).collect()
}

#[test]
fn tree_groups_keys_by_slash() {
    let keys: [&[u8]; 9] =
        [b"\0", b"/x", b"a", b"a/", b"a//c", b"a/b", b"a0", b"\xff/\xff", b"\xff\xff"];
    let mut browser = Fixture::new(&keys);
    assert_eq!(rows(&browser), [r"\x00", "/", "a", "a/", "a0", r"\xFF/", r"\xFF\xFF"]);
    browser.click("a/");
    assert_eq!(rows(&browser), ["a/", "a//", "a/b"]);
    browser.perform(Action::Browse(vec![0xff].into()));
    assert_eq!(rows(&browser), [r"\xFF/", r"\xFF\xFF"]);
    browser.click("All keys");
    assert_eq!(browser.watches.len(), 1, "the watches of earlier prefixes are canceled");
}

#[test]
fn typed_text_opens_a_key_or_a_prefix_or_else_a_search() {
    let mut browser = Fixture::new(&["app/color"]);
    for (text, link, shown) in [
        ("app/col", "/app/col", ">app/col…</h2>"),
        ("app/color", "/app/color", ">old</code></pre>"),
        ("none/", "/none/", "No keys here"),
        ("LOR", "?search=LOR", "Found 1 among 1 keys"),
    ] {
        browser.perform(Action::Jump(text.into()));
        assert_eq!(browser.model.location.link(), link);
        browser.assert_shows(shown);
    }
}

#[test]
fn search_shows_its_progress_and_is_bounded() {
    let keys: Vec<_> = (0..3_000).map(|index| format!("keys/{index:04}")).collect();
    let mut browser = Fixture::new(&keys);
    browser.model.open(Location::parse("?search=2999").unwrap());
    while browser.model.search.as_ref().unwrap().findings().scanned == 0 {
        browser.model.poll().into_iter().for_each(|frame| browser.serve(frame));
    }
    browser.assert_shows("Searched 1,000 of 3,000 keys");
    browser.click("Stop");
    browser.assert_shows("Stopped after 1,000 of");
    browser.open("?search=2999");
    browser.assert_shows("Found 1 among 3,000 keys");
    browser.work = 0;
    browser.open("?search=s");
    browser.assert_shows("These are the first 200");
    assert!(browser.work < 1_100, "the search cost {}", browser.work);
}

#[test]
fn folders_have_counts_and_sizes() {
    let browser = Fixture::new(&["a/1", "a/b/2", "c/3"]);
    browser.assert_shows(r#">a/</code><span class="muted">2 keys · 14 B<"#);
    browser.assert_shows(r#">c/</code><span class="muted">1 key · 6 B<"#);
}

#[test]
fn search_ignores_case_in_any_script() {
    let mut browser = Fixture::new(&["Übung/Straße", "МОСКВА", "οδός"]);
    for text in ["üBUNG", "STRASSE", "москва", "ΟΔΌΣ"] {
        browser.perform(Action::Jump(text.into()));
        browser.assert_shows("Found 1 among 3 keys");
    }
}

#[test]
fn folders_are_sorted_by_recent_writes_so_that_an_idle_one_is_not_the_busiest() {
    let mut browser = Fixture::new(&["busy/k"]);
    (0..20).for_each(|index| browser.put(format!("large-{index}/k"), "x".repeat(100)));
    (0..100).for_each(|_| browser.put("idle/k", ""));
    browser.time.0 += 600_000_000;
    (0..5).for_each(|_| browser.put("busy/k", ""));
    browser.model.now = browser.time;
    browser.reconnect();
    let first_row = |browser: &Fixture| {
        let html = browser.html();
        html.split_once("<tbody>").unwrap().1.split_once("</tr>").unwrap().0.to_owned()
    };
    assert!(first_row(&browser).contains(">large-"));
    browser.click("Writes");
    assert!(first_row(&browser).contains(">busy/<") && first_row(&browser).contains(">5</td>"));
    browser.model.now.0 += 120_000_000;
    browser.advance(2);
    assert!(!first_row(&browser).contains(">busy/<"), "the writes have become old");
}

#[test]
fn future_revision_is_named_and_offers_no_revert() {
    let mut browser = Fixture::new(&["k"]);
    browser.open("?at=99");
    browser.assert_shows("Revision 99 does not exist yet. The latest is 2.");
    assert!(!browser.html().contains("Revert"));
}

#[test]
fn invalid_json_replaces_valid_json_only_after_a_warning() {
    let mut browser = Fixture::new(&["k"]);
    browser.put("k", r#"{"n":2}"#);
    browser.click("k");
    browser.click("Edit");
    for draft in ["{", r#"{"n":3"#] {
        browser.submit("k", draft);
        browser.assert_shows(">Save anyway<");
        assert_eq!(browser.value("k"), Some(r#"{"n":2}"#.into()));
    }
    browser.submit("k", r#"{"n":3"#);
    assert_eq!(browser.value("k"), Some(r#"{"n":3"#.into()));
}

#[test]
fn flat_keys_are_paged_in_order_at_a_constant_cost() {
    let keys: Vec<_> = (0..5_000).map(|index| format!("key-{index:04}")).collect();
    let mut browser = Fixture::new(&keys);
    for page in keys.chunks(50) {
        assert_eq!(rows(&browser), page);
        assert!(std::mem::take(&mut browser.work) <= 2 * 52);
        // The second click comes before the page has loaded.
        browser.model.perform(Action::NextPage);
        browser.perform(Action::NextPage);
    }
    browser.click("Previous");
    browser.assert_shows("Page 99");
    assert_eq!(rows(&browser)[0], "key-4900");
}

#[test]
fn large_folders_are_skipped() {
    let keys: Vec<_> = (0..30_000).map(|index| format!("{:02}/{index}", index % 60)).collect();
    let mut browser = Fixture::new(&keys);
    assert!(browser.work < 3_000, "the page cost {}", browser.work);
    browser.click("Next");
    assert_eq!(rows(&browser), (50..60).map(|index| format!("{index}/")).collect::<Vec<_>>());
}

#[test]
fn keys_and_values_are_never_markup() {
    let mut browser = Fixture::new(&["k"]);
    let hostile = "\"><img src=x>\u{202e}";
    browser.put(hostile, hostile);
    browser.perform(Action::Select(hostile.into()));
    browser.advance(1);
    browser.assert_shows(r"&quot;&gt;&lt;img src=x&gt;\u{202e}");
    assert!(!browser.html().contains("<img") && !browser.html().contains('\u{202e}'));
}

#[test]
fn history_pages_back_to_the_compaction() {
    let mut browser = Fixture::new(&["k"]);
    browser.put("k", "oldest retained");
    browser.apply(Write::Compact { revision: browser.store.revision() });
    (0..10).for_each(|index| browser.put("k", format!("v{index}")));
    browser.click("k");
    assert!(!browser.html().contains("compacted"));
    browser.click("Older");
    browser.assert_shows("has been compacted");
    browser.click("oldest retained");
    browser.assert_shows(">oldest retained</code></pre>");
    assert!(!browser.html().contains(">Edit<"));
    browser.click("Show current");
    browser.assert_shows(">v9</code></pre>");
}

#[test]
fn flood_of_changes_suspends_the_watch_and_the_list_catches_up() {
    let mut browser = Fixture::new(&["k"]);
    browser.advance(3);
    browser.work = 0;
    (0..5_000).for_each(|_| browser.put("k", "new"));
    assert_eq!(browser.watches.len(), 0);
    assert_eq!(browser.work, 1, "the list is read once");
    browser.put("missed", "new");
    browser.advance(1);
    assert_eq!(rows(&browser), ["k", "missed"]);
    assert_eq!(browser.model.folder.recent.value().unwrap().rows[0].name, "missed".into());
    assert_eq!(browser.watches.len(), 1);
}

#[test]
fn live_change_does_not_move_the_revision_of_an_edit() {
    let mut browser = Fixture::new(&["k"]);
    browser.click("k");
    browser.click("Edit");
    browser.put("k", "theirs");
    browser.advance(1);
    browser.assert_shows("has changed meanwhile");
    for _ in 0..2 {
        browser.submit("k", "mine");
        browser.assert_shows("Conflict: another client changed the key");
        assert_eq!(browser.value("k"), Some("theirs".into()));
    }
    browser.click(&format!("Continue from revision {}", browser.store.revision()));
    browser.submit("k", "mine");
    browser.assert_shows(">mine</code></pre>");
    assert!(browser.model.editor.is_none());
}

#[test]
fn create_never_overwrites() {
    let mut browser = Fixture::new(&["k"]);
    browser.click("New key");
    browser.submit("k", "new");
    browser.assert_shows("exists already");
    browser.start_submit("large", &"x".repeat(5 << 20));
    browser.assert_shows("Too large");
    browser.submit(r"k\x00", "new");
    assert_eq!(
        [browser.value("k"), browser.value("k\0")],
        ["old", "new"].map(|it| Some(it.into()))
    );
}

#[test]
fn delete_needs_confirmation_and_is_conditional() {
    let mut browser = Fixture::new(&["k"]);
    browser.click("k");
    browser.click("Delete");
    assert_eq!(browser.value("k"), Some("old".into()));
    browser.put("k", "theirs");
    browser.submit("k", "");
    assert_eq!(browser.value("k"), Some("theirs".into()));
    browser.perform(Action::Rebase);
    browser.submit("k", "");
    browser.assert_shows("does not exist now");
    browser.assert_shows(">Deleted</code>");
}

/// A browser whose edit of `k` was executed, but whose connection closed before the response.
fn with_lost_response() -> Fixture {
    let mut browser = Fixture::new(&["k"]);
    browser.click("k");
    browser.click("Edit");
    browser.start_submit("k", "new");
    let Some(Frame::Request { request, .. }) = browser.model.poll().pop() else {
        panic!("the write was not sent");
    };
    browser.execute(request).unwrap();
    browser.model.on_closed();
    browser
}

#[test]
fn write_and_watch_continue_on_the_next_connection() {
    let mut browser = with_lost_response();
    browser.model.on_opened(Index(0));
    browser.watches.clear();
    browser.advance(1);
    assert_eq!(browser.watches.len(), 2);
    assert_eq!(browser.model.notice.as_deref(), Some("Saved at revision 3."));
    assert_eq!(browser.store.get(b"k").unwrap().version, 2);
}

#[test]
fn long_outage_is_an_unknown_outcome_and_a_new_attempt_does_not_write_twice() {
    let mut browser = with_lost_response();
    browser.advance(15);
    browser.reconnect();
    browser.assert_shows("Outcome unknown");
    assert_eq!(browser.watches.len(), 2);
    browser.submit("k", "new");
    browser.assert_shows("your earlier attempt");
    assert_eq!(browser.store.get(b"k").unwrap().version, 2);
}

#[test]
fn write_without_a_connection_is_not_queued() {
    let mut browser = Fixture::new(&["other"]);
    browser.click("New key");
    browser.model.on_closed();
    browser.submit("k", "new");
    browser.reconnect();
    browser.assert_shows("was not sent");
    assert_eq!(browser.value("k"), None);
}

#[test]
fn isolated_or_silent_node_is_flagged_and_abandoned() {
    let mut browser = Fixture::new(&["k"]);
    assert!(!browser.advance(30));
    browser.has_quorum = false;
    assert!(!browser.advance(2));
    browser.click("k");
    browser.assert_shows(">old</code></pre>");
    browser.assert_shows("may be out of date");
    assert!(browser.advance(10));

    browser.has_quorum = true;
    browser.reconnect();
    assert!(!browser.html().contains("may be out of date"));
    assert!((0..10 * TICKS_PER_SECOND).any(|_| browser.model.tick()));
    browser.assert_shows("may be out of date");
}

#[test]
fn oldest_contender_holds_the_lock() {
    let mut browser = Fixture::new(&["k"]);
    browser.put_leased("jobs/b", "first", 0xb);
    browser.put_leased("jobs/-1", "second", u64::MAX);
    browser.put_leased("services/web", "not a lock", 0xc);
    browser.click("Leases and locks");
    browser.assert_shows("59 of 60 s");
    browser.assert_shows(">first<");
    assert_eq!(browser.html().matches("Fencing token").count(), 1);
    browser.apply(Write::Revoke { id: LeaseId(0xb) });
    browser.advance(1);
    browser.assert_shows(">second<");
    browser.put_leased("jobs/a", "third", 0xa);
    browser.click("jobs/");
    browser.assert_shows(r#">-1</code><span class="muted">holder"#);
    browser.assert_shows(r#">a</code><span class="muted">waiting"#);
}

#[test]
fn restricted_user_browses_the_readable_keys() {
    let mut browser = Fixture::new(&["app/a/1", "app/b/1", "app/c/1", "inbox/1", "motd", "motd2"]);
    let grant = |access, keys| AuthChange::GrantPermission {
        role: "ann".into(),
        permission: Permission { access, keys },
    };
    let users = ["root", "ann"].map(|name| {
        [
            AuthChange::AddUser { user: name.into(), password_hash: None },
            AuthChange::AddRole { role: name.into() },
            AuthChange::GrantRole { user: name.into(), role: name.into() },
        ]
    });
    let changes = users.into_iter().flatten().chain([
        grant(Access::Read, KeyRange::Prefix("app/a/".into())),
        grant(Access::Read, KeyRange::Key("app/a/1".into())),
        grant(Access::ReadWrite, KeyRange::Prefix("app/c/".into())),
        grant(Access::Write, KeyRange::Prefix("inbox/".into())),
        grant(Access::Read, KeyRange::Key("motd".into())),
        AuthChange::Enable { token_key: Secret::new("key") },
    ]);
    changes.for_each(|change| browser.apply(Write::Auth(change)));
    browser.open("?search=motd");
    browser.assert_shows("Log-in required");
    browser.caller = Caller::User { name: "ann".into(), password_revision: None };
    browser.reconnect();
    browser.assert_shows("Found 1 among 3 keys");
    browser.click("Close");
    assert_eq!(rows(&browser), ["app/", "motd"]);
    browser.click("motd");
    browser.click("Edit");
    browser.submit("motd", "new");
    browser.assert_shows("Permission denied");
    browser.click("Cancel");
    browser.click("app/");
    assert_eq!(rows(&browser), ["app/a/", "app/c/"]);
    browser.assert_shows(r#">c/</code><span class="muted">1 key"#);
    browser.perform(Action::Jump("/1".into()));
    browser.assert_shows("Found 2 among 3 keys");
    let before = browser.store.revision();
    browser.open("/app/c/1");
    browser.click("Edit");
    browser.submit("app/c/1", "new");
    browser.put("app/b/1", "new");
    browser.open(&format!("?at={before}"));
    browser.assert_shows("Since revision 7: 1 changed");
    browser.assert_shows(" · ann · ");
    browser.click("Revert…");
    browser.confirm();
    assert_eq!(
        ["app/b/1", "app/c/1"].map(|it| browser.value(it).unwrap()),
        ["new", "old"].map(Into::into)
    );
    browser.perform(Action::Browse("inbox/".into()));
    browser.assert_shows("you may not read this prefix");
}
