//! Every case in which the simulator does not enforce one of its checks, and why.
//!
//! A bug can hide behind each of these, so the list should stay short. Code that waives a check
//! must do so through [`Exemption::applies_if`]; search for a variant to find its exact condition.

/// A reason to waive a check.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exemption {
    /// The simulator skips data loss and membership changes that Raft cannot survive, since they
    /// would fail the checks without a bug. `cluster/fault_atlas.rs` has the conditions.
    UnsurvivableFault,

    /// A leader may count an acknowledgement that it received in its own term, although the disk
    /// was wiped or rolled back after sending it. The leader cannot tell that from a loss just
    /// after the commit. A lost disk counts for nothing else.
    AcknowledgedBeforeLoss,
    /// A follower that has moved to a later term need not hold the entries that it acknowledged,
    /// because the later leader may have replaced them.
    FollowerInLaterTerm,
    /// A disk is assumed to hold any entry at an index that its snapshot covers. A snapshot keeps
    /// no terms, and its last entry is checked against the committed log.
    CoveredBySnapshot,
    /// A quorum of the configuration before a step is as good as one of the configuration after it.
    /// The checker does not see the order of events within a step.
    ConfigurationChangedInStep,
    /// A replica count may describe any configuration since the write, because the reply waits for
    /// its turn after the leader has counted (seed 30031916).
    ConfigurationChangedSinceCount,
    /// A follower that relays a response need not have applied its entry, and its replica count is
    /// not checked. The follower may lag behind the leader that produced the response.
    RelayedResponse,
    /// A follower whose disk is full, or that is receiving a snapshot, may acknowledge a forwarded
    /// write that its local reads do not see yet. It would otherwise keep the client waiting.
    FollowerCannotApply,
    /// The time at which a lease ends is not checked once a command has set a clock, because leases
    /// rely on a bound on clock drift.
    ClockSetByCommand,
    /// The times of a node's commands are not checked once it has been the sole voter with a wrong
    /// wall clock. No other clock could contradict that one.
    AloneWithWrongClock,
    /// An abandoned Unlock starts no further write once its client has called Lock again. Its node
    /// could not tell it from a new Unlock.
    UnlockAfterNextLock,
    /// A tick that ends as many leases as it may leaves the other expired ones to the next tick.
    FullTick,
    /// A restart of all nodes need not renew the leases if a delayed message of the old leader
    /// arrives afterwards. Its receiver cannot tell that from a restart of itself alone.
    LeaderHeardAfterBlackout,

    /// A leader may serve a read without a new confirmation while it holds a read lease. The lease
    /// is measured on the leader's clock; if that drifts too far, the read is reported as stale.
    ReadLease,
    /// The playground reports a read only if it is stale, not if it is merely unconfirmed, so that
    /// a lesson can show the harm that an injected bug does.
    UnconfirmedReadInPlayground,
    /// The playground accepts a history on which the linearizability search exceeds its budget,
    /// because the page must stay responsive.
    UndecidedHistoryInPlayground,

    /// A node whose log has no configuration may use an empty one, because a joining node does not
    /// know the initial members.
    JoiningNode,
    /// A leader that demoted itself may promote itself without catching up: it has the whole log.
    LeaderPromotesItself,
    /// CheckQuorum is not enforced while a configuration is uncommitted, because its new voters may
    /// have had no time to respond.
    CheckQuorumDuringChange,
    /// A node may wrongly report quorum loss if its configuration is outdated, or if it got a vote
    /// response from an incarnation that has since ended. No decision depends on the report.
    MisledQuorumLossReport,

    /// A log may outgrow its limit while the node cannot take a snapshot: its disk is full, or it
    /// has no snapshot yet and so may not have applied a configuration.
    CannotSnapshot,
    /// A write that was held back for a clone of the store may have commands although the disk has
    /// become full meanwhile. Raft has counted it as in flight all along, so the reserve covers it.
    HeldBeforeDiskWasFull,
    /// The in-flight window is not enforced for probes, which are sent while the match index is
    /// unknown, or for a follower that lost its data, whose progress is about to be reset.
    UnknownMatchIndex,

    /// The checker cannot read the values of a node that has started without one of its value
    /// files. Until the repair, it compares their checksums, and the responses of that node.
    UnopenedValueFile,

    /// A node that has failed permanently need not converge, and its final state is not checked.
    AbandonedNode,
    /// A node that reaches no other voter counts as isolated, and still takes calls. It asks only
    /// voters whether there is a leader elsewhere.
    NoVoterInReach,
    /// A run that lets a majority lose its data may end without a leader. Committed entries may be
    /// gone, so halting is the correct behaviour.
    HaltAfterQuorumLoss,
    /// A halted cluster need not report the loss if no intact voter's configuration reveals it.
    UndetectableQuorumLoss,
    /// A cluster gets a bounded number of further recovery periods while its slowest member is
    /// catching up, because replicating one entry per message can take long.
    SlowCatchUp,
    /// Stability is not checked if a heartbeat's round trip can exceed the election timeout,
    /// because nodes then cannot tell a slow leader from a dead one.
    SlowNetwork,
    /// Without pre-vote, stability is not checked: a node that misses heartbeats raises its term,
    /// and the leader has to step down (thesis §9.6).
    NoPreVote,
    /// Without pre-vote, a node that has missed its own removal can depose every leader (thesis
    /// §4.2.3). If the cluster has not recovered, the operator stops such nodes, and it gets one
    /// more recovery period (seed 82010620).
    RemovedNodeWithoutPreVote,
    /// Without CheckQuorum, a leader need not step down when no quorum responds.
    NoCheckQuorum,
    /// Unless both extensions are on, one partly connected node can block the cluster for good. A
    /// node that fails permanently then crashes, and no node falls sick.
    PartialFailureWithoutExtensions,
    /// The stability phase restarts, a bounded number of times, if an effect of the fault phase
    /// arrives during it: a delayed message, a leadership transfer or a detected stale directory.
    LateEffectOfFault,
}

impl Exemption {
    /// Returns `condition`. The call marks the place where a check is waived, and the compiler
    /// reports an exemption that is no longer used.
    pub(crate) fn applies_if(self, condition: bool) -> bool {
        condition
    }
}
