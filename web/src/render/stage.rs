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

/// From this many nodes on, the stage is crowded.
const CROWDED_NODES_MIN: usize = 7;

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
    let messages = messages::draw(scene, previous, *mode, options);
    let is_moving = *mode == MessageMode::DenseMoving;
    let layers = [
        decorative("stage-sides", partition::draw(scene)),
        decorative("stage-links", links::draw(scene, previous, options)),
        group("stage-client", client::draw(scene, options)),
        decorative("stage-timers", nodes::timers(scene, options)),
        group("stage-nodes", nodes::draw(scene, previous, options)),
        group("stage-labels", labels::draw(scene, options)),
        decorative(if is_moving { "stage-messages moving" } else { "stage-messages" }, messages),
    ];
    let mut layers: Vec<VNode> = (0..).zip(layers).map(|(key, layer)| layer.key(key)).collect();
    // On a crowded stage, links cross the nodes' labels, so the messages pass behind those.
    if scene.nodes.len() >= CROWDED_NODES_MIN {
        layers[4..].rotate_right(1);
    }
    layers
}

/// The markup of the whole stage, with the default options.
pub fn svg_string(scene: &Scene) -> String {
    let (options, mode) = (StageOptions::default(), MessageMode::Individual);
    let frame = StageFrame { scene: scene.clone(), options, mode };
    VNode::new("svg").children(draw(&frame, None)).print()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::recipe::Recipe;
    use crate::simulation::run::Run;
    use crate::simulation::selection::Selection;
    use crate::view::builder;
    use crate::view::options::ViewOptions;
    use raft_kv_protocol::id::NodeId;

    /// Asserts that each element which `patch` marks as unchanged is equal in the `old` and `new`
    /// pictures, apart from a position that the patch sets. Returns the number of such elements.
    fn check_unchanged(patch: &VNode, old: Option<&VNode>, new: &VNode) -> usize {
        if patch.0.stays {
            let mut old = old.expect("an unchanged element was drawn before").clone();
            old.0.at = patch.0.at.or(old.0.at);
            assert_eq!(old.print(), new.print());
            return 1;
        }
        assert_eq!(patch.0.children.len(), new.0.children.len());
        let children = patch.0.children.iter().zip(&new.0.children).enumerate();
        let counts = children.map(|(index, (patch, new))| {
            let old = old.and_then(|old| match patch.0.key {
                Some(_) => old.0.children.iter().find(|child| child.0.key == patch.0.key),
                None => old.0.children.get(index),
            });
            check_unchanged(patch, old, new)
        });
        counts.sum()
    }

    /// A frame whose settings vary with its number.
    fn frame(run: &Run, number: u64) -> StageFrame {
        let message = run.sim().flights().next().filter(|_| number.is_multiple_of(3));
        let selection = message.map(|flight| Selection::Message(flight.id));
        let view = ViewOptions { selection, fast: number % 50 > 40, ..ViewOptions::DEFAULT };
        let modes = [MessageMode::Individual, MessageMode::DenseMoving, MessageMode::DenseStill];
        StageFrame {
            scene: builder::scene(run, &view),
            options: StageOptions { spotlight: vec![NodeId(number / 40)], ..Default::default() },
            mode: modes[number as usize / 17 % 3],
        }
    }

    #[test]
    fn incremental_drawing_equals_drawing_from_scratch() {
        for seed in 0..12 {
            let recipe = Recipe::from_link(&format!("v1.seed={seed}.run=swarm")).unwrap();
            let (mut run, mut unchanged) = (Run::new(recipe), 0);
            let mut previous = frame(&run, 0);
            for number in 1..200 {
                run.seek(run.steps() + [1, 37][number as usize % 2]);
                let current = frame(&run, number);
                let [old, new] = [&previous, &current].map(|frame| group("", draw(frame, None)));
                let patch = group("", draw(&current, Some(&previous)));
                unchanged += check_unchanged(&patch, Some(&old), &new);
                previous = current;
            }
            assert!(unchanged > 0, "seed {seed} redraws everything");
        }
    }
}
