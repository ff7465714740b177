//! Locks and elections. They use etcd's keys, so they exclude etcd's own recipes too.
//!
//! Each contender attaches the key `NAME/LEASE` to its lease. The keys form a queue in the order of
//! their creation, and the first one holds the lock. Every other contender watches the key just
//! before its own, so a release wakes one waiter. An election is a lock whose keys have values.
//!
//! A call and its retry have the same lease, and so the same key. The first call may still be
//! running, perhaps at another node, when the retry is told that it holds the lock. Each call
//! therefore [claims](Op::Claim) the key, and later changes or deletes it only if the claim is
//! still its own. An abandoned call thus cannot undo a later one.

use crate::api::{
    Compare, Delete, Item, KeyChange, KeyRange, Op, OpResult, Put, Range, RangeResult, Read,
    Relation, RevisionBounds, SortBy, Target, Txn, TxnResult, Watch, Write,
};
use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::{ClaimId, LeaseId, Revision};
use crate::request::{Reply, Request};

/// Set in the claims of [`Acquire`]. Those of [`Release`] are log indexes, which are lower.
const ACQUIRE_BIT: u64 = 1 << 63;

/// How often a release starts over, because a Lock call has claimed the key between its writes.
const RELEASE_ROUNDS_MAX: u32 = 8;

/// What follows the lock's name in a contender's key. etcd formats the ID as a signed number.
fn suffix(lease: LeaseId) -> String {
    let signed = lease.0.cast_signed();
    format!("/{}{:x}", if signed < 0 { "-" } else { "" }, signed.unsigned_abs())
}

/// Whether `item` has the form of a contender's key: it is named after its own lease.
pub fn is_contender(item: &Item) -> bool {
    item.lease.is_some_and(|lease| item.key.ends_with(suffix(lease).as_bytes()))
}

/// A sequence of calls and waits. Its driver stops advancing it as soon as its caller has gone.
pub trait Recipe {
    /// The result.
    type Output;

    /// Returns the next step. `reply` is the result of the previous step if that was a call, and
    /// `None` at the start and after a wait. A failed call ends the recipe.
    ///
    /// # Errors
    ///
    /// If the reply does not fit the call, or other calls with the same key keep interfering.
    fn advance(&mut self, reply: Option<Reply>) -> Result<Step<Self::Output>, Error>;
}

/// What the driver of a [`Recipe`] does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// Execute this request as a [`Call`](super::Call).
    Call(Request),
    /// Wait until one of these watches delivers a change or is compacted. The first is on the key
    /// that the recipe expects to be deleted. Advancing early is harmless.
    Wait(Vec<Watch>),
    /// The recipe has finished.
    Done(T),
}

/// A contender's place in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The contender's key.
    pub key: Bytes,
    /// The key's `create_revision`. It is the fencing token: every later holder has a higher one.
    pub token: Revision,
}

impl Place {
    /// A comparison that holds until the key is deleted. It fences a transaction in the store.
    pub fn guard(&self) -> Compare {
        equals(&self.key, Target::CreateRevision(self.token.0.cast_signed()))
    }

    /// A transaction that publishes a new value, and succeeds if the key still exists.
    pub fn proclaim(&self, value: Bytes, lease: Option<LeaseId>) -> Txn {
        when(self.guard(), Op::Put(Put { lease, ..Put::new(self.key.clone(), value) }))
    }
}

/// A lock that has been acquired, or the leadership of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The holder's place.
    pub place: Place,
    /// The store's revision when the call joined the queue.
    pub joined_at: Revision,
    /// A revision at which the key was first in the queue.
    pub revision: Revision,
}

