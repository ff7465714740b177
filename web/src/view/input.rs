//! Translates clicks and key presses on a scene into selections and simulator commands.

use crate::simulation::recipe::parse_commands;
use crate::simulation::selection::{Group, Selection};
use crate::view::scene::Scene;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_sim::Command;

/// The effect of a click or a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Replace the selection.
    Select(Option<Selection>),
    /// Run these commands in the simulator.
    Run(Vec<Command>),
}

/// Interprets `data-action="verb:argument"`. Returns `None` if the action is unknown, malformed or
/// disabled. Both strings are untrusted.
pub fn from_action(verb: &str, argument: &str, scene: &Scene) -> Option<Input> {
    let node = || argument.parse().ok().map(NodeId).filter(|id| scene.node(*id).is_some());
    let select = |target| Input::Select(Some(target));
    let toggle = |target| Input::Select((scene.selection != Some(target)).then_some(target));
    Some(match verb {
        "select" => match scene.group() {
            Some(group) => select(Selection::Group(group.toggled(node()?))),
            None => toggle(Selection::Node(node()?)),
        },
        "open" => select(Selection::Node(node()?)),
        "group" => select(Selection::Group(Group::parse(argument)?)),
        "link" => toggle(parse_link(argument, scene)?),
        "entry" => toggle(Selection::Entry(Index(argument.parse().ok()?))),
        "message" => toggle(Selection::Message(argument.parse().ok()?)),
        "deselect" => Input::Select(None),
        "do" => Input::Run(parse_commands(argument)?),
        _ => {
            let item = scene.toolbar.by_action(verb).or(scene.cluster_menu.by_action(verb))?;
            Input::Run(item.commands.clone())
        }
    })
}

/// Interprets a key, named as in `KeyboardEvent.key` with letters in lowercase. Returns `None` if
/// the key has no effect on this scene. The selection's shortcuts take precedence.
pub fn from_key(key: &str, scene: &Scene) -> Option<Input> {
    match key.as_bytes() {
        b"Escape" => scene.selection.map(|_| Input::Select(None)),
        [b'1'..=b'9'] => from_action("select", key, scene),
        b"m" => {
            let messages = scene.messages.iter().map(|message| Selection::Message(message.id));
            select_next(&messages.collect::<Vec<_>>(), scene)
        }
        b"c" => {
            let links = scene.links.iter().map(|link| Selection::Link(link.pair.0, link.pair.1));
            select_next(&links.collect::<Vec<_>>(), scene)
        }
        _ => {
            let menus = [&scene.selection_menu, &scene.toolbar, &scene.cluster_menu];
            let action = &menus.iter().find_map(|menu| menu.by_shortcut(key))?.action;
            let (verb, argument) = action.split_once(':').unwrap_or((action, ""));
            from_action(verb, argument, scene)
        }
    }
}

fn parse_link(text: &str, scene: &Scene) -> Option<Selection> {
    let (a, b) = text.split_once('-')?;
    let (a, b) = (NodeId(a.parse().ok()?), NodeId(b.parse().ok()?));
    scene.links.iter().any(|link| link.pair == (a, b)).then_some(Selection::Link(a, b))
}

/// Selects the target after the current selection, wrapping around.
fn select_next(targets: &[Selection], scene: &Scene) -> Option<Input> {
    let current = targets.iter().position(|target| Some(*target) == scene.selection);
    let next = current.and_then(|index| targets.get(index + 1)).or(targets.first())?;
    Some(Input::Select(Some(*next)))
}
