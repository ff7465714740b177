//! Runs the nodes' jobs on disks that rot, and reports their saves.

use crate::checker::Check;
use crate::cluster::Sim;
use crate::cluster::fault_atlas::Loss;
use crate::disk::{Rot, with_rot};
use crate::sometimes::Point;
use raft_kv_core::error::Error;
use raft_kv_core::replica::{Effects, Input, Job, Replica, ValueInput};
use raft_kv_core::request::Wait;
use raft_kv_core::store::undo::MemoryDirectory;

/// A disk has at most this many rotten bytes at a time.
const ROT_MAX: usize = 3;

impl Sim {
    /// What a node's disk reads wrongly. It heals when the faults end, because the last copy of a
    /// value may have been hit.
    pub(super) fn rot_of(&self, index: usize) -> Rot {
        if self.is_recovering { Rot::new() } else { self.nodes[index].disk.rot.clone() }
    }

    /// Runs a job, perhaps after another byte of a value file has rotted.
    pub(super) fn run_job(&mut self, index: usize, job: Job) -> Check {
        if self.is_file_damaged() {
            self.add_rot(index);
        }
        let point = match job.kind() {
            "load" => Some(Point::ColdRead),
            "fill" => Some(Point::ColdWatch),
            "scrub" => Some(Point::ValuesScrubbed),
            "copy" => Some(Point::ValueCopied),
            _ => None,
        };
        point.into_iter().for_each(|point| self.coverage.sometimes.hit(point));
        let (node, none) = (&self.nodes[index], MemoryDirectory::new());
        let undo = node.undo.as_ref().map_or(&none, |(_, undo)| &undo.files);
        let result = with_rot(self.rot_of(index), || job.run(undo));
        self.deliver(node.id, Input::JobDone(result))
    }

    fn add_rot(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return };
        let files = Vec::from_iter(replica.store().saved_values().files());
        node.disk.rot.retain(|(file, _)| files.iter().any(|(number, _)| number == file));
        if !files.is_empty() && node.disk.rot.len() < ROT_MAX {
            let (number, file) = self.fetch_random.pick(&files);
            node.disk.rot.insert((number, self.fetch_random.below(file.length())));
            self.checker.on_rot(node.id);
        }
    }

    /// Starts a node without its data if it asks for that, unless the faults so far make that one
    /// too many. The node then waits until its disk heals.
    pub(super) fn refill_if_needed(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let has_peers = |it: &&Replica| it.raft().configuration().members.len() > 1;
        match node.replica().filter(has_peers).and_then(Replica::needs_refill) {
            Some(damage) if self.atlas().may_lose(index, Loss::Detected) => {
                self.crash(index)?;
                self.start_new_incarnation(index, &damage.to_string())
            }
            _ => Ok(()),
        }
    }

    /// Tells a node about the files of the snapshot that its disk has just stored, if any.
    pub(super) fn report_save(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (Some((last, files)), Some(replica)) = (node.disk.take_saved(), &mut node.replica)
        else {
            return;
        };
        let (store, sometimes) = (replica.store(), &mut self.coverage.sometimes);
        let is_gone = |file: &(u64, _)| files.files().all(|(number, _)| number != file.0);
        let mut gone = store.saved_values().files().filter(is_gone).peekable();
        sometimes.hit_if(gone.peek().is_some(), Point::ValueFileReplaced);
        let is_rotten = |(number, _)| node.disk.rot.iter().any(|(file, _)| *file == number);
        let is_repaired = gone.any(is_rotten) && replica.store_status().values.damaged_files > 0;
        sometimes.hit_if(is_repaired, Point::ValueFileRepaired);
        drop(gone);
        sometimes.hit_if(files.purged().0 > 0, Point::HistoryPurged);
        let input = Input::Values(ValueInput::Saved { last, files });
        if self.options.store().is_some() {
            node.receive(input);
        } else {
            // An input in the queue would change the runs that the page shows.
            replica.step(node.clock.read(self.now), input);
        }
    }

    /// Records the coverage points for the values in a node's `effects`, and for its waits.
    pub(super) fn note_values(&mut self, index: usize, effects: &Effects) {
        if let Some(replica) = self.nodes[index].replica().filter(|_| !effects.reply.is_empty()) {
            for (reason, waited_us) in Wait::ALL.into_iter().zip(replica.waits().waited_us) {
                let point = match reason {
                    Wait::Window => Point::WaitedForWindow,
                    Wait::Congestion => Point::WaitedForCongestion,
                    Wait::Pace => Point::WaitedForPace,
                    Wait::Save => Point::WaitedForSave,
                };
                self.coverage.sometimes.hit_if(waited_us > 0, point);
            }
        }
        let is_damaged = |it: &(_, _)| it.1 == Err(Error::Damaged);
        self.coverage.sometimes.hit_if(effects.reply.iter().any(is_damaged), Point::ValueDamaged);
    }
}
