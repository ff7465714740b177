//! Lists the [large values](crate::values) that the versions in memory refer to.
//!
//! What only garbage refers to does not count. No read can reach it, and its file may be gone.

use crate::store::budget::WorkBudget;
use crate::store::mvcc::Mvcc;
use crate::store::version::{Change, Position, Version};
use crate::values::{Handle, Reference};
use raft_kv_protocol::id::Revision;

impl Mvcc {
    /// All versions that are not garbage. Some appear more than once.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Version<'_>> {
        // Any later version is in the index, or is the previous one of another change.
        let oldest = self.changes_of_floor().map(|change| change.new);
        let later = self.history.iter_from(Position::after(self.floor));
        self.all_newest().chain(oldest).chain(later.filter_map(|change| change.previous))
    }

    /// Each value that a version refers to, once. Visits every version.
    pub(crate) fn references(&self) -> impl Iterator<Item = Reference> {
        let dead = |(death, handle)| Reference { handle, death: Some(death) };
        self.current_references().chain(self.retained_deaths().map(dead))
    }

    /// The values that have not died.
    pub(crate) fn current_references(&self) -> impl Iterator<Item = Reference> {
        let handles = self.all_newest().filter_map(|newest| newest.handle());
        handles.map(|handle| Reference { handle, death: None })
    }

    /// The [deaths](Change::death) that the changes after `revision` cause, which must be intact.
    pub(crate) fn deaths_after(
        &self,
        revision: Revision,
    ) -> impl Iterator<Item = (Revision, Handle)> {
        self.history.iter_from(Position::after(revision)).filter_map(|change| change.death())
    }

    /// The deaths of all values that the history still refers to.
    pub(crate) fn retained_deaths(&self) -> impl Iterator<Item = (Revision, Handle)> {
        // The changes of the floor have lost their links to the versions that they have replaced.
        let superseded = self.changes_of_floor().filter_map(|change| {
            let handle = change.new.handle()?;
            let newest = self.newest(&change.new.key);
            let unlimited = &mut WorkBudget::new(usize::MAX);
            let end = Position::after(self.floor);
            let visible = newest.and_then(|newest| self.version_at(newest, end, unlimited).ok()?);
            let is_visible = visible.is_some_and(|version| version.handle() == Some(handle));
            (!is_visible).then_some((self.floor.next(), handle))
        });
        superseded.chain(self.deaths_after(self.floor))
    }

    fn changes_of_floor(&self) -> impl Iterator<Item = Change<'_>> {
        let changes = self.history.iter_from(Position::start_of(self.floor));
        changes.take_while(|change| change.position().revision == self.floor)
    }
}
