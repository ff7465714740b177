//! What a node tells the service above it, and what it keeps on disk for it.

use super::{Change, Current, Verdict, broken};
use crate::log::EntryId;
use crate::rule::Rule;
use crate::trace::{Event, Trace};
use std::collections::{BTreeMap, BTreeSet};

/// The commands that logs have held, to compare with the places that were promised for them.
#[derive(Default)]
pub(super) struct Proposals {
    /// The hash of each entry's command, and the step that first showed it.
    commands: BTreeMap<EntryId, (u64, usize)>,
    /// The promised entry and the command's hash, by step.
    promised: Vec<(usize, EntryId, u64)>,
}

impl Proposals {
    pub(super) fn propose(&mut self, step: usize, id: EntryId, hash: u64) {
        self.promised.push((step, id, hash));
    }

    pub(super) fn change(&mut self, trace: &Trace, now: &Current, change: &Change<'_>) {
        if !trace.given.propose {
            return;
        }
        for index in change.kept.max(now.log.base().index) + 1..=now.log.last().index {
            if let Some(entry) = now.log.entry(index)
                && let Some(command) = &entry.command
            {
                let id = EntryId { term: entry.term, index };
                self.commands.entry(id).or_insert((command.hash, change.step));
            }
        }
    }

    /// The first promise that the logs contradict. A command may reach the log after its promise,
    /// or never, so its absence proves nothing.
    pub(super) fn finish(&self, trace: &Trace) -> Option<(usize, Verdict)> {
        let claimed = BTreeSet::from_iter(self.promised.iter().map(|(_, id, hash)| (*id, *hash)));
        let unclaimed = self.commands.iter().filter(|(id, it)| !claimed.contains(&(**id, it.0)));
        let unclaimed =
            BTreeMap::from_iter(unclaimed.map(|(id, it)| ((id.term, it.0), (id.index, it.1))));
        self.promised.iter().find_map(|&(step, id, hash)| {
            let Event::Propose { command, .. } = &trace.steps[step].event else { return None };
            let (truth, cause) = match (self.commands.get(&id), unclaimed.get(&(id.term, hash))) {
                (Some((stored, _)), _) if *stored == hash => return None,
                (_, Some((index, cause))) => (format!("it is at index {index}"), cause),
                (Some((_, cause)), None) => ("that entry has another command".to_owned(), cause),
                (None, None) => return None,
            };
            let what = format!(
                "told its service that the command {} is {id}, but {truth}.",
                command.label
            );
            Some((step, broken(Rule::StartIndex, Some(*cause), what)))
        })
    }
}

/// The latest state of a node in which its disk had a snapshot.
#[derive(Default)]
pub(super) struct SavedSnapshot(Option<usize>);

impl SavedSnapshot {
    /// A node may cut its log before it saves the snapshot, as long as its saved log is whole.
    pub(super) fn change(&mut self, now: &Current, change: &Change<'_>) -> Verdict {
        let base = now.log.base().index;
        match change.state.snapshot_bytes {
            Some(1..) => self.0 = Some(change.step),
            Some(0) if base > 0 && (change.is_first || self.0.is_some()) => {
                let how = match self.0 {
                    Some(_) => "has overwritten its saved snapshot with an empty one",
                    None => "restarted without a saved snapshot",
                };
                let what = format!("{how}, although its log begins after entry {base}.");
                return broken(Rule::KeepSnapshot, self.0, what);
            }
            _ => {}
        }
        Ok(())
    }
}
