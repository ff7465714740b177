//! The plan of an undo or a revert, from its preview to the check of its result.

use super::client::{Client, Task};
use super::past;
use raft_kv_admin::health::capitalize;
use raft_kv_admin::kubernetes::Review;
use raft_kv_admin::outcome::{Loss, Outcome, Verifier};
use raft_kv_admin::plan::{
    BatchId, Checkpoint, Header, Instruction, Journal, Preview, Selection, Skip, Step, Writer,
};
use raft_kv_admin::value::{Value, diff};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Consistency, Reply, Request, Response, Status, TxnLimits};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The page has no files, so it keeps a plan in memory, and leaves a larger one to `raft-cli`.
const PLAN_BYTES_MAX: usize = 256 << 20;

/// How many of the keys that did not stay are listed.
const LOSSES_MAX: usize = 100;

pub(super) struct Plan {
    pub header: Header,
    limits: TxnLimits,
    steps: Vec<Step>,
    pub preview: Preview,
    /// How the value changes, if there is only one key.
    pub diff: Option<diff::Rows>,
    /// The beginning of the value that each listed key gets back. Secrets are masked.
    restored_values: BTreeMap<Bytes, String>,
    pub writer: Writer,
    phase: Phase,
    pub outcome: Outcome,
    /// The keys that the writer has skipped.
    pub skipped: Preview,
    /// The first keys that did not stay as they were written.
    pub losses: Vec<Loss>,
}

enum Phase {
    /// With the batch whose request is in flight. The page sends one at a time.
    Writing(Option<BatchId>),
    Checking(Box<Verifier>),
    Finished,
}

impl Plan {
    /// Returns `None` if too much has changed. The reads are linearizable, because a node that lags
    /// would leave keys out.
    pub(super) async fn load(client: &Client, selection: Selection) -> Result<Option<Self>, Error> {
        let status = Status::try_from(client.call(Request::Status).await?)?;
        let limits = status.txn_limits;
        let mut header = Header::new(status.configuration.cluster_incarnation, &selection);
        let found =
            past::plan(client, selection, limits, Consistency::Linearizable, PLAN_BYTES_MAX);
        let past::Comparison { differences, baseline, origin, .. } = found.await?;
        let Some(mut steps) = differences else { return Ok(None) };
        (header.baseline, header.origin) = (Some(baseline), origin);
        header.steps = steps.len() as u64;

        let mut review = Review::default();
        steps.iter_mut().for_each(|step| review.add(step));
        while let Some(read) = review.next_read() {
            review.on_response(client.call(read.into()).await)?;
        }
        if let Some(placements) = review.finish(&mut header) {
            steps =
                placements.iter().map(|place| place.apply(steps[place.index].clone())).collect();
        }
        Ok(Some(Self::new(header, &status, steps)))
    }

    fn new(mut header: Header, status: &Status, steps: Vec<Step>) -> Self {
        let limits = status.txn_limits;
        let mut preview = Preview::new(limits);
        let mut outcome = Outcome::default();
        for step in &steps {
            preview.add(step);
            outcome.add(step);
        }
        header.warnings.extend(preview.space_warning(status));
        let writer = Writer::new(limits, Checkpoint::default(), Journal::default())
            .since(header.baseline_for(status), false);
        let diff = match &steps[..] {
            [Step { old: Some(old), new: Some(new), .. }] => {
                Some(diff::rows(Value::of(new), Value::of(old), None))
            }
            _ => None,
        };
        let listed =
            BTreeSet::from_iter(preview.groups().flat_map(|(.., rows)| rows).map(|row| &row.key));
        let restored_values = (steps.iter().filter(|step| listed.contains(&step.key)))
            .filter_map(|step| Some((step.key.clone(), Value::of(step.old.as_ref()?).preview())))
            .collect();
        Self {
            header,
            limits,
            steps,
            preview,
            diff,
            restored_values,
            writer,
            phase: Phase::Writing(None),
            outcome,
            skipped: Preview::default(),
            losses: Vec::new(),
        }
    }

    pub(super) fn restored_value(&self, key: &Bytes) -> Option<&String> {
        self.restored_values.get(key)
    }