/// Joins a queue, and waits until the contender is first.
///
/// If its key is deleted meanwhile, it joins again: an abandoned call that arrived late may have
/// adopted and withdrawn the key. That fails with [`Error::LeaseNotFound`] if the lease has ended.
#[derive(Clone, Debug)]
pub struct Acquire {
    queue: KeyRange,
    key: Bytes,
    lease: LeaseId,
    value: Option<Bytes>,
    /// The call's claim if it has created the key.
    as_creator: ClaimId,
    /// Its claim if it has adopted the key of an earlier call.
    as_adopter: ClaimId,
    stage: Stage,
    /// The key's `create_revision` and [`Held::joined_at`], once they are known.
    joined: Option<(Revision, Revision)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Joining,
    Proclaiming,
    Waiting,
}

impl Acquire {
    /// Prepares a call for the lock or election `name`. Without a `value`, an existing key keeps
    /// its own. The lower 62 bits of `unique` must differ from those of every other call.
    pub fn new(name: &[u8], lease: LeaseId, value: Option<Bytes>, unique: u64) -> Self {
        Self {
            queue: queue(name),
            key: [name, suffix(lease).as_bytes()].concat().into(),
            lease,
            value,
            as_creator: ClaimId(ACQUIRE_BIT | unique << 1),
            as_adopter: ClaimId(ACQUIRE_BIT | unique << 1 | 1),
            stage: Stage::Joining,
            joined: None,
        }
    }

    /// The contender's key.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Whether the contender has been in the queue.
    pub fn has_joined(&self) -> bool {
        self.joined.is_some()
    }

    /// The write that leaves the queue, for a call that has failed or whose caller has gone without
    /// the result. Otherwise the key would block the queue for as long as its lease is renewed.
    ///
    /// It is safe however late it arrives. To be effective, it must follow any write in flight.
    pub fn withdrawal(&self) -> Request {
        let mut txn = when(equals(&self.key, Target::Claim(self.as_creator)), delete(&self.key));
        if let Some((token, _)) = self.joined {
            // An adopted key that is first stays, because an earlier call may hold the lock.
            let target = Target::CreateRevision(token.prev().0.cast_signed());
            let is_first =
                Compare { keys: self.queue.clone(), relation: Relation::Greater, target };
            let failure = vec![delete(&self.key)];
            let unless_first = Op::Txn(Txn { compare: vec![is_first], failure, ..Txn::default() });
            txn.failure.push(Op::Txn(when(self.is_adopter(), unless_first)));
        }
        txn.into()
    }

    fn is_adopter(&self) -> Compare {
        equals(&self.key, Target::Claim(self.as_adopter))
    }

    fn put(&self) -> Op {
        let put = Put::new(self.key.clone(), self.value.clone().unwrap_or_default());
        Op::Put(Put { lease: Some(self.lease), ..put })
    }

    /// Creates or adopts the key, and reads it and the first key.
    fn join(&mut self) -> Step<Held> {
        self.stage = Stage::Joining;
        let claim = |id| Op::Claim { key: self.key.clone(), id };
        let own = Op::Range(Range::new(KeyRange::Key(self.key.clone())));
        let first = Op::Range(Range { keys_only: true, ..first(self.queue.clone()) });
        let txn = Txn {
            compare: vec![equals(&self.key, Target::CreateRevision(0))],
            success: vec![self.put(), claim(self.as_creator), own.clone(), first.clone()],
            failure: vec![claim(self.as_adopter), own, first],
        };
        Step::Call(txn.into())
    }

    fn on_joined(&mut self, mut result: TxnResult) -> Result<Step<Held>, Error> {
        let first = pop_item(&mut result);
        let own = pop_item(&mut result).ok_or(Error::NotFound)?;
        let (place, revision) = (self.place(own.create_revision), result.revision);
        self.joined = Some((place.token, revision));
        if self.value.is_some() && own.value != self.value {
            self.stage = Stage::Proclaiming;
            let mut txn = when(self.is_adopter(), self.put());
            txn.success.push(Op::Claim { key: place.key, id: self.as_adopter });
            return Ok(Step::Call(txn.into()));
        }
        if first.is_some_and(|first| first.create_revision == place.token) {
            return Ok(Step::Done(Held { place, joined_at: revision, revision }));
        }
        Ok(self.read_predecessor(place.token))
    }

