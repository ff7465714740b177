//! Builds the list of key events.

use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::run::Run;
use crate::view::query;
use std::rc::Rc;

/// The latest `limit` key events, newest first.
///
/// A node that cannot win repeats its pre-vote. If nothing else happens meanwhile, only the latest
/// one is listed, with their number.
pub fn key_events(run: &Run, limit: usize) -> Vec<Rc<RunEvent>> {
    let mut listed: Vec<(&Rc<RunEvent>, usize)> = Vec::new();
    for event in query::past_events(run).iter().rev().filter(|event| event.kind.is_key_event()) {
        let campaigns = listed.iter_mut().rev();
        let mut campaigns = campaigns.take_while(|(it, _)| it.kind == EventKind::Campaign);
        let repeat = campaigns.find(|(it, _)| (it.node, &it.text) == (event.node, &event.text));
        if let Some((_, count)) = repeat {
            *count += 1;
        } else if listed.len() < limit {
            listed.push((event, 1));
        } else {
            break;
        }
    }
    let counted = |(event, count): (&Rc<RunEvent>, usize)| match count {
        1 => Rc::clone(event),
        _ => Rc::new(RunEvent { reason: format!("{count} times in a row"), ..(**event).clone() }),
    };
    listed.into_iter().map(counted).collect()
}
