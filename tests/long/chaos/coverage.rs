//! Counts what the clients have done and the audits have checked. A check that never ran proves
//! nothing, so a run fails if a required count stays 0.

use std::fmt;

/// Counts by name, in the order of their first use.
#[derive(Debug, Default)]
pub(crate) struct Coverage(Vec<Count>);

#[derive(Debug)]
struct Count {
    /// What is counted, as it reads after the number.
    name: &'static str,
    number: usize,
    is_required: bool,
}

impl Coverage {
    /// Adds to a count that must not be 0 at the end of the run.
    pub(crate) fn require(&mut self, name: &'static str, number: usize) {
        self.add(Count { name, number, is_required: true });
    }

    /// Adds to a count that is only reported.
    pub(crate) fn note(&mut self, name: &'static str, number: usize) {
        self.add(Count { name, number, is_required: false });
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|count| self.add(count));
    }

    /// The name of a required count that is 0, if there is one.
    pub(crate) fn missing(&self) -> Option<&'static str> {
        self.0.iter().find(|count| count.is_required && count.number == 0).map(|count| count.name)
    }

    fn add(&mut self, count: Count) {
        match self.0.iter_mut().find(|known| known.name == count.name) {
            Some(known) => known.number += count.number,
            None => self.0.push(count),
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.0.iter().map(|Count { name, number, .. }| format!("{number} {name}"));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}
