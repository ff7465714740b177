//! The browser's local storage, as for the reader's progress, and its session storage, which lasts
//! as long as one window. Where storage is blocked, as in some frames, nothing is kept.

use super::dom;

/// The text stored under `key`. It is outside input.
pub fn load(key: &str) -> Option<String> {
    dom::window().local_storage().ok()??.get_item(key).ok()?
}

/// Stores `text` under `key`.
pub fn save(key: &str, text: &str) {
    if let Ok(Some(storage)) = dom::window().local_storage() {
        let _ = storage.set_item(key, text);
    }
}

/// The text under `key` in session storage. It is outside input.
pub fn load_from_session(key: &str) -> Option<String> {
    dom::window().session_storage().ok()??.get_item(key).ok()?
}

/// Stores `text` under `key` in session storage. If it does not fit, the outdated text is removed.
pub fn save_in_session(key: &str, text: &str) {
    if let Ok(Some(storage)) = dom::window().session_storage() {
        let _ = storage.set_item(key, text).or_else(|_| storage.remove_item(key));
    }
}

/// The names of the lessons or challenges that the reader has completed.
#[derive(Debug)]
pub struct Completed {
    key: &'static str,
    names: Vec<&'static str>,
}

impl Completed {
    /// Loads the names stored under `key`, and ignores those that are not among the `known` ones.
    pub fn load(key: &'static str, known: impl Iterator<Item = &'static str>) -> Self {
        let stored = load(key).unwrap_or_default();
        Self { key, names: known.filter(|name| stored.split(' ').any(|it| it == *name)).collect() }
    }

    /// The names.
    pub fn names(&self) -> &[&'static str] {
        &self.names
    }

    /// Adds a name, and stores all of them.
    pub fn insert(&mut self, name: &'static str) {
        if !self.names.contains(&name) {
            self.names.push(name);
            save(self.key, &self.names.join(" "));
        }
    }
}
