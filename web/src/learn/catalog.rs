//! The lessons that are compiled into the page, in reading order.

use super::lesson::Lesson;
use super::parser;
use std::sync::LazyLock;

/// A group of lessons in the menu.
#[derive(Debug)]
pub struct Section {
    /// The heading.
    pub title: &'static str,
    /// The lessons, in reading order.
    pub lessons: Vec<Lesson>,
}

macro_rules! section {
    ($title:literal: $($name:literal),* $(,)?) => {
        Section::parse(
            $title,
            &[$(($name, include_str!(concat!("../../lessons/", $name, ".lesson")))),*],
        )
    };
}

/// The core course, followed by the further topics.
pub static SECTIONS: LazyLock<Vec<Section>> = LazyLock::new(|| {
    vec![
        section!("Core course":
            "why-replicate",
            "elections",
            "log-replication",
            "leader-failure",
            "network-partition",
            "election-restriction",
        ),
        // Further topics. Each assumes the core course and the earlier lessons of its section.
        section!("Elections": "split-vote", "pre-vote", "check-quorum", "leadership-transfer"),
        section!("Logs and safety":
            "log-matching", "figure-8", "quorums", "snapshots", "simulation-testing",
        ),
        section!("Clients": "linearizable-reads", "read-leases", "watches", "fencing-tokens"),
        section!("Membership": "learners", "joint-consensus", "one-step"),
        section!("Operations": "rolling-restart", "quorum-loss", "slow-disk", "disk-loss"),
    ]
});

impl Section {
    fn parse(title: &'static str, files: &[(&'static str, &'static str)]) -> Self {
        let lessons = files.iter().map(|(name, source)| {
            parser::parse(name, source).unwrap_or_else(|error| panic!("{name}: {error}"))
        });
        Self { title, lessons: lessons.collect() }
    }
}

/// The lessons of the core course.
pub fn core_course() -> &'static [Lesson] {
    &SECTIONS[0].lessons
}

/// All lessons.
pub fn lessons() -> impl Iterator<Item = &'static Lesson> {
    SECTIONS.iter().flat_map(|section| &section.lessons)
}

/// The lesson with this name.
pub fn find(name: &str) -> Option<&'static Lesson> {
    lessons().find(|lesson| lesson.name == name)
}

/// The lesson that follows `lesson`.
pub fn after(lesson: &Lesson) -> Option<&'static Lesson> {
    lessons().skip_while(|other| other.name != lesson.name).nth(1)
}

/// The lesson that precedes `lesson`.
pub fn before(lesson: &Lesson) -> Option<&'static Lesson> {
    lessons().take_while(|other| other.name != lesson.name).last()
}
