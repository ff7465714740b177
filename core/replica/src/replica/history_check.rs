//! Executes what the [check of a leader's history](crate::health::history_check) decides.

use crate::PeerBody;
use crate::Replica;
use crate::health::history_check::{Admission, Testimony, Verdict, Witness};
use crate::recall::Recall;
use raft_kv_consensus::{Hint, Hold, Message};
use raft_kv_protocol::id::{Incarnation, NodeId};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

impl Replica {
    pub(super) fn on_recalled(&mut self, recall: &Recall) {
        let nonce = Pcg32::seed_from_u64(self.state.config.seed.rotate_left(17)).next_u64();
        self.witness = Some(Witness::new(nonce, &recall.leaderships));
        self.state_checks.recall(recall.copied_from);
    }

    /// Notes new leaderships, and has them stored. This precedes Raft's output, so that a new
    /// leader's testimony arrives before its entries.
    pub(super) fn follow_history(&mut self) {
        let Some(witness) = &mut self.witness else { return };
        let has_become_leader = witness.poll(&self.state);
        if witness.take_change() | self.state_checks.take_change() {
            let leaderships = witness.leaderships();
            let copied_from = self.state_checks.copied_from();
            self.effects.recall = Some(Box::new(Recall { leaderships, copied_from }));
        }
        if has_become_leader {
            for member in Vec::from_iter(self.state.raft.configuration().members.keys().copied()) {
                self.testify(member, false);
            }
        }
    }

    pub(super) fn testify_on_link(&mut self, peer: NodeId) {
        if let Some(witness) = &mut self.witness {
            witness.on_linked(peer);
            self.follow_history();
            self.testify(peer, false);
        }
    }

    /// Whether Raft may get this message. If that is not known yet, asks its sender.
    pub(super) fn has_common_history(&mut self, from: NodeId, message: &Message) -> bool {
        let witness = self.witness.as_ref();
        let admission = witness.map(|witness| witness.admit(&self.state, from, message));
        match admission {
            None | Some(Admission::Accept) => true,
            Some(Admission::Drop) => false,
            Some(Admission::Ask) => {
                // No leader's history changes what the weightier holds say.
                if self.state.raft.inspect().hold() <= Some(Hold::LostWrites) {
                    self.testify(from, true);
                }
                false
            }
        }
    }

    pub(super) fn on_testimony(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        testimony: &Testimony,
    ) {
        self.follow_history();
        let Some(witness) = &mut self.witness else { return };
        let Verdict { hold, is_upheld, replies, questions } =
            witness.on_testimony(&self.state, (from, incarnation), testimony);
        if replies {
            self.testify(from, false);
        }
        for peer in questions {
            self.testify(peer, true);
        }
        let holds = self.state.raft.inspect().holds();
        match hold {
            Some(hold) if holds.contains(hold) => {}
            Some(Hold::LostWrites) => self.hint(Hint::LostWrites(from)),
            Some(hold) => self.hint(Hint::Hold(hold)),
            None if is_upheld && holds.contains(Hold::LostWrites) => {
                self.hint(Hint::Lift(Hold::LostWrites));
            }
            None => {}
        }
    }

    pub(super) fn raise_alarm(&mut self) {
        let alarm = self.witness.as_mut().and_then(|witness| witness.next_alarm(&self.state));
        if let Some((node, write)) = alarm
            && self.propose_own(write).is_ok()
            && let Some(witness) = &mut self.witness
        {
            witness.on_alarm_proposed(node);
        }
    }

    fn testify(&mut self, to: NodeId, is_question: bool) {
        if let Some(witness) = &self.witness
            && to != self.state.config.id
        {
            let testimony = witness.testimony(&self.state, is_question);
            self.send(to, PeerBody::Testimony(Box::new(testimony)));
        }
    }
}
