//! Finds the watches that a change to the users or roles concerns, without visiting the others.

use crate::store::auth::{Auth, Loss};
use crate::store::watch::index::RangeIndex;
use raft_kv_protocol::api::{Caller, KeyRange, Name};
use std::collections::{BTreeMap, BTreeSet};

/// The watches of each user by their keys, and the state in which all of them were permitted.
#[derive(Clone, Debug)]
pub(super) struct Permits<T> {
    /// Each index comes with the number of its watches.
    by_user: BTreeMap<Name, (RangeIndex<T>, usize)>,
    checked: Auth,
}

/// The watches whose permissions must be checked again.
pub(super) enum Doubted<T> {
    All,
    Some(BTreeSet<T>),
}

impl<T> Default for Permits<T> {
    fn default() -> Self {
        Self { by_user: BTreeMap::new(), checked: Auth::default() }
    }
}

impl<T: Copy + Ord> Permits<T> {
    /// Adds a watch that the state of the latest [update](Permits::update) permits.
    pub(super) fn insert(&mut self, caller: &Caller, keys: &KeyRange, watch: T) {
        let Some(name) = caller.name() else { return };
        let (index, count) = self.by_user.entry(name.clone()).or_default();
        index.insert(keys, watch);
        *count += 1;
    }

    pub(super) fn remove(&mut self, caller: &Caller, keys: &KeyRange, watch: T) {
        let Some(name) = caller.name() else { return };
        let (index, count) = self.by_user.get_mut(name).expect("every watch was inserted");
        index.remove(keys, watch);
        *count -= 1;
        if *count == 0 {
            self.by_user.remove(name);
        }
    }

    /// Moves on to the state `auth`. The caller must remove the watches that this does not permit.
    ///
    /// For a role that has lost keys, it looks up each user who has watches.
    pub(super) fn update(&mut self, auth: &Auth) -> Doubted<T> {
        let mut doubted = BTreeSet::new();
        if auth.generation() == self.checked.generation() {
            return Doubted::Some(doubted);
        }
        let older = std::mem::replace(&mut self.checked, auth.clone());
        let mut doubt = |(index, _): &mut (RangeIndex<T>, _), keys: &KeyRange| {
            index.for_each_overlapping(keys, |watch| _ = doubted.insert(watch));
        };
        for loss in auth.losses_since(&older) {
            match loss {
                Loss::Everyone => return Doubted::All,
                Loss::User(name, keys) => {
                    self.by_user.get_mut(&name).into_iter().for_each(|own| doubt(own, &keys));
                }
                Loss::Role(role, keys) => {
                    let users = self.by_user.iter_mut();
                    let holders = users.filter(|(user, _)| auth.has_role(user, &role));
                    holders.for_each(|(_, own)| doubt(own, &keys));
                }
            }
        }
        Doubted::Some(doubted)
    }
}