    fn read_predecessor(&mut self, token: Revision) -> Step<Held> {
        self.stage = Stage::Waiting;
        let create_revision = RevisionBounds { min: Revision(0), max: Some(token.prev()) };
        let oldest = first(self.queue.clone());
        let nearest = Range { descending: true, keys_only: true, create_revision, ..oldest };
        Step::Call(when(self.place(token).guard(), Op::Range(nearest)).into())
    }

    fn place(&self, token: Revision) -> Place {
        Place { key: self.key.clone(), token }
    }
}

impl Recipe for Acquire {
    type Output = Held;

    fn advance(&mut self, reply: Option<Reply>) -> Result<Step<Held>, Error> {
        let result = reply.map(TxnResult::try_from).transpose()?;
        let Some((token, joined_at)) = self.joined.filter(|_| self.stage != Stage::Joining) else {
            return match result {
                Some(result) => self.on_joined(result),
                None => Ok(self.join()),
            };
        };
        match (self.stage, result) {
            (_, Some(TxnResult { succeeded: false, .. })) => Ok(self.join()),
            (Stage::Waiting, Some(mut result)) => {
                let (place, revision) = (self.place(token), result.revision);
                Ok(match pop_item(&mut result) {
                    Some(predecessor) => wait_for_delete([predecessor.key, place.key], revision),
                    None => Step::Done(Held { place, joined_at, revision }),
                })
            }
            _ => Ok(self.read_predecessor(token)),
        }
    }
}

/// Releases a lock, or resigns from an election. The result is the store's revision after that.
///
/// A single delete could be delayed until its caller has given up and acquired the lock again. The
/// first write therefore marks the key, by claiming it with the write's log index. The second
/// deletes it if it still has a mark that is no later. Concurrent releases share the earliest mark.
#[derive(Clone, Debug)]
pub struct Release {
    key: Bytes,
    /// These hold while there is something to release.
    exists: Vec<Compare>,
    rounds: u32,
    is_deleting: bool,
}

impl Release {
    /// Prepares the release of `key`, provided that it was created at `token` if that is given.
    pub fn new(key: Bytes, token: Option<Revision>) -> Self {
        let mut exists = vec![compare(&key, Relation::Greater, Target::Version(0))];
        exists.extend(token.map(|token| Place { key: key.clone(), token }.guard()));
        Self { key, exists, rounds: 0, is_deleting: false }
    }

    fn is_marked_before(&self, index: u64) -> Vec<Compare> {
        let claim = |relation, id| compare(&self.key, relation, Target::Claim(ClaimId(id)));
        vec![claim(Relation::Greater, 0), claim(Relation::Less, index)]
    }
}

impl Recipe for Release {
    type Output = Revision;

    fn advance(&mut self, reply: Option<Reply>) -> Result<Step<Revision>, Error> {
        let txn = match (reply.map(TxnResult::try_from).transpose()?, self.is_deleting) {
            (Some(TxnResult { succeeded: false, revision, .. }), false)
            | (Some(TxnResult { succeeded: true, revision, .. }), true) => {
                return Ok(Step::Done(revision));
            }
            (Some(marked), false) => {
                // A key that is created later belongs to a later call.
                let later = Target::CreateRevision(marked.revision.next().0.cast_signed());
                self.exists.push(compare(&self.key, Relation::Less, later));
                self.is_deleting = true;
                let index = marked.receipt.ok_or(Error::OutcomeUnknown)?.index;
                Txn { compare: self.is_marked_before(index.next().0), ..delete(&self.key).into() }
            }
            _ if self.rounds == RELEASE_ROUNDS_MAX => return Err(Error::OutcomeUnknown),
            _ => {
                (self.rounds, self.is_deleting) = (self.rounds + 1, false);
                let failure = vec![Op::Claim { key: self.key.clone(), id: ClaimId(0) }];
                let mark =
                    Txn { compare: self.is_marked_before(ACQUIRE_BIT), failure, ..Txn::default() };
                Txn { compare: self.exists.clone(), ..Op::Txn(mark).into() }
            }
        };
        Ok(Step::Call(Write::Txn(txn).into()))
    }
}

