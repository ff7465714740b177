//! The contents of a lesson file.

use crate::simulation::recipe::Recipe;
use crate::simulation::script::Instruction;
use crate::simulation::script::condition::Condition;
use crate::simulation::script::messages::MessageFilter;
use raft_kv_protocol::id::NodeId;

/// A sequence of steps on one topic.
#[derive(Debug, Default)]
pub struct Lesson {
    /// The name in addresses, which is also the file's stem.
    pub name: &'static str,
    /// The heading.
    pub title: &'static str,
    /// One sentence for the lesson menu.
    pub summary: &'static str,
    /// Whether the stage omits the client.
    pub hides_client: bool,
    /// Whether the stage shows each node's data instead of its role, term and timer.
    pub hides_protocol: bool,
    /// At least one step.
    pub steps: Vec<Step>,
}

impl Lesson {
    /// The path of the step at `index`, as in an address.
    pub fn path(&self, index: usize) -> String {
        format!("{}/{}", self.name, index + 1)
    }

    /// Whether the text refers to nextIndex or matchIndex. Only then do the logs mark them.
    pub fn mentions_follower_progress(&self) -> bool {
        let mut texts =
            self.steps.iter().flat_map(|step| step.outcome.into_iter().chain([step.text]));
        texts.any(|text| text.contains("nextIndex") || text.contains("matchIndex"))
    }

    /// Whether this build can run all of its recipes. The page's build always can.
    pub fn is_supported(&self) -> bool {
        self.steps.iter().filter_map(|step| step.recipe.as_ref()).all(Recipe::is_supported)
    }
}

/// One idea: a short text, and the part of a run that shows it.
#[derive(Debug, Default)]
pub struct Step {
    /// The narration or question. `**` encloses bold text.
    pub text: &'static str,
    /// A tag before the text, such as "(a)".
    pub label: Option<&'static str>,
    /// The new recipe that the step starts. The first step always has one.
    pub recipe: Option<Recipe>,
    /// The index of the earlier step that this one continues, unless it starts a recipe.
    pub parent: usize,
    /// The panels beside the stage.
    pub panels: Vec<Panel>,
    /// If not empty, all other nodes are dimmed.
    pub spotlight: Vec<NodeId>,
    /// Selects the message whose fields are shown at the end of the step.
    pub message: Option<MessageFilter>,
    /// Runs before the step is shown.
    pub setup: Vec<Instruction>,
    /// Runs as the step's animation.
    pub script: Vec<Instruction>,
    /// The animation's length in real seconds, if not the default.
    pub seconds: Option<u8>,
    /// What the reader does to start the animation.
    pub task: Option<Task>,
    /// Replaces `text` once the task has been started.
    pub outcome: Option<&'static str>,
    /// The possible answers, if `text` is a question.
    pub choices: Vec<Choice>,
    /// Claims about the end of the step, which the tests check.
    pub expectations: Vec<Condition>,
}

/// An optional view beside the stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Panel {
    /// Each node's log.
    Logs,
    /// Each node's state machine.
    State,
    /// The nodes' roles over time.
    Timeline,
    /// Which sizes of election and commit quorums are safe.
    Quorums,
    /// The changes that the watcher has received or missed.
    Watch,
    /// The lock, its clients and the value that it protects.
    Lock,
    /// The same with fencing tokens.
    Fencing,
}

impl Panel {
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "logs" => Self::Logs,
            "state" => Self::State,
            "timeline" => Self::Timeline,
            "quorums" => Self::Quorums,
            "watch" => Self::Watch,
            "lock" => Self::Lock,
            "fencing" => Self::Fencing,
            _ => return None,
        })
    }
}

/// The one action that a hands-on step offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Press a button with this label.
    Button(&'static str),
    /// Click this node on the stage.
    Node(NodeId),
}

/// A possible answer to a question.
#[derive(Debug)]
pub struct Choice {
    /// The text of its button.
    pub label: &'static str,
    /// Whether this is the right answer.
    pub is_correct: bool,
    /// Why it is right or wrong.
    pub explanation: &'static str,
}
