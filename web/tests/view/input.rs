//! Clicks and keys.

use crate::view::fixture::*;
use raft_web::simulation::recipe::parse_commands;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::view::input::{Input, from_key};

/// Presses keys, starting with no selection, and returns the effect of the last one.
fn type_keys(run: &Run, keys: &str) -> Option<Input> {
    keys.split(' ').try_fold(Input::Select(None), |previous, key| match previous {
        Input::Select(selection) => from_key(key, &scene_with(run, selection)),
        Input::Run(commands) => panic!("{commands:?} before {key}"),
    })
}

#[test]
fn custom_partition_starts_with_no_node_selected() {
    let run = playground(42, 9);
    assert_eq!(type_keys(&run, "g"), Some(Input::Select(Some(group(&[])))));
    assert_eq!([type_keys(&run, "g x"), type_keys(&run, "g k")], [None, None]);
    assert_eq!(type_keys(&run, "g 1 2 3 x"), parse_commands("split-1-2-3").map(Input::Run));
}

#[test]
fn keys_change_the_selection() {
    let run = three("");
    for (keys, selection) in [
        ("2", Some(node(2))),
        ("2 2", None),
        ("2 Escape", None),
        ("2 g 3 1 3", Some(group(&[1, 2]))),
        ("c c", Some(link(1, 3))),
        ("c c c c", Some(link(1, 2))),
    ] {
        assert_eq!(type_keys(&run, keys), Some(Input::Select(selection)), "{keys}");
    }
}

#[test]
fn shortcuts_act_on_the_selection_or_else_on_the_cluster() {
    let mut run = three("");
    let drop = format!("drop-{}", until(&mut run, |scene| scene.messages.len() > 1).messages[1].id);
    for (keys, commands) in
        [("2 k", "crash-2"), ("2 l", "crash-1"), ("c x", "cut-1-2~cut-2-1"), ("m m d", &drop)]
    {
        let expected = Input::Run(parse_commands(commands).unwrap());
        assert_eq!(type_keys(&run, keys), Some(expected), "{keys}");
    }
}

#[test]
fn unknown_malformed_and_disabled_input_is_ignored() {
    let scene = scene(&three(""));
    for action in ["", "play", "heal", "select:4", "select:-1", "link:2-1", "entry:", "do:crash"] {
        assert_eq!(click(action, &scene), None, "{action}");
    }
    for key in ["", "4", "h", "k", "é", "Escape", "PageDown"] {
        assert_eq!(from_key(key, &scene), None, "{key}");
    }
}

#[test]
fn every_enabled_item_works_by_its_action_and_its_shortcut() {
    let mut run = five("restart-6 crash-2");
    let message = until(&mut run, |scene| !scene.messages.is_empty()).messages[0].id;
    let message = Selection::Message(message);
    for selection in [node(1), node(2), node(6), link(1, 2), group(&[1, 2]), message] {
        let scene = scene_with(&run, selection);
        assert!(scene.selection_menu.items.len() >= 5, "{selection:?}");
        for item in items(&scene).filter(|item| item.enabled) {
            let input = click(&item.action, &scene).expect(&item.action);
            assert!(item.description.len() <= 80, "{item:?}");
            if !item.commands.is_empty() {
                assert_eq!(input, Input::Run(item.commands.clone()));
                let key = item.shortcut.map(|key| key.to_lowercase().to_string());
                assert!(key.is_none_or(|key| from_key(&key, &scene) == Some(input)), "{item:?}");
            }
        }
    }
}
