//! Writes a confirmed plan, and then checks that its keys have stayed as they were written.

use super::file::PlanFile;
use super::{Run, check_cluster};
use crate::error::CliError;
use crate::history::key_as_json;
use crate::output::{count_keys, escape};
use crate::past::respond;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_kv_admin::outcome::{Verifier, made_at};
use raft_kv_admin::plan::{BatchId, Instruction, Journal, Writer};
use raft_kv_backup::Progress;
use raft_kv_client::{ClientError, Error, Request};
use raft_kv_protocol::request::Response;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

pub(super) struct Execution<'a> {
    run: &'a Run<'a>,
    plan: &'a mut PlanFile,
    writer: Writer,
    progress: Progress,
}

impl<'a> Execution<'a> {
    pub(super) fn new(run: &'a Run<'a>, plan: &'a mut PlanFile) -> Self {
        let writer = plan.writer(&run.status, run.overwrites);
        Self { run, plan, writer, progress: Progress::new(!run.output.json) }
    }

    /// Updates the plan's outcome, and returns the journal of all its runs. If a request fails, the
    /// error says how far the plan has come, and how to finish it.
    pub(super) async fn run(mut self) -> Result<Journal, CliError> {
        let result = match self.write().await {
            Ok(()) => self.verify().await,
            failed => failed,
        };
        if let Err(CliError::Request(failure)) = &result {
            let (failure, cause, flag) = match failure {
                ClientError::Api(Error::Compacted { .. }) => (
                    &Error::ConditionFailed { revision: None }.into(),
                    "the history since the preview is gone, so it is unknown whether someone has \
                     created and deleted the missing keys again"
                        .to_owned(),
                    " --overwrite, which creates them anyway",
                ),
                _ => (failure, failure.to_string(), ""),
            };
            let message = format!(
                "stopped after {} of {}{} ({cause}); then {}{flag}",
                self.writer.keys(),
                count_keys(self.plan.preview.writes()),
                made_at(self.writer.journal()),
                self.plan.advice()
            );
            return Err(CliError::reworded(failure, message));
        }
        result.map(|()| self.writer.journal().clone())
    }

    async fn write(&mut self) -> Result<(), CliError> {
        let client = self.run.client;
        let header = self.plan.header.clone();
        let send = async |request| {
            check_cluster(&header, &client.call(Request::Status).await?)?;
            Ok::<_, CliError>(respond(client, request).await?)
        };
        let mut in_flight = FuturesUnordered::new();
        // After a failure, the requests in flight are only awaited, to learn their revisions.
        let mut result = Ok(());
        self.plan.rewind()?;
        loop {
            let instruction = match result {
                Ok(()) => self.plan.supply_steps(|step_at| self.writer.poll(step_at))?,
                Err(_) => Instruction::Receive,
            };
            self.plan.record(&mut self.writer)?;
            match instruction {
                Instruction::Send(batch, request) => {
                    let response = send(request);
                    in_flight.push(async move { (batch, response.await) });
                }
                Instruction::Pause(duration) => sleep(duration).await,
                Instruction::Receive | Instruction::Finish => {
                    let Some((batch, response)) = in_flight.next().await else { return result };
                    result = result.and(response.and_then(|reply| self.on_response(batch, reply)));
                }
            }
        }
    }

    fn on_response(&mut self, batch: BatchId, response: Response) -> Result<(), CliError> {
        for step in self.writer.on_response(batch, response).map_err(ClientError::Api)? {
            self.plan.outcome.on_skipped(&step);
            self.progress.erase();
            // A closed pipe must not stop the plan halfway.
            let _ = self.run.print(&step);
        }
        self.progress.items("Writing keys", self.writer.keys(), self.plan.preview.writes());
        Ok(())
    }

    async fn verify(&mut self) -> Result<(), CliError> {
        self.progress.erase();
        let mut outcome = self.plan.outcome.clone();
        let delay = Duration::from_millis(self.plan.header.reread_after_ms.into());
        if !delay.is_zero() && outcome.put_back + outcome.deleted > 0 {
            let delay_text = raft_kv_admin::typed::show_duration(delay);
            self.run.output.info(&format!("Waiting {delay_text} to see what Kubernetes does"));
            sleep(delay).await;
        }
        let limits = self.run.status.txn_limits;
        let mut verifier = Verifier::new(&self.plan.header, limits, self.writer.journal());
        self.plan.rewind()?;
        while let Some(request) =
            self.plan.supply_steps(|step_at| verifier.next_request(&outcome, step_at))?
        {
            let response = respond(self.run.client, request).await?;
            for loss in verifier.on_response(&mut outcome, response).map_err(ClientError::Api)? {
                let key = key_as_json(&loss.key);
                let object = json!({ "action": "lost", "key": key, "reason": loss.reason.code() });
                let text = format!("lost\t{}\t{}", escape(&loss.key), loss.reason);
                // The exit code tells the result even if the pipe is closed.
                let _ = self.run.output.line(&object, &text);
            }
        }
        self.plan.outcome = outcome;
        Ok(())
    }
}