    /// The file for `raft-cli undo --resume`.
    pub(super) fn file(&self) -> String {
        let steps = self.steps.iter().map(|step| json!(step.clone().stripped()));
        let lines = [json!(self.header)].into_iter().chain(steps);
        // The page may go on writing after the download, so any step may have been sent.
        let checkpoint = Checkpoint { sent: self.steps.len() as u64, ..self.writer.checkpoint() };
        let mut file = checkpoint.line();
        file.extend(lines.chain([json!(self.writer.journal())]).map(|line| format!("{line}\n")));
        file
    }

    pub(super) fn is_written(&self) -> bool {
        !matches!(self.phase, Phase::Writing(_))
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished)
    }

    /// Whether the result differs from the preview.
    pub(super) fn has_surprises(&self) -> bool {
        self.skipped.steps() + self.outcome.lost > 0
    }

    /// Whether the result must stay on the screen: it names keys, or more revisions than the user
    /// can remember.
    pub(super) fn needs_attention(&self) -> bool {
        self.has_surprises() || self.writer.journal().revisions().len() > 1
    }

    /// What has happened, in sentences.
    pub(super) fn result(&self) -> String {
        let mut result = capitalize(&self.outcome.written(self.writer.journal()));
        if let skipped @ 1.. = self.outcome.skipped.values().sum::<u64>() {
            result += &format!(", and skipped {skipped}");
        }
        if self.outcome.skipped_for(Skip::AddressTaken) > 0 {
            result += ". Create the skipped Services anew";
        }
        if let Some(losses) = self.outcome.losses("repeat this with its conflicts included") {
            result += &format!(". But {losses}");
        }
        result + "."
    }

    /// Starts the next request, or a pause, which yields no reply.
    pub(super) fn next_task(&mut self, client: &Client) -> Task<Option<Reply>> {
        let step_at = |index: u64| self.steps.get(index as usize).cloned();
        let pause = match &mut self.phase {
            Phase::Writing(in_flight) => match self.writer.poll(step_at) {
                Instruction::Send(batch, request) => {
                    *in_flight = Some(batch);
                    return self.send(client, request);
                }
                Instruction::Pause(duration) => duration,
                Instruction::Receive => unreachable!("the page has no request in flight"),
                Instruction::Finish => {
                    let verifier = Verifier::new(&self.header, self.limits, self.writer.journal());
                    self.phase = Phase::Checking(Box::new(verifier));
                    Duration::from_millis(self.header.reread_after_ms.into())
                }
            },
            Phase::Checking(verifier) => {
                if let Some(request) = verifier.next_request(&self.outcome, step_at) {
                    return self.send(client, request);
                }
                self.phase = Phase::Finished;
                Duration::ZERO
            }
            Phase::Finished => Duration::ZERO,
        };
        let sleep = client.sleep(pause);
        Box::pin(async move {
            sleep.await;
            Ok(None)
        })
    }

    /// Handles the response to that request. After an error, the plan can go on later.
    pub(super) fn on_response(&mut self, response: Response) -> Result<(), Error> {
        match &mut self.phase {
            Phase::Writing(in_flight) => {
                let Some(batch) = in_flight.take() else { return Ok(()) };
                for step in self.writer.on_response(batch, response)? {
                    self.outcome.on_skipped(&step);
                    self.skipped.add(&step);
                }
            }
            Phase::Checking(verifier) => {
                self.losses.extend(verifier.on_response(&mut self.outcome, response)?);
                self.losses.truncate(LOSSES_MAX);
            }
            Phase::Finished => {}
        }
        Ok(())
    }

    /// Gives up the request in flight, if there is one. It may still take effect.
    pub(super) fn abandon_request(&mut self) {
        // This only returns the same error.
        let _ = self.on_response(Err(Error::OutcomeUnknown));
    }

    fn send(&self, client: &Client, request: Request) -> Task<Option<Reply>> {
        let client = client.clone();
        let header = self.header.clone();
        let status = client.call(Request::Status);
        Box::pin(async move {
            header.check(&status.await?.try_into()?)?;
            client.call(request).await.map(Some)
        })
    }
}
