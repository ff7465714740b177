//! The topic on which a seed spends its load and its faults.
//!
//! A bug often needs several rare events in a row. Seeds that each do a little of everything almost
//! never have those, so each seed makes the events of one topic frequent.

use crate::options::{Fault, Options};
use crate::random::{Purpose, Random};
use std::fmt;
use std::time::Duration;

/// The topic of a seed. Everything else can still occur in it, but less often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Members are added, replaced and removed all the time, and leaders fail in between.
    Membership,
    /// Transactions, ranges, watches, compaction and permissions, with requests of every shape.
    Store,
    /// Leases, locks and elections, with failovers right after their acknowledgements.
    Coordination,
    /// Crashes, snapshots, and corrupt or lost disks.
    Recovery,
    /// Nodes run the core's links over connections that stall and break.
    Links,
}

impl Focus {
    /// Every focus. Consecutive seeds take them in turn.
    pub const ALL: [Self; 5] =
        [Self::Membership, Self::Store, Self::Coordination, Self::Recovery, Self::Links];

    /// The focus of [`Options::swarm`] with this seed.
    pub fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    /// Draws the number of initial members and of spares.
    pub(super) fn cluster_size(self, random: &mut Random) -> (u64, u64) {
        let (nodes, spares): (&[u64], &[u64]) = match self {
            Self::Membership => (&[1, 2, 3, 3, 3, 4, 4, 5], &[1, 2, 2, 3]),
            Self::Store | Self::Coordination => (&[1, 2, 3, 3, 3, 3, 3, 5], &[0, 0, 0, 1]),
            Self::Recovery => (&[1, 2, 3, 3, 3, 4, 5, 5, 5, 6, 7], &[0, 0, 0, 1, 2]),
            Self::Links => (&[2, 3, 3, 3, 4, 5], &[0, 0, 1]),
        };
        (random.pick(nodes), random.pick(spares))
    }

    /// The planned faults that the focus makes frequent.
    fn faults(self) -> &'static [Fault] {
        use Fault as F;
        match self {
            Self::Membership => &[F::Members, F::Transfer, F::Split, F::Wipe, F::OldMessages],
            Self::Store => &[F::Crash, F::Split, F::Pause],
            Self::Coordination => &[F::PauseLeader, F::IsolateLeader, F::Transfer, F::SlowDisk],
            Self::Recovery => &[
                F::Crash,
                F::CrashAll,
                F::Storm,
                F::FailSync,
                F::FullDisk,
                F::Wipe,
                F::Corruption,
                F::RestoreBackup,
            ],
            Self::Links => &[F::Cut, F::Mesh, F::Loss, F::Crash, F::DeafenLeader],
        }
    }
}

impl fmt::Display for Focus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Membership => "membership",
            Self::Store => "store",
            Self::Coordination => "coordination",
            Self::Recovery => "recovery",
            Self::Links => "links",
        })
    }
}

impl Options {
    /// Concentrates the faults on `focus`.
    pub(super) fn with_focused_faults(mut self, focus: Focus) -> Self {
        let random = &mut Random::new(self.seed, Purpose::FocusOptions);
        let Some(faults) = &mut self.faults else { return self };
        let unit = self.timing.election_timeout_max;
        for fault in focus.faults() {
            faults.weights[*fault as usize] += random.pick(&[0, 4, 8]);
        }
        // Changes and requests need a working cluster, so most of these seeds have few outages.
        if !matches!(focus, Focus::Recovery | Focus::Links) && random.chance(750_000) {
            faults.interval_max = unit * random.pick(&[6, 15]);
            faults.duration_max = faults.duration_max.min(unit * 3);
            self.network.loss_ppm = self.network.loss_ppm.min(20_000);
            self.load_max = self.load_max.min(unit);
        }
        let (often, seldom) = ([None, Some(15), Some(30), Some(60)], [None, None, None, Some(60)]);
        let (acknowledgements, transitions) = match focus {
            Focus::Membership => (often, [Some(15), Some(30), Some(60), Some(60)]),
            Focus::Store | Focus::Coordination => (often, seldom),
            Focus::Recovery => (often, [None, Some(4), Some(8), Some(30)]),
            Focus::Links => (seldom, seldom),
        };
        let targeted = &mut faults.targeted;
        targeted.acknowledgement_interval = random.pick(&acknowledgements).map(|it| unit * it);
        targeted.transition_interval = random.pick(&transitions).map(|it| unit * it);
        match focus {
            Focus::Membership => targeted.change_interval = Some(unit / random.pick(&[1, 2, 4])),
            // The other seeds keep a network that reorders and duplicates, which is harder on Raft.
            Focus::Links => {
                let network = &mut self.network;
                (network.has_connections, network.no_duplicates) = (true, true);
                (network.duplicate_ppm, network.kib_time) = (0, Duration::ZERO);
                // On a connection, a straggler delays all that follows it.
                network.straggler_ppm /= 10;
            }
            Focus::Store | Focus::Coordination | Focus::Recovery => {}
        }
        self.has_upgrade = random.chance(150_000);
        self
    }
}
