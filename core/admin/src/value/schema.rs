//! The names and types of the fields of Kubernetes' messages, from kubernetes.txt.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A field of a message. kubernetes.txt describes the notation of `kind`.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub name: &'static str,
    pub kind: &'static str,
}

/// The fields of a message, by their numbers.
pub(super) type Message = Vec<(u64, Field)>;

static MESSAGES: LazyLock<BTreeMap<&str, Message>> = LazyLock::new(|| {
    let (mut messages, mut message) = (BTreeMap::<_, Message>::new(), "");
    for line in include_str!("kubernetes.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_ascii_whitespace();
        if !line.starts_with(' ') {
            message = words.next().unwrap_or(message);
        }
        for word in words {
            let fields = messages.entry(message).or_default();
            let (number, word) = word.split_once('=').unwrap_or(("", word));
            let (name, kind) = word.split_once(':').unwrap_or((word, ""));
            let next = fields.last().map_or(1, |(last, _)| last + 1);
            fields.push((number.parse().unwrap_or(next), Field { name, kind }));
        }
    }
    messages
});

/// The message with this name, if it is listed.
pub(super) fn message(name: &str) -> Option<&'static Message> {
    MESSAGES.get(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_that_a_field_names_is_listed() {
        for (_, field) in MESSAGES.values().flatten() {
            let name = field.kind.trim_matches(['[', ']', '{', '}']);
            assert_eq!(message(name).is_some(), name.starts_with(char::is_uppercase), "{name}");
        }
    }
}
