//! Actions on a link or a message. Injected delays are multiples of the mean message delay.

use crate::view::scene::menu::{Item, Menu};
use crate::view::scene::{Link, Message};
use raft_kv_sim::{Command, MessageAction};
use std::time::Duration;

/// The share of messages that a lossy link loses, in millionths.
const LOSS_PPM: u32 = 500_000;

pub(super) fn link_menu(link: &Link, mean_delay: Duration) -> Menu {
    let (a, b) = link.pair;
    let (mut common, mut advanced) = (vec![cut_or_reconnect(link)], Vec::new());
    for (from, to, is_cut, degradation) in
        [(a, b, link.cut_forward, link.forward), (b, a, link.cut_backward, link.backward)]
    {
        common.push(Item::toggle(
            &format!("Cut {from}→{to}"),
            "Drop all messages in this direction",
            is_cut,
            [Command::Cut { from, to }, Command::Heal { from, to }],
        ));
        advanced.push(Item::toggle(
            &format!("Slow {from}→{to}"),
            "Messages in this direction take 5 times as long",
            degradation.delay_ms > 0,
            [mean_delay * 4, Duration::ZERO].map(|by| Command::SlowLink { from, to, by }),
        ));
        advanced.push(Item::toggle(
            &format!("Lossy {from}→{to}"),
            "Drop half of the messages in this direction",
            degradation.loss_percent > 0,
            [LOSS_PPM, 0].map(|ppm| Command::LossyLink { from, to, ppm }),
        ));
    }
    Menu::new(format!("Link {a}–{b}"), common, advanced)
}

fn cut_or_reconnect(link: &Link) -> Item {
    let (a, b) = link.pair;
    let item = if link.cut_forward && link.cut_backward {
        let commands = vec![Command::Heal { from: a, to: b }, Command::Heal { from: b, to: a }];
        Item::new("Reconnect", "Restore the link in both directions", commands)
    } else {
        let commands = vec![Command::Cut { from: a, to: b }, Command::Cut { from: b, to: a }];
        Item::new("Cut", "Drop all messages in both directions", commands)
    };
    item.with_shortcut('X')
}

pub(super) fn message_items(message: &Message, mean_delay: Duration) -> Vec<Item> {
    let id = message.id;
    let item = |label, description, action| {
        Item::new(label, description, vec![Command::Message { id, action }])
            .require(!message.lost, "The message is already lost")
    };
    let hold = if message.held {
        item("Release", "Let the message continue", MessageAction::Release)
    } else {
        item("Hold", "Stop the message until you release it", MessageAction::Hold)
    };
    vec![
        item("Drop", "Lose the message silently", MessageAction::Drop).with_shortcut('D'),
        hold.with_shortcut('Z'),
        item("Delay", "Delay the message by one round trip", MessageAction::Delay(mean_delay * 2)),
        item("Duplicate", "Deliver a second copy a little later", MessageAction::Duplicate)
            .with_shortcut('U')
            .require(message.can_duplicate, "Only messages between nodes can be duplicated"),
        item("Deliver now", "Deliver the message immediately", MessageAction::Deliver),
    ]
}
