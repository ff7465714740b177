//! The fields of a message.

use crate::render::vnode::VNode;
use crate::view::scene::MessageDetails;

/// The name and value of each field. `None` if the message has none.
pub fn fields(message: &MessageDetails) -> Option<VNode> {
    let field = |(name, value): &(&str, String)| {
        VNode::new("div").child(VNode::new("dt").text(*name)).child(VNode::new("dd").text(value))
    };
    let list = VNode::of("dl", "message-fields").children(message.fields.iter().map(field));
    (!message.fields.is_empty()).then_some(list)
}
