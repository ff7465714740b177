//! Earlier moments, diffs, reverts and deleted keys.

use super::fixture::Fixture;
use super::rows;
use crate::cluster::keys::model::Action;
use raft_kv_admin::samples::{DEPLOYMENTS, SECRETS};
use raft_kv_protocol::api::{Moment, Write};
use raft_kv_protocol::id::{Incarnation, LeaseId, Revision};
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

/// `app/` has lost `a`, changed `b` and gained `d` since revision 5.
fn with_changes() -> Fixture {
    let mut browser = Fixture::new(&["app/a", "app/b", "app/c", "other"]);
    browser.delete("app/a");
    browser.put("app/b", "new");
    browser.put("app/d", "new");
    browser.put("other", "new");
    browser
}

#[test]
fn earlier_tree_has_the_deleted_keys_and_says_what_has_changed() {
    let mut browser = with_changes();
    browser.open("?at=5");
    browser.assert_shows("at revision 5, written 00:00:04");
    browser.assert_shows(r#">app/</code><span class="muted">1 deleted, 1 changed, 1 created<"#);
    browser.click("app/");
    assert_eq!(rows(&browser), ["app/a", "app/b", "app/c"]);
    browser.assert_shows("deleted 00:00:05 · rev\u{a0}6");
    browser.click("b");
    browser.assert_shows(">old</code></pre>");
    assert!(!browser.html().contains(">Edit<"));
    assert_eq!(browser.model.location.link(), "/app/?at=5&key=app/b");
}

#[test]
fn time_becomes_a_revision_unless_a_clock_was_ahead() {
    let mut browser = with_changes();
    let (moment, now) = (Moment::Time(UnixTime(4_500_000)), UnixTime(9_000_000));
    browser.perform(Action::Travel(moment, now));
    assert_eq!(browser.model.location.link(), "?at=5");
    browser.time = UnixTime(3_600_000_000);
    browser.put("other", "from the future");
    browser.perform(Action::Travel(Moment::Time(now), now));
    assert!(browser.model.notice.as_ref().unwrap().contains("clocks were ahead"));
}

#[test]
fn compacted_moment_is_explained() {
    let mut browser = with_changes();
    browser.apply(Write::Compact { revision: Revision(7) });
    for moment in [Moment::Revision(Revision(5)), Moment::Time(UnixTime(1))] {
        browser.perform(Action::Travel(moment, browser.time));
        browser.assert_shows("history starts at revision 7");
        browser.click("Show the oldest");
        assert_eq!(rows(&browser), ["app/", "other"]);
    }
    browser.open("/app/b?version=3");
    browser.assert_shows("Revision 3 has been compacted");
}

#[test]
fn compacted_moment_is_compared_and_reverted_from_the_undo_history() {
    let mut browser = with_changes();
    // The store frees nothing, so it needs no files.
    browser.store.keep_undo(Some(Duration::MAX));
    browser.apply(Write::Compact { revision: Revision(9) });
    browser.open("/app/?at=5");
    browser.assert_shows("What has changed since the compacted revision 5");
    browser.assert_shows("Since revision 5");
    browser.click("Revert…");
    browser.assert_shows("1 to delete, 1 to change, 1 to create.");
}

#[test]
fn revert_writes_only_after_its_preview_and_only_under_its_prefix() {
    let mut browser = with_changes();
    browser.open("/app/?at=5");
    browser.click("Revert…");
    browser.assert_shows("1 to delete, 1 to change, 1 to create. This is one transaction.");
    assert_eq!(browser.html().matches(">= old<").count(), 2, "the values that return are shown");
    assert_eq!(browser.store.revision(), Revision(9));
    browser.confirm();
    let values = ["app/a", "app/b", "app/d", "other"].map(|key| browser.value(key));
    assert_eq!(values, [Some("old".into()), Some("old".into()), None, Some("new".into())]);
    assert_eq!(
        browser.model.notice.as_deref(),
        Some("Put back 2 keys and deleted 1 key at revision 10.")
    );
    assert_eq!(browser.model.location.link(), "/app/");
}

#[test]
fn revert_skips_and_names_a_key_that_has_changed_since_the_preview() {
    let mut browser = with_changes();
    browser.open("/app/?at=5");
    browser.click("Revert…");
    browser.put("app/b", "theirs");
    browser.confirm();
    browser.assert_shows(r#">b</code><span class="muted">it has changed since the preview"#);
    browser.assert_shows("Put back 1 key and deleted 1 key at revision 11, and skipped 1.");
    assert_eq!(browser.value("app/b"), Some("theirs".into()));
}

#[test]
fn undo_of_a_filtered_row_keeps_later_changes_unless_they_are_included() {
    let mut browser = Fixture::new(&["app/a", "app/b"]);
    browser.delete("app/");
    browser.put("app/b", "repaired");
    browser.put("app/c", "new");
    browser.click("Deletes");
    browser.click("Undo");
    browser.assert_shows("0 to delete, 0 to change, 1 to create, 1 in conflict.");
    browser.confirm();
    let values = |it: &Fixture| ["app/a", "app/b", "app/c"].map(|key| it.value(key).unwrap());
    assert_eq!(values(&browser), ["old", "repaired", "new"].map(Into::into));
    browser.click("Undo");
    browser.click("Include conflicts");
    browser.confirm();
    assert_eq!(values(&browser), ["old", "old", "new"].map(Into::into));
}

#[test]
fn leased_key_is_restored_only_on_request_and_while_its_lease_lasts() {
    let mut browser = Fixture::new(&["other"]);
    browser.put_leased("k", "v", 7);
    browser.delete("k");
    browser.open("/k");
    browser.click("Restore…");
    assert!(!browser.model.bulk.as_ref().unwrap().can_confirm());
    browser.click("Include leased keys");
    browser.assert_shows("1 key gets its old lease back, and expires with it.");
    browser.apply(Write::Revoke { id: LeaseId(7) });
    browser.confirm();
    browser.assert_shows("its lease has ended");
}

#[test]
fn values_that_return_are_listed_before_leased_keys() {
    let mut browser = Fixture::new(&["app/settings"]);
    browser.put_leased("app/event", "v", 7);
    browser.delete("app/");
    browser.click("Undo");
    let html = browser.html();
    assert!(html.find(">= old<").unwrap() < html.find("it has or had a lease").unwrap());
}

#[test]
fn stopped_plan_waits_and_is_finished_without_its_history() {
    let mut browser = with_changes();
    browser.operations_max = 1;
    browser.open("/app/?at=5");
    browser.click("Revert…");
    browser.model.bulk.as_mut().unwrap().confirm(&browser.model.client);
    browser.click("Stop");
    browser.apply(Write::Compact { revision: Revision(9) });
    browser.advance(2);
    browser.click("Open");
    browser.cluster = Incarnation(2);
    browser.confirm();
    browser.assert_shows("The plan is for another cluster");
    browser.cluster = Incarnation(1);
    assert_eq!(browser.value("app/a"), None);
    browser.confirm();
    assert_eq!(
        browser.model.notice.as_deref(),
        Some("Put back 2 keys and deleted 1 key at revisions 10..12.")
    );
}

#[test]
fn pages_of_changes_join_up_keep_a_namespace_whole_and_say_where_they_end() {
    let (namespace, pod) = ("/registry/namespaces/shop", |n| format!("/registry/pods/shop/{n:02}"));
    let mut browser = Fixture::new(&Vec::from_iter((0..60).map(pod)));
    browser.put(namespace, "{}");
    let mark = |it: &mut Fixture| it.put(namespace, r#"{"metadata":{"deletionTimestamp":"1"}}"#);
    mark(&mut browser);
    (0..60).for_each(|number| browser.delete(&pod(number)));
    mark(&mut browser);
    browser.delete(namespace);
    browser.apply(Write::Compact { revision: Revision(5) });
    browser.open("//registry/");
    browser.assert_shows("Deleted namespace shop, with 61 keys");
    for expected in [13..=62, 6..=12] {
        browser.click("Older");
        let rows = &browser.model.folder.recent.value().unwrap().rows;
        assert!(rows.iter().map(|row| row.first.0).eq(expected.rev()));
    }
    browser.assert_shows("The history starts at revision 5");
    browser.open("/?at=63");
    browser.click("Revert…");
    browser.assert_shows("already marked for deletion: /registry/namespaces/shop.");
    browser.click("Cancel");
    browser.click("Undo");
    browser.confirm();
    assert_eq!((browser.store.len(), browser.value(namespace)), (61, Some("{}".into())));
}

const NAMESPACE: &str = "/registry/namespaces/shop";
const SERVICE: &str = "/registry/services/specs/shop/web";
const SET: &str = "/registry/statefulsets/shop/db";
const POD: &str = "/registry/pods/shop/db-0";
const SERVICE_VALUE: &str = r#"{"metadata":{},"spec":{"clusterIP":"10.0.0.7"}}"#;

/// Revision 6 has deleted a namespace with a Service, and a StatefulSet that owns a pod.
fn with_deleted_namespace() -> Fixture {
    let mut browser = Fixture::new(&[""; 0]);
    browser.put(NAMESPACE, r#"{"metadata":{"uid":"shop"}}"#);
    browser.put(POD, r#"{"metadata":{"uid":"pod","ownerReferences":[{"uid":"set"}]}}"#);
    browser.put(SET, r#"{"metadata":{"uid":"set"}}"#);
    browser.put(SERVICE, SERVICE_VALUE);
    browser.delete("/registry/");
    browser
}

#[test]
fn namespace_returns_in_layers_and_the_result_waits_for_the_check() {
    let mut browser = with_deleted_namespace();
    browser.click("Undo");
    browser.confirm();
    let exist = |browser: &Fixture| [SET, POD, NAMESPACE].map(|key| browser.value(key).is_some());
    assert_eq!(exist(&browser), [true, false, false]);
    browser.put(SET, r#"{"metadata":{"uid":"set"},"status":{}}"#);
    browser.advance(3);
    assert_eq!(exist(&browser), [true, true, false]);
    browser.advance(3);
    assert_eq!(exist(&browser), [true; 3]);
    browser.assert_shows("Checking that the keys stay");
    browser.advance(5);
    browser.assert_shows(">Put back 4 keys at revisions 7,9..10.<");
}

#[test]
fn result_names_the_objects_that_did_not_stay() {
    let mut browser = with_deleted_namespace();
    browser.click("Undo");
    browser.confirm();
    browser.advance(6);
    browser.delete(POD);
    browser.put(SET, r#"{"metadata":{"uid":"another"}}"#);
    browser.put("/registry/services/specs/other/web", SERVICE_VALUE);
    browser.advance(5);
    browser.assert_shows(r#"db-0</code><span class="muted">it was deleted again"#);
    browser.assert_shows(r#"shop/db</code><span class="muted">it was replaced"#);
    browser.assert_shows("its cluster IP 10.0.0.7 belongs to other/web too");
    browser.assert_shows("But 3 keys did not stay so;");
    browser.assert_shows("stop kube-controller-manager, repeat this");
}

#[test]
fn service_whose_address_is_taken_returns_only_on_request() {
    let mut browser = with_deleted_namespace();
    browser.put("/registry/services/specs/other/web", SERVICE_VALUE);
    browser.click("Deletes");
    browser.click("Undo");
    browser.assert_shows("3 to create, 1 to skip");
    browser.click("Include conflicting Services");
    browser.assert_shows("will share their addresses");
    browser.confirm();
    browser.advance(11);
    assert_eq!(browser.model.notice.as_deref(), Some("Put back 4 keys at revisions 8..10."));
}

#[test]
fn deleted_key_is_found_by_its_name_and_restored_even_from_before_the_compaction() {
    let mut browser = Fixture::new(&["gone/a", "other"]);
    browser.apply(Write::Compact { revision: Revision(3) });
    browser.delete("gone/a");
    browser.advance(2);
    browser.assert_shows(r#">gone/</code><span class="muted">deleted"#);
    browser.perform(Action::Jump("gone/a".into()));
    browser.click("Restore…");
    browser.confirm();
    assert_eq!(browser.value("gone/a"), Some("old".into()));
}

#[test]
fn prefix_is_deleted_only_as_previewed_and_can_be_brought_back() {
    let mut browser = Fixture::new(&["app/a", "app/b/c", "apple"]);
    assert!(!browser.html().contains("Delete keys"));
    browser.click("app/");
    browser.click("Delete keys…");
    browser.put("app/unseen", "new");
    browser.confirm();
    browser.assert_shows("Nothing was written");
    browser.click("Preview again");
    browser.assert_shows("3 to delete");
    browser.confirm();
    assert_eq!(browser.store.items().count(), 1);
    browser.assert_shows("Deleted 3 keys");
    browser.click("Before");
    browser.click("Revert…");
    browser.confirm();
    assert_eq!(browser.store.items().count(), 4);
}

#[test]
fn latest_changes_are_found_among_many_others() {
    let mut browser = Fixture::new(&["quiet/old"]);
    let bulk: Vec<_> = (0..3_000).map(|index| format!("busy/{index}")).collect();
    bulk.iter().for_each(|key| browser.put(key, "new"));
    browser.delete("busy/");
    let mut latest = |link| {
        browser.open(link);
        let commits = &browser.model.folder.recent.value().unwrap().rows;
        commits.iter().map(|commit| commit.first.0).collect::<Vec<_>>()
    };
    assert_eq!(latest("/quiet/"), [2]);
    assert_eq!(latest("/busy/"), (2_954..=3_003).rev().collect::<Vec<_>>());
    browser.assert_shows("Deleted 3000 keys");
}

#[test]
fn any_two_versions_can_be_compared() {
    let mut browser = Fixture::new(&["k"]);
    DEPLOYMENTS.iter().for_each(|value| browser.put("k", value));
    browser.click("k");
    browser.assert_shows(">replicas: 3 → 5<");
    browser.click("Diff");
    browser.assert_shows(r#">-   replicas: 3</del><ins class="">+   replicas: 5</ins>"#);
    (0..30).for_each(|index| browser.put("k", format!("v{index}")));
    browser.open("/k?version=5&diff=2");
    browser.assert_shows(r#">- old</del><ins class="">+ v0</ins>"#);
}

#[test]
fn secret_appears_only_after_a_click() {
    let mut browser = Fixture::new(&["other"]);
    SECRETS.iter().for_each(|value| browser.put("db", value));
    let is_masked =
        |browser: &Fixture| ["hunter2", "swordfish"].map(|it| !browser.html().contains(it));
    for link in ["", "?at=3", "/db", "/db?diff=previous", "/db?version=3"] {
        browser.open(link);
        assert_eq!(is_masked(&browser), [true; 2], "{link}");
    }
    browser.click("Restore this version…");
    browser.assert_shows("+   password: •");
    assert_eq!(is_masked(&browser), [true; 2]);
    browser.click("Cancel");
    browser.click("Reveal");
    assert_eq!(is_masked(&browser), [false, true]);
    browser.open("/db");
    assert_eq!(is_masked(&browser), [true; 2]);

    browser.click("Reveal and edit");
    browser.put("db", SECRETS[0]);
    browser.submit("db", "mine");
    browser.assert_shows("The stored value has changed");
    assert_eq!(is_masked(&browser), [true; 2]);
    browser.open("");
    browser.click("Export");
    assert_eq!(browser.model.notice.as_deref(), Some("Exported 1 key, and left out 1 secret."));
    assert!(browser.model.download.unwrap().1.starts_with(r#"{"key":"other","value":"old","#));
}
