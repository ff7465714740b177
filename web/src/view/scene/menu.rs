//! Menus as plain data, shared by buttons and keyboard shortcuts.

use crate::simulation::recipe::format_commands;
use raft_kv_sim::Command;

/// The actions available on the cluster, or on a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Menu {
    /// The target of the actions, such as "Node 2".
    pub title: String,
    /// The items, in display order.
    pub items: Vec<Item>,
}

impl Menu {
    /// Makes a menu from its common and its advanced items.
    pub(crate) fn new(title: String, mut common: Vec<Item>, advanced: Vec<Item>) -> Self {
        common.extend(advanced.into_iter().map(|item| Item { section: Section::Advanced, ..item }));
        Self { title, items: common }
    }

    /// The items of one section.
    pub fn section(&self, section: Section) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.section == section)
    }

    /// The enabled item with this shortcut, ignoring case.
    pub fn by_shortcut(&self, key: &str) -> Option<&Item> {
        let key = key.parse::<char>().ok()?.to_ascii_uppercase();
        self.items.iter().find(|item| item.shortcut == Some(key) && item.enabled)
    }

    /// The enabled item with this action.
    pub fn by_action(&self, action: &str) -> Option<&Item> {
        self.items.iter().find(|item| item.action == action && item.enabled)
    }
}

/// The part of a menu in which an item appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Toggles that add nodes to the selected group, or remove them.
    Members,
    /// The few items that most users need.
    Common,
    /// The remaining items, which can be collapsed.
    Advanced,
}

/// One action in a menu.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The button's `data-action`.
    pub action: String,
    /// The commands that the item runs. Empty if it changes only the selection.
    pub commands: Vec<Command>,
    /// The button's text.
    pub label: String,
    /// The item's effect, or the reason why it is disabled.
    pub description: &'static str,
    /// The keyboard shortcut, as an uppercase letter.
    pub shortcut: Option<char>,
    /// For a toggle, whether it is on.
    pub pressed: Option<bool>,
    /// Whether the item can be used now.
    pub enabled: bool,
    /// Where the item appears in its menu.
    pub section: Section,
}

impl Item {
    /// An item that runs `commands`.
    pub(crate) fn new(label: &str, description: &'static str, commands: Vec<Command>) -> Self {
        Self {
            action: format!("do:{}", format_commands(&commands)),
            commands,
            label: label.to_owned(),
            description,
            shortcut: None,
            pressed: None,
            enabled: true,
            section: Section::Common,
        }
    }

    /// An item that turns a state on or off.
    pub(crate) fn toggle(
        label: &str,
        description: &'static str,
        is_on: bool,
        [turn_on, turn_off]: [Command; 2],
    ) -> Self {
        let command = if is_on { turn_off } else { turn_on };
        Self::new(label, description, vec![command]).with_pressed(is_on)
    }

    /// Replaces the default action, which spells out the commands and so changes with them.
    pub(crate) fn with_action(self, action: &str) -> Self {
        Self { action: action.to_owned(), ..self }
    }

    pub(crate) fn with_shortcut(self, key: char) -> Self {
        Self { shortcut: Some(key), ..self }
    }

    pub(crate) fn with_pressed(self, is_pressed: bool) -> Self {
        Self { pressed: Some(is_pressed), ..self }
    }

    /// Disables the item unless `condition` holds. The first unmet requirement gives the reason.
    pub(crate) fn require(self, condition: bool, reason: &'static str) -> Self {
        if condition || !self.enabled {
            return self;
        }
        Self { enabled: false, description: reason, ..self }
    }
}
