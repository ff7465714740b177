//! The description of one run.

/// All that decides a run of a given lab.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Chooses the steps.
    pub seed: u64,
    /// Chooses the timing, together with the seed.
    pub variant: u64,
    /// The steps to take, if not all.
    pub steps: Option<Vec<u32>>,
    /// The simulated time at which to stop early.
    pub stop_ms: Option<u64>,
}