/// Waits until the key of a place has been deleted.
#[derive(Clone, Debug)]
pub struct AwaitLoss(pub Place);

impl Recipe for AwaitLoss {
    type Output = ();

    fn advance(&mut self, reply: Option<Reply>) -> Result<Step<()>, Error> {
        Ok(match reply.map(TxnResult::try_from).transpose()? {
            None => Step::Call(Txn { compare: vec![self.0.guard()], ..Txn::default() }.into()),
            Some(result) if result.succeeded => {
                wait_for_delete([self.0.key.clone()], result.revision)
            }
            Some(_) => Step::Done(()),
        })
    }
}

/// Follows one leader of an election: the current one or, if there is none, the next.
#[derive(Clone, Debug)]
pub struct Tenure {
    leader: Option<Bytes>,
}

/// What a change means for a [`Tenure`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The leader was elected with this item, or has proclaimed it.
    Leader(Item),
    /// The leader is gone. Read the next one, as after a compaction of the watch.
    Ended,
}

impl Tenure {
    /// Reads the leader of the election `name`, as a range with at most one item.
    pub fn read(name: &[u8]) -> Request {
        Read::Range(first(queue(name))).into()
    }

    /// Continues from the `result` of [`Tenure::read`]. Also returns the watch to follow.
    pub fn new(name: &[u8], result: &RangeResult) -> (Self, Watch) {
        let leader = result.items.first().map(|item| item.key.clone());
        let keys = leader.clone().map_or_else(|| queue(name), KeyRange::Key);
        (Self { leader }, watch_after(keys, result.revision))
    }

    /// Interprets the watch's next change. Returns `None` if it concerns another contender.
    pub fn on_change(&mut self, KeyChange { item, .. }: &KeyChange) -> Option<Observation> {
        // The first key in an empty queue is the leader.
        let is_leader = *self.leader.get_or_insert_with(|| item.key.clone()) == item.key;
        is_leader.then(|| match item.value {
            Some(_) => Observation::Leader(item.clone()),
            None => Observation::Ended,
        })
    }
}

fn queue(name: &[u8]) -> KeyRange {
    KeyRange::Prefix([name, b"/"].concat().into())
}

fn first(queue: KeyRange) -> Range {
    Range { limit: Some(1), sort_by: SortBy::CreateRevision, ..Range::new(queue) }
}

fn equals(key: &Bytes, target: Target) -> Compare {
    compare(key, Relation::Equal, target)
}

fn compare(key: &Bytes, relation: Relation, target: Target) -> Compare {
    Compare { keys: KeyRange::Key(key.clone()), relation, target }
}

fn when(compare: Compare, op: Op) -> Txn {
    Txn { compare: vec![compare], ..op.into() }
}

fn delete(key: &Bytes) -> Op {
    Op::Delete(Delete { keys: KeyRange::Key(key.clone()), previous: false })
}

/// Removes the last result, which is that of a range, and returns its item.
fn pop_item(result: &mut TxnResult) -> Option<Item> {
    let OpResult::Range(mut range) = result.results.pop()? else { return None };
    range.items.pop()
}

/// Watches the changes to `keys` that a read at `revision` has not seen.
fn watch_after(keys: KeyRange, revision: Revision) -> Watch {
    Watch { from_revision: Some(revision.next()), ..Watch::new(keys) }
}

fn wait_for_delete<T, const N: usize>(keys: [Bytes; N], revision: Revision) -> Step<T> {
    let watch = |key| Watch { no_puts: true, ..watch_after(KeyRange::Key(key), revision) };
    Step::Wait(keys.map(watch).into())
}
