//! What a visitor can do, as data. Every button, key and click becomes an [`Action`] here; there is
//! no other way to act.

use crate::simulation::bugs::{self, InjectedBug};
use crate::simulation::selection::Group;
use crate::simulation::selection::Selection;
use crate::simulation::session::parse_commands;
use crate::view::scene::Scene;
use raft_core::id::{Index, NodeId};
use raft_sim::Command;

/// Something the visitor wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Run or pause.
    Play,
    /// Let one event happen.
    Step,
    /// Take one event back.
    Back,
    /// Run faster.
    Faster,
    /// Run slower.
    Slower,
    /// To the next thing of interest.
    NextTurn,
    /// Back to the last thing of interest.
    LastTurn,
    /// To the moment after so many steps.
    Go(u64),
    /// To the beginning.
    Start,
    /// To the latest moment that was ever played.
    End,
    /// To another branch.
    Branch(usize),
    /// A shorter or, if `false`, a longer stretch of time on the timeline.
    Zoom(bool),
    /// Show this panel.
    Panel(Panel),
    /// A link to this moment.
    Share,
    /// From the cluster that is watched to a simulation that begins like it.
    Fork,
    /// The whole page at this moment, out of the frame of another.
    Whole,
    /// Say what to save.
    AskToSave,
    /// Save this as a file.
    Save(File),
    /// Something about lessons.
    Learn(Learn),
    /// The same session from its beginning, with this mistake in the code or with none.
    InjectedBug(Option<&'static InjectedBug>),
    /// The session in which a mistake shows.
    Show(&'static InjectedBug),
    /// Another seed.
    NewSeed,
    /// Say what to look for.
    AskForSeed,
    /// Look for a seed that shows it.
    Search,
    /// Look no more.
    EndHunt,
    /// Pick this, or let go of it if it is picked.
    Pick(Selection),
    /// Pick this, and go to what can be done with it.
    Open(Selection),
    /// Close what is open, and let go of the node.
    Escape,
    /// Show or hide the keys.
    Help,
    /// A client writes what the form says.
    Write,
    /// A client writes it if the key has the value that the form says.
    Swap,
    /// A client deletes the key that the form says.
    Delete,
    /// A client reads it.
    Read,
    /// Do this to the cluster.
    Do(Vec<Command>),
}

/// What can be saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum File {
    /// The stage, as SVG.
    Stage,
    /// The stage, as PNG.
    Photo,
    /// The timeline, as SVG.
    Timeline,
    /// The trace of the run, as lines of JSON.
    Trace,
}

impl File {
    /// Every file, with its name in the page.
    const ALL: [(Self, &'static str); 4] = [
        (Self::Stage, "stage"),
        (Self::Photo, "photo"),
        (Self::Timeline, "timeline"),
        (Self::Trace, "trace"),
    ];

    /// What it is called when it is saved.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stage => "raft-stage.svg",
            Self::Photo => "raft-stage.png",
            Self::Timeline => "raft-timeline.svg",
            Self::Trace => "raft-trace.jsonl",
        }
    }
}

/// What one can do in a lesson.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Learn {
    /// See all lessons.
    List,
    /// Begin this one.
    Begin(&'static str),
    /// Give the answer of this number.
    Answer(usize),
    /// Have the task done.
    Help,
    /// On to the next step.
    Next,
    /// Back to the step before.
    Back,
    /// Play on without the lesson.
    Leave,
}

/// What a narrow screen shows one at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Panel {
    /// The logs side by side.
    Logs,
    /// The timeline.
    Timeline,
    /// What clients ask for.
    Client,
    /// What is picked, and why it is as it is.
    #[default]
    Selection,
    /// What happened.
    Story,
}

impl Panel {
    /// Every panel, with its name in the page.
    pub const ALL: [(Self, &'static str); 5] = [
        (Self::Logs, "logs"),
        (Self::Timeline, "timeline"),
        (Self::Client, "client"),
        (Self::Selection, "picked"),
        (Self::Story, "story"),
    ];

    /// Its name in the page.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(panel, _)| *panel == self).map_or("", |(_, name)| name)
    }
}

