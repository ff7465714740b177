//! The stage: the nodes, their links, the client and the messages in flight.

mod client;
mod labels;
mod links;
mod messages;
mod node_text;
mod nodes;
mod options;
mod partition;

pub use messages::{HIT_RADIUS, MessageMode};
pub use options::StageOptions;

use crate::render::svg::group;
use crate::render::vnode::VNode;
use crate::view::scene::Scene;

/// Everything that determines one picture of the stage.
#[derive(Clone, Debug)]
pub struct StageFrame {
    /// The cluster's state.
    pub scene: Scene,
    /// The parts to show.
    pub options: StageOptions,
    /// How to draw the messages.
    pub mode: MessageMode,
}

/// The layers of the stage's `<svg>`, from back to front. Elements that look as they did in the
/// `previous` frame are only marked as unchanged.
pub fn draw(frame: &StageFrame, previous: Option<&StageFrame>) -> Vec<VNode> {
    let StageFrame { scene, options, mode } = frame;
    let previous = previous
        .filter(|previous| previous.options == *options && previous.mode == *mode)
        .map(|previous| &previous.scene)
        .filter(|previous| previous.layout == scene.layout && previous.network == scene.network);
    // Screen readers get the same facts from the nodes' names and from the panels.
    let decorative = |class, children| group(class, children).set("aria-hidden", "true");
    let messages = if options.show_messages {
        messages::draw(scene, previous, *mode, options)
    } else {
        vec![]
    };
    let is_moving = *mode == MessageMode::DenseMoving;
    vec![
        decorative("stage-sides", partition::draw(scene)),
        decorative("stage-links", links::draw(scene, previous, options)),
        group("stage-client", client::draw(scene, options)),
        decorative("stage-timers", nodes::timers(scene, options)),
        group("stage-nodes", nodes::draw(scene, previous, options)),
        group("stage-labels", labels::draw(scene, options)),
        decorative(if is_moving { "stage-messages moving" } else { "stage-messages" }, messages),
    ]
}

/// The markup of the whole stage, with the default options.
pub fn svg_string(scene: &Scene) -> String {
    let (options, mode) = (StageOptions::default(), MessageMode::Individual);
    let frame = StageFrame { scene: scene.clone(), options, mode };
    VNode::new("svg").children(draw(&frame, None)).print()
}
