//! The editor loses no work, overwrites nothing unseen, and saves the bytes that were not edited.

use super::fixture::Fixture;
use crate::cluster::keys::editor::Operation;
use crate::cluster::keys::model::Action;
use raft_kv_protocol::id::LeaseId;

fn editing(key: &str, value: &str) -> Fixture {
    let mut browser = Fixture::new(&["other"]);
    browser.put(key, value);
    browser.perform(Action::Select(key.into()));
    browser.perform(Action::Modify(Operation::Edit, browser.store.get(key.as_bytes()).unwrap()));
    browser
}

fn draft(browser: &Fixture) -> &str {
    &browser.model.editor.as_ref().unwrap().draft.value
}

#[test]
fn conflict_shows_the_difference_wherever_it_is() {
    let long = "x".repeat(5_000);
    let json = |limit| format!(r#"{{"padding":"{long}","limit":{limit}}}"#);
    for (old, theirs, shown) in [
        (json(1), json(2), "+   &quot;limit&quot;: 2</ins>"),
        (format!("{long}yyy{}", &long[..99]), format!("{long}yZy{}", &long[..99]), ">Z</mark>"),
        ("[1]".to_owned(), "[ 1 ]".to_owned(), "+ [ 1 ]</ins>"),
    ] {
        let mut browser = editing("k", &old);
        browser.put("k", &theirs);
        browser.submit("k", "[0]");
        browser.assert_shows(shown);
        browser.perform(Action::Rebase);
        browser.assert_shows(shown);
        assert_eq!((draft(&browser), browser.value("k")), ("[0]", Some(theirs[..].into())));
    }
}

#[test]
fn conflict_masks_a_secret_that_the_user_has_not_revealed() {
    let mut browser = Fixture::new(&["other"]);
    browser.put("secrets/db", "swordfish");
    browser.click("New key");
    browser.submit("secrets/db", "mine");
    browser.assert_shows("exists already");
    assert!(!browser.html().contains("swordfish"));
    browser.click("Reveal the change");
    browser.assert_shows("+ swordfish");
}

#[test]
fn draft_survives_the_dialog_and_still_conflicts_with_what_came_meanwhile() {
    let mut browser = editing("k", "old");
    browser.click("Cancel");
    assert!(!browser.model.has_unsaved_work(), "an untouched form is no draft");

    browser.click("Edit");
    browser.put("k", "theirs");
    browser.submit("k", "mine");
    browser.perform(Action::Rebase);
    browser.click("Cancel");
    browser.assert_shows("Your draft of k is not saved.");
    assert!(browser.model.has_unsaved_work());
    for button in ["Continue editing", "Edit"] {
        browser.click(button);
        assert_eq!(draft(&browser), "mine");
        browser.submit("k", "mine");
        browser.assert_shows("+ theirs</ins>");
        browser.click("Cancel");
    }
    browser.click("Discard");
    assert!(!browser.model.has_unsaved_work());
    assert_eq!(browser.value("k"), Some("theirs".into()));
}

#[test]
fn draft_of_a_new_key_is_kept_beside_an_edit() {
    let mut browser = editing("k", "old");
    browser.fill("k", "edited");
    browser.click("Cancel");
    browser.click("New key");
    browser.fill("fresh", "typed");
    browser.click("Cancel");
    browser.click("New key");
    assert_eq!(draft(&browser), "typed");
    browser.click("Discard draft");
    browser.click("Continue editing");
    assert_eq!((draft(&browser), browser.model.drafts.len()), ("edited", 0));
}

#[test]
fn text_is_edited_as_text_and_keeps_its_lease_and_its_other_bytes() {
    let mut browser = Fixture::new(&["other"]);
    browser.put_leased("k", "\u{feff}می\u{200c}خواهم\r\nport=1\r\n", 7);
    browser.perform(Action::Select("k".into()));
    browser.assert_shows("می\u{200c}خواهم\nport=1\n</code>");
    browser.click("Edit");
    browser.assert_shows("invisible characters, which are kept");
    // A text area turns CRLF into LF.
    let typed = draft(&browser).replace("\r\n", "\n").replace("=1", "=2\nnew");
    browser.fill("k", &typed);
    for is_hex in [true, false] {
        let draft = &mut browser.model.editor.as_mut().unwrap().draft;
        assert_eq!((draft.toggle_hex(), draft.is_hex), (Ok(()), is_hex));
    }
    browser.submit("k", &typed);
    let item = browser.store.get(b"k").unwrap();
    let saved = "\u{feff}می\u{200c}خواهم\r\nport=2\r\nnew\r\n";
    assert_eq!((item.value, item.lease), (Some(saved.into()), Some(LeaseId(7))));
}

#[test]
fn windows_path_becomes_a_key_with_control_characters_only_after_a_warning() {
    let mut browser = Fixture::new(&["other"]);
    browser.click("New key");
    browser.submit(r"cfg/C:\temp\new", "v");
    browser.assert_shows(r"\t stands for a tab, and \n stands for a line feed");
    assert_eq!(browser.value("cfg/C:\temp\new"), None);
    browser.submit(r"cfg/C:\\temp\\new", "v");
    assert_eq!(browser.value(r"cfg/C:\temp\new"), Some("v".into()));
}