impl Action {
    /// The action that an element's `data-action` names, if it makes sense now.
    pub fn of_element(act: &str, scene: &Scene) -> Option<Self> {
        let (verb, object) = act.split_once(':').unwrap_or((act, ""));
        let node = || object.parse().ok().map(NodeId).filter(|id| scene.node(*id).is_some());
        Some(match verb {
            "play" => Self::Play,
            "step" => Self::Step,
            "back" => Self::Back,
            "faster" => Self::Faster,
            "slower" => Self::Slower,
            "next-turn" => Self::NextTurn,
            "last-turn" => Self::LastTurn,
            "go" => Self::Go(object.parse().ok()?),
            "start" => Self::Start,
            "end" => Self::End,
            "branch" => Self::Branch(object.parse().ok()?),
            "share" => Self::Share,
            "fork" => Self::Fork,
            "whole" => Self::Whole,
            "save" => Self::Save(File::ALL.iter().find(|(_, name)| *name == object)?.0),
            "zoom" => Self::Zoom(object == "in"),
            "panel" => Self::Panel(Panel::ALL.iter().find(|(_, name)| *name == object)?.0),
            "lessons" => Self::Learn(Learn::List),
            "answer" => Self::Learn(Learn::Answer(object.parse().ok()?)),
            "lesson-help" => Self::Learn(Learn::Help),
            "lesson-next" => Self::Learn(Learn::Next),
            "lesson-back" => Self::Learn(Learn::Back),
            "lesson-leave" => Self::Learn(Learn::Leave),
            "mistake" => Self::InjectedBug(bugs::named(object)),
            "show-mistake" => Self::Show(bugs::named(object)?),
            "done" => Self::Escape,
            "new-seed" => Self::NewSeed,
            "hunt" => Self::Search,
            "end-hunt" => Self::EndHunt,
            "write" => Self::Write,
            "swap" => Self::Swap,
            "delete" => Self::Delete,
            "read" => Self::Read,
            // While several nodes are picked, each is added or taken away.
            "select" => Self::Pick(match scene.group {
                Some(group) => Selection::Group(group.toggled(node()?)),
                None => Selection::Node(node()?),
            }),
            "group" => Self::Pick(Selection::Group(Group::parse(object)?)),
            "open" => Self::Open(Selection::Node(node()?)),
            "entry" => Self::Pick(Selection::Entry(Index(object.parse().ok()?))),
            "message" => Self::Pick(Selection::Message(object.parse().ok()?)),
            "link" => {
                let (a, b) = object.split_once('-')?;
                let pair = (NodeId(a.parse().ok()?), NodeId(b.parse().ok()?));
                let link = scene.links.iter().find(|link| link.pair == pair)?;
                Self::Pick(Selection::Link(link.pair.0, link.pair.1))
            }
            "do" => Self::Do(parse_commands(object)?),
            _ => Self::Do(scene.tries.by_act(verb)?.commands.clone()),
        })
    }

    /// The action of a key, if it has one now.
    pub fn of_key(key: &str, scene: &Scene) -> Option<Self> {
        let with_picked = |act: String| Self::of_element(&act, scene);
        match key {
            " " => Some(Self::Play),
            "ArrowRight" => Some(Self::Step),
            "ArrowLeft" => Some(Self::Back),
            "Shift+ArrowRight" => Some(Self::NextTurn),
            "Shift+ArrowLeft" => Some(Self::LastTurn),
            "Home" => Some(Self::Start),
            "End" => Some(Self::End),
            "[" => Some(Self::Zoom(false)),
            "]" => Some(Self::Zoom(true)),
            "+" | "=" => Some(Self::Faster),
            "-" | "_" => Some(Self::Slower),
            "Escape" => Some(Self::Escape),
            "?" => Some(Self::Help),
            _ if matches!(key.as_bytes(), [b'1'..=b'9']) => with_picked(format!("select:{key}")),
            // A key means what the picked thing's menu says, before anything else.
            _ if scene.menu.by_key(key).is_some() => {
                scene.menu.by_key(key).and_then(|item| Self::of_element(&item.act, scene))
            }
            _ => match &*key.to_ascii_lowercase() {
                "." => Some(Self::Learn(Learn::Next)),
                "," => Some(Self::Learn(Learn::Back)),
                "d" => Some(Self::Learn(Learn::Help)),
                "w" => Some(Self::Write),
                "r" => Some(Self::Read),
                "n" => Some(Self::NewSeed),
                "f" => Some(Self::AskForSeed),
                "s" => Some(Self::Share),
                "e" => Some(Self::AskToSave),
                "m" => next(scene, &messages(scene)),
                "c" => next(scene, &links(scene)),
                _ => {
                    let item = scene.tries.by_key(key)?;
                    Self::of_element(&item.act, scene)
                }
            },
        }
    }
}

fn messages(scene: &Scene) -> Vec<Selection> {
    scene.messages.iter().map(|message| Selection::Message(message.id)).collect()
}

fn links(scene: &Scene) -> Vec<Selection> {
    scene.links.iter().map(|link| Selection::Link(link.pair.0, link.pair.1)).collect()
}

/// Picks the one after that which is picked, or the first.
fn next(scene: &Scene, all: &[Selection]) -> Option<Action> {
    let is_picked = |thing: &Selection| match thing {
        Selection::Link(a, b) => {
            scene.links.iter().any(|link| link.selected && link.pair == (*a, *b))
        }
        Selection::Message(id) => {
            scene.messages.iter().any(|message| message.selected && message.id == *id)
        }
        Selection::Node(_) | Selection::Group(_) | Selection::Entry(_) => false,
    };
    let next = all.iter().position(is_picked).map_or(0, |place| place + 1);
    all.get(next).or_else(|| all.first()).copied().map(Action::Pick)
}
