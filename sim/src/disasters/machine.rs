//! One machine: its data directory, and the process that runs on it.

use raft_kv_core::archive::Lineage;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::fencing::{Fence, Local, Standing, Succession};
use raft_kv_core::id::{ClusterId, EntryId, Incarnation, Index, NodeId};
use raft_kv_core::raft::{
    Config, Configuration, Durable, Envelope, HardState, Input, Member, Payload, Raft, SnapshotMeta,
};
use raft_kv_core::time::{ClusterTime, Instant, UnixTime};
use std::time::Duration;

/// The address of the machine with this index.
pub(super) fn address(index: usize) -> String {
    format!("db{}", index + 1)
}

/// The inverse of [`address`].
pub(super) fn index_of(address: &str) -> usize {
    address["db".len()..].parse::<usize>().expect("it is the address of a machine") - 1
}

/// What a restore needs of a backup. The keys do not matter here.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) cluster: ClusterId,
    pub(super) lineage: Lineage,
    pub(super) configuration: Configuration,
    pub(super) last: EntryId,
}

/// A data directory.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) succession: Option<Succession>,
    /// Whether the node has stopped for good.
    pub(super) is_marked: bool,
    /// How many recoveries had taken place when its cluster was created. Only the checks know this.
    pub(super) generation: u32,
    incarnation: Incarnation,
    initial_members: Vec<Member>,
    is_restored: bool,
    durable: Durable,
}

/// A running node.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) raft: Raft,
    pub(super) fence: Fence,
    pub(super) next_round: Instant,
    /// The write that this leader has yet to acknowledge.
    pub(super) proposed: Option<EntryId>,
}

#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) directory: Option<Directory>,
    pub(super) process: Option<Process>,
    /// Whether a node was ever installed on it.
    pub(super) is_used: bool,
}

impl Directory {
    /// An empty directory. Its node waits to be added, unless it has `initial_members`.
    pub(super) fn empty(
        cluster: ClusterId,
        node: NodeId,
        incarnation: Incarnation,
        initial_members: Vec<Member>,
        generation: u32,
    ) -> Self {
        Self {
            cluster,
            node,
            succession: None,
            is_marked: false,
            generation,
            incarnation,
            initial_members,
            is_restored: false,
            durable: Durable::default(),
        }
    }

    /// Whether the node is an initial member of a cluster that began empty.
    pub(super) fn is_bootstrapped(&self) -> bool {
        !self.initial_members.is_empty()
    }

    /// The latest configuration on the disk.
    fn configuration(&self) -> Option<&Configuration> {
        let newest = self.durable.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Noop | Payload::Command(_) => None,
        });
        newest.or_else(|| self.durable.snapshot.as_ref().map(|meta| &meta.configuration))
    }
}

impl Machine {
    pub(super) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn wipe(&mut self) {
        self.directory = None;
    }

    /// Starts the node, unless its directory is missing or marked.
    pub(super) fn start(&mut self, index: usize, now: Instant, seed: u64) {
        let Some(directory) = self.directory.as_ref().filter(|own| !own.is_marked) else { return };
        let members = directory.initial_members.clone();
        let mut config = Config::new(directory.node, directory.incarnation, members, seed);
        config.is_restored = directory.is_restored;
        config.bootstrap_delay = Some(Duration::from_millis(100));
        let raft =
            Raft::restore(config, directory.durable.clone(), now).expect("the disk is intact");
        let local = Local {
            cluster: directory.cluster,
            node: directory.node,
            address: address(index),
            is_bootstrapped: directory.is_bootstrapped(),
        };
        let fence = Fence::new(local, directory.succession.clone());
        self.process = Some(Process { raft, fence, next_round: now, proposed: None });
    }

    /// Executes Raft's outputs, and returns its messages.
    pub(super) fn settle(&mut self, now: Instant) -> Vec<Envelope> {
        let mut messages = Vec::new();
        let (Some(Process { raft, .. }), Some(directory)) =
            (&mut self.process, &mut self.directory)
        else {
            return messages;
        };
        while let Some(output) = raft.output() {
            messages.extend(output.messages);
            if let Some(write) = output.write {
                directory.durable.apply(&write).expect("the write continues the log");
                raft.step(now, Input::Persisted(write.seq));
            }
            if let Some(last) = output.load {
                raft.step(now, Input::Loaded(last));
            }
            for request in output.chunks {
                let data = Bytes::copy_from_slice(b"state");
                raft.step(now, Input::Chunk { request, data, done: true });
            }
        }
        messages
    }

    /// A backup of the directory, with the whole log. `None` if it has no configuration.
    pub(super) fn export(&self) -> Option<Backup> {
        let directory = self.directory.as_ref()?;
        let configuration = directory.configuration()?.clone();
        let cluster = configuration.cluster_incarnation;
        let ancestor = directory.succession.as_ref().map(|own| own.source.first_cluster);
        let Durable { snapshot, entries, .. } = &directory.durable;
        let base = snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let last = entries.last().map_or(base, |entry| EntryId {
            term: entry.term,
            index: Index(base.index.0 + entries.len() as u64),
        });
        let lineage = Lineage { cluster, first_cluster: ancestor.unwrap_or(cluster) };
        Some(Backup { cluster: directory.cluster, lineage, configuration, last })
    }

    /// The directory that a restore of `backup` puts in the place of this machine's.
    pub(super) fn restored(
        &self,
        index: usize,
        backup: &Backup,
        members: &[Member],
        cluster: ClusterId,
        incarnation: Incarnation,
        now: Instant,
    ) -> Directory {
        let addresses = members.iter().map(|member| member.address.clone()).collect();
        let mut succession =
            Succession::new(UnixTime(now.0), addresses, backup.lineage, &backup.configuration);
        succession.add_predecessor(backup.cluster);
        if let Some(old) = &self.directory {
            let incarnation = old.configuration().map(|own| own.cluster_incarnation);
            succession.replace(
                old.cluster,
                incarnation.unwrap_or_default(),
                old.succession.as_ref(),
            );
        }
        let configuration = Configuration::initial(members);
        let node = configuration.member_at(&address(index)).expect("the machine is a member").id;
        let durable = Durable {
            hard_state: HardState { term: backup.last.term, vote: None },
            snapshot: Some(SnapshotMeta { last: backup.last, time: ClusterTime(0), configuration }),
            commit: backup.last.index,
            ..Durable::default()
        };
        Directory {
            succession: Some(succession),
            is_restored: true,
            durable,
            ..Directory::empty(cluster, node, incarnation, Vec::new(), 0)
        }
    }
}

impl Process {
    /// The fence, with what it must know of Raft.
    pub(super) fn fence(&mut self) -> (&mut Fence, Standing<'_>) {
        let raft = &self.raft;
        let standing = Standing {
            configuration: raft.configuration(),
            is_committed: raft.inspect().configuration_index() <= raft.commit_index(),
            has_data: raft.log().last().index > Index(0),
            has_leader: raft.leader().is_some(),
        };
        (&mut self.fence, standing)
    }
}
