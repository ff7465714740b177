//! Checks the form of a transaction, independently of any state.

use crate::api::range::{KeyRange, Range};
use crate::api::txn::{
    DEPTH_MAX, Delete, ELEMENTS_MAX, OVERLAP_MAX, Op, Put, TXNS_MAX, Target, Txn,
};
use crate::bytes::Bytes;
use crate::error::Error;

impl Txn {
    /// Checks the form of both branches, independently of any state and of any node's limits.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyOperations`], [`Error::Invalid`] for an empty key, and
    /// [`Error::DuplicateKey`] if an execution could put a key twice, or put and delete it.
    pub fn validate(&self) -> Result<(), Error> {
        let mut elements = 0;
        self.check_shape(0, &mut 0, &mut elements)?;
        // The other flaws take at least two comparisons or operations.
        if elements < 2 {
            return Ok(());
        }
        let mut scans = Vec::new();
        self.collect_scans(&mut scans);
        if scans.len() > OVERLAP_MAX && overlap(&scans) > OVERLAP_MAX {
            return Err(Error::TooManyOperations);
        }
        if self.success.len() > 1 || self.failure.len() > 1 || self.has_nested() {
            collect_writes(&self.success, &mut Writes::default())?;
            collect_writes(&self.failure, &mut Writes::default())?;
        }
        Ok(())
    }

    /// Adds the ranges of all comparisons and deletes that can cover more than one key.
    fn collect_scans<'a>(&'a self, scans: &mut Vec<&'a KeyRange>) {
        let is_scan = |keys: &KeyRange| !matches!(keys, KeyRange::Key(_)) && !keys.is_empty();
        scans.extend(self.compare.iter().map(|compare| &compare.keys).filter(|keys| is_scan(keys)));
        for op in self.operations() {
            match op {
                Op::Delete(delete) if is_scan(&delete.keys) => scans.push(&delete.keys),
                Op::Txn(nested) => nested.collect_scans(scans),
                Op::Range(_) | Op::Put(_) | Op::Delete(_) | Op::Claim { .. } => {}
            }
        }
    }

    fn check_shape(
        &self,
        depth: usize,
        txns: &mut usize,
        elements: &mut usize,
    ) -> Result<(), Error> {
        *elements += self.compare.len() + self.success.len() + self.failure.len();
        *txns += 1;
        if *elements > ELEMENTS_MAX || depth > DEPTH_MAX || *txns > TXNS_MAX {
            return Err(Error::TooManyOperations);
        }
        self.compare.iter().try_for_each(|compare| match (&compare.keys, &compare.target) {
            (KeyRange::Key(key), _) => check_key(key),
            (_, Target::AbsentSince(_)) => Err(Error::Invalid {
                reason: "absent_since applies to a single key, and not to a range".to_owned(),
            }),
            _ => Ok(()),
        })?;
        self.operations().try_for_each(|op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) => check_keys(keys),
            Op::Put(Put { key, .. }) | Op::Claim { key, .. } => check_key(key),
            Op::Txn(nested) => nested.check_shape(depth + 1, txns, elements),
        })
    }
}

/// The largest number of `ranges` that cover one key. None of them may be empty.
fn overlap(ranges: &[&KeyRange]) -> usize {
    let mut starts: Vec<&Bytes> = ranges.iter().map(|keys| keys.start()).collect();
    let mut ends: Vec<Bytes> = ranges.iter().filter_map(|keys| keys.end()).collect();
    starts.sort_unstable();
    ends.sort_unstable();
    let ended_before = |start: &Bytes| ends.partition_point(|end| end <= start);
    (1..).zip(starts).map(|(started, start)| started - ended_before(start)).max().unwrap_or(0)
}

/// Rejects the empty key.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::Invalid { reason: "the key is empty; use a non-empty key".to_owned() });
    }
    Ok(())
}

/// Rejects a range that is exactly the empty key.
pub(crate) fn check_keys(keys: &KeyRange) -> Result<(), Error> {
    if let KeyRange::Key(key) = keys { check_key(key) } else { Ok(()) }
}

/// The keys that some operations may write.
#[derive(Default)]
struct Writes<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

/// Adds what `branch` may write to `all`, and fails if two of its operations conflict. The two
/// branches of one nested transaction never conflict, because only one is executed.
fn collect_writes<'a>(branch: &'a [Op], all: &mut Writes<'a>) -> Result<(), Error> {
    // Each put and delete, with the index of the operation in `branch` that contains it.
    let mut puts = Vec::new();
    let mut deletes = Vec::new();
    for (owner, op) in branch.iter().enumerate() {
        match op {
            Op::Range(_) | Op::Claim { .. } => {}
            Op::Put(put) => puts.push((&put.key[..], owner)),
            Op::Delete(delete) => deletes.push((&delete.keys, owner)),
            Op::Txn(nested) => {
                let mut writes = Writes::default();
                collect_writes(&nested.success, &mut writes)?;
                collect_writes(&nested.failure, &mut writes)?;
                puts.extend(writes.puts.into_iter().map(|key| (key, owner)));
                deletes.extend(writes.deletes.into_iter().map(|keys| (keys, owner)));
            }
        }
    }
    // The stable sort only merges the puts of nested transactions, which are sorted already.
    puts.sort();
    puts.dedup();
    if puts.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(Error::DuplicateKey);
    }
    // Runs of adjacent puts with one owner, so that a delete can skip its own puts in one step.
    let runs: Vec<_> = puts.chunk_by(|a, b| a.1 == b.1).collect();
    for (keys, owner) in &deletes {
        let start = &keys.start()[..];
        let first = runs.partition_point(|run| run[run.len() - 1].0 < start);
        let foreign_run = runs[first..].iter().find(|run| run[0].1 != *owner);
        let nearest = foreign_run.map(|run| run[run.partition_point(|put| put.0 < start)].0);
        if nearest.is_some_and(|key| keys.contains(key)) {
            return Err(Error::DuplicateKey);
        }
    }
    all.puts.extend(puts.into_iter().map(|(key, _)| key));
    all.deletes.extend(deletes.into_iter().map(|(keys, _)| keys));
    Ok(())
}
