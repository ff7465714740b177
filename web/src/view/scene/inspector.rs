//! The contents of the inspector panel.

use crate::simulation::event::RunEvent;
use raft_kv_protocol::time::Instant;
use std::rc::Rc;

/// The maximum number of events in the inspector.
pub(crate) const EVENTS_MAX: usize = 8;

/// The details of the selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspector {
    /// The name of the selection, such as "Node 2".
    pub title: String,
    /// The selection's current state.
    pub facts: Vec<Fact>,
    /// The events that led to this state, newest first.
    pub events: Vec<Rc<RunEvent>>,
    /// Related nodes, links and messages, so that they can be selected without a pointer.
    pub related: Vec<Related>,
}

/// A button that selects something related to the selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Related {
    /// The button's `data-action`.
    pub action: String,
    /// The button's text.
    pub label: String,
}

/// One row of the inspector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// The name of the property.
    pub name: &'static str,
    /// The property's value.
    pub value: String,
    /// The step and the time at which the property took this value, if they were recorded.
    pub since: Option<(u64, Instant)>,
}

impl Fact {
    pub(crate) fn new(name: &'static str, value: impl Into<String>) -> Self {
        Self { name, value: value.into(), since: None }
    }

    /// Dates the fact from `event`, if there is one.
    pub(crate) fn caused_by(self, event: Option<&Rc<RunEvent>>) -> Self {
        Self { since: event.map(|event| (event.step, event.at)), ..self }
    }
}
