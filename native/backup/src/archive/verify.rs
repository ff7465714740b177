//! Replays a whole archive, and compares it with what the cluster had.

use crate::archive::Archive;
use crate::archive::catalog::{Chain, Timeline, TimelineSummary, describe};
use crate::archive::failure::Failure;
use crate::archive::listing::Scope;
use crate::error::BackupError;
use crate::progress::Progress;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::id::Index;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A hash reads every key. Recorded ones are skipped until this many keys have been paid for by
/// each replayed entry, so that hashing takes about as long as the replay.
const KEYS_PER_ENTRY: u64 = 16;

/// A store with fewer keys is compared with every recorded hash.
const KEYS_FREE: u64 = 10_000;

/// The result of verifying one timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// The timeline without its corrupt objects. Its faults include those and all differences.
    #[serde(flatten)]
    pub summary: TimelineSummary,
    /// How many states of the replay were compared with a hash of the cluster's state.
    pub hashes_compared: usize,
}

/// The comparisons of one pass over a timeline.
#[derive(Default)]
struct Comparisons {
    count: usize,
    differences: Vec<String>,
}

impl Comparisons {
    fn add(&mut self, replayed: u32, recorded: u32, what: impl FnOnce() -> String) {
        self.count += 1;
        if replayed != recorded {
            self.differences.push(format!("the replay differs from {}", what()));
        }
    }
}

impl Archive {
    /// Replays every period of all timelines, or of the one of this name, and loads every full
    /// backup. It needs as much memory and space as a [restore](Archive::restore).
    ///
    /// # Errors
    /// The archive cannot be read. Corruption is a part of the result instead.
    pub async fn verify(
        &self,
        timeline: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<Verified>, BackupError> {
        let (catalog, _) = self.existing_catalog(timeline, Scope::All).await?;
        let mut results = Vec::new();
        for mut timeline in catalog.timelines {
            let missing = timeline.missing();
            let Comparisons { count, differences } = loop {
                match self.compare_timeline(&timeline, progress).await {
                    Ok(comparisons) => break comparisons,
                    Err(failure) => self.recover(failure, &mut timeline).await?,
                }
            };
            let faults = [missing, timeline.faults().collect(), differences].concat();
            let summary = TimelineSummary { faults, ..timeline.summary() };
            results.push(Verified { summary, hashes_compared: count });
        }
        Ok(results)
    }

    async fn compare_timeline(
        &self,
        timeline: &Timeline,
        progress: &Progress,
    ) -> Result<Comparisons, Failure> {
        let mut comparisons = Comparisons::default();
        for chain in timeline.chains() {
            let replayed = self.compare_chain(timeline, &chain, &mut comparisons, progress).await?;
            let others = timeline.complete_fulls().filter(|full| !std::ptr::eq(*full, chain.full));
            for full in others {
                let Some(&Some(hash)) = replayed.get(&full.point.index) else { continue };
                let (_, snapshot) = self.load(full, progress).await?;
                let what = || format!("the full backup of {}", describe(full.point));
                comparisons.add(hash, snapshot.store.state_hash(0), what);
            }
        }
        Ok(comparisons)
    }

    /// Compares the replay of `chain` with the recorded hashes. Returns its hash at each full
    /// backup that it passes, which is loaded afterwards so that only one state is in memory.
    async fn compare_chain(
        &self,
        timeline: &Timeline,
        chain: &Chain<'_>,
        comparisons: &mut Comparisons,
        progress: &Progress,
    ) -> Result<BTreeMap<Index, Option<u32>>, Failure> {
        let mut at_fulls: BTreeMap<_, _> =
            timeline.complete_fulls().map(|full| (full.point.index, None)).collect();
        let (start, end) = (chain.full.point.index, chain.period().end.index);
        let recorded = timeline.hashes.range((start, 0)..=(end, u32::MAX));
        let mut recorded = recorded.map(|(hash, _)| *hash).peekable();
        let mut compared_at = start;
        let on_state = |Snapshot { meta, store }: &Snapshot| {
            let index = meta.last.index;
            if let Some(hash) = at_fulls.get_mut(&index) {
                *hash = Some(store.state_hash(0));
            }
            while let Some((_, hash)) = recorded.next_if(|(at, _)| *at == index) {
                let paid = KEYS_FREE + (index.0 - compared_at.0) * KEYS_PER_ENTRY;
                if paid >= store.len() as u64 || recorded.peek().is_none() {
                    let what = || format!("the cluster's state at revision {}", store.revision());
                    comparisons.add(store.state_hash(0), hash, what);
                    compared_at = index;
                }
            }
            ControlFlow::Continue(())
        };
        self.replay(chain, None, progress, on_state).await?;
        Ok(at_fulls)
    }
}
