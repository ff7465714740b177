//! `raft-cli revert`: puts an earlier state of some keys back, as new writes.

use super::error::CliError;
use super::history::{Comparison, Past, last_change, required_moment};
use super::output::{Output, count_keys, escape};
use clap::Args;
use raft_client::{Client, ClientError, Error, LeaseInfo, Request, Txn};
use raft_core::client::revert::{Difference, transactions};
use raft_core::id::Revision;
use raft_core::request::{Status, TxnLimits};
use raft_core::store::command::Read;
use raft_server::EXIT_OTHER;
use raft_server::backup_file::Progress;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write as _};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli revert app/ --prefix --time 10m
  raft-cli revert name --revision 17 --yes
  raft-cli revert app/ --prefix --time 2d --from s3://backups/db --dry-run
Keys that existed then get their value and lease back, and keys that did not are deleted. A key
whose lease has ended is skipped. If a key changes after the preview, the revert stops with exit
code 4. It is one transaction if the node's --max-txn-ops and --max-request-bytes allow that.
Otherwise it is several, and can be run again with the same --revision if it is interrupted.";

/// How many keys the preview lists, except in a dry run.
const PREVIEW_KEYS_MAX: usize = 40;

#[derive(Args, Debug)]
#[command(group = required_moment())]
pub(super) struct RevertArgs {
    #[command(flatten)]
    past: Past,
    /// Only show the whole preview
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
}

/// What remains to be done, and what has been.
struct Revert<'a> {
    client: &'a Client,
    limits: TxnLimits,
    /// The earlier state.
    moment: Revision,
    pending: Vec<Difference>,
    /// The keys whose lease has ended.
    skipped: Vec<Difference>,
    /// The keys whose old value and condition exceed the limit on a request.
    too_large: Vec<Difference>,
    /// How many keys and transactions are committed, and the revision after them.
    reverted: usize,
    committed: usize,
    revision: Option<Revision>,
}

pub(super) async fn run(
    args: RevertArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let comparison = args.past.compare(client, output).await?;
    let name = comparison.moment();
    let Comparison { revision: moment, differences: mut pending, .. } = comparison;
    let limits = client.call::<Status>(Request::Status).await?.txn_limits;
    let too_large = pending.extract_if(.., |difference| !difference.fits(limits)).collect();
    let mut revert = Revert {
        too_large,
        client,
        limits,
        moment,
        pending,
        skipped: Vec::new(),
        reverted: 0,
        committed: 0,
        revision: None,
    };
    revert.skip_ended_leases().await?;
    let preview = revert.preview(&name, if args.dry_run { usize::MAX } else { PREVIEW_KEYS_MAX });
    if args.dry_run {
        return Ok(output.line(&revert.as_json(), &preview)?);
    }
    if !output.json || !args.yes {
        let _ = writeln!(io::stderr(), "{preview}");
    }
    if !revert.pending.is_empty() && !args.yes {
        confirm()?;
    }
    revert.execute(&Progress::new(!output.json)).await?;
    if let [first, ..] = &revert.too_large[..] {
        let (limit, actual) = (limits.bytes_max, limits.bytes_max + 1);
        let message = format!(
            "reverted {}, but skipped {} whose value is too large for a conditional write, such as \
             {}; raise --max-request-bytes, and run the command again with --revision {moment}",
            count_keys(revert.reverted as u64),
            count_keys(revert.too_large.len() as u64),
            escape(&first.key)
        );
        return Err(CliError::reworded(&Error::TooLarge { limit, actual }.into(), message));
    }
    let skipped = match revert.skipped.len() {
        0 => String::new(),
        count => format!(", and skipped {} whose lease has ended", count_keys(count as u64)),
    };
    let at = revert.revision.map(|revision| format!(" at revision {revision}")).unwrap_or_default();
    let text = format!("OK (reverted {}{at}{skipped})", count_keys(revert.reverted as u64));
    Ok(output.line(&revert.as_json(), &text)?)
}

fn confirm() -> Result<(), CliError> {
    let _ = write!(io::stderr(), "Revert? [y/N] ");
    let mut answer = String::new();
    let has_answer = io::stdin().read_line(&mut answer).is_ok_and(|length| length > 0);
    if ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    if !has_answer {
        let _ = writeln!(io::stderr());
    }
    let message = "not confirmed, so nothing was written; answer y, or add --yes".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}

fn action(difference: &Difference) -> &'static str {
    match (&difference.old, &difference.new) {
        (None, _) => "delete",
        (_, None) => "create",
        _ => "change",
    }
}

impl Revert<'_> {
    /// Moves the keys whose lease has ended from `pending` to `skipped`, and returns their number.
    async fn skip_ended_leases(&mut self) -> Result<usize, ClientError> {
        let mut ended = BTreeSet::new();
        for id in self.pending.iter().filter_map(Difference::needed_lease).collect::<BTreeSet<_>>()
        {
            match self.client.call::<LeaseInfo>(Read::Lease { id, keys: false }).await {
                Err(ClientError::Api(Error::LeaseNotFound)) => drop(ended.insert(id)),
                result => drop(result?),
            }
        }
        let has_ended =
            |it: &mut Difference| it.needed_lease().is_some_and(|id| ended.contains(&id));
        let before = self.skipped.len();
        self.skipped.extend(self.pending.extract_if(.., has_ended));
        Ok(self.skipped.len() - before)
    }

    fn preview(&self, moment: &str, keys_max: usize) -> String {
        let mut lines = Vec::new();
        let mut list = |differences: &[Difference], line: &dyn Fn(&Difference) -> String| {
            lines.extend(differences.iter().take(keys_max).map(line));
            if differences.len() > keys_max {
                lines.push(format!(
                    "... and {} more; --dry-run lists all",
                    differences.len() - keys_max
                ));
            }
        };
        list(&self.pending, &|it| {
            format!("{}\t{}{}", action(it), escape(&it.key), last_change(it))
        });
        list(&self.skipped, &|it| format!("skip\t{}\tits lease has ended", escape(&it.key)));
        list(&self.too_large, &|it| format!("skip\t{}\tits value is too large", escape(&it.key)));
        let count = |name| self.pending.iter().filter(|it| action(it) == name).count();
        let [create, change, delete] = ["create", "change", "delete"].map(count);
        let how = match transactions(&self.pending, self.limits).len() {
            0 => "There is nothing to write.".to_owned(),
            1 => "This is one transaction.".to_owned(),
            count => format!(
                "This is too large for one transaction, so it takes {count}, and clients can see \
                 the states between them."
            ),
        };
        lines.push(format!(
            "Back to {moment}: {create} to create, {change} to change, {delete} to delete. {how}"
        ));
        lines.join("\n")
    }

    fn as_json(&self) -> Value {
        let key = |it: &Difference| json!(it)["key"].take();
        let pending = self.pending.iter().map(|it| json!({ "action": action(it), "key": key(it) }));
        json!({
            "to_revision": self.moment,
            "revision": self.revision,
            "reverted": self.reverted,
            "transactions": self.committed + transactions(&self.pending, self.limits).len(),
            "planned": pending.collect::<Vec<_>>(),
            "skipped": self.skipped.iter().chain(&self.too_large).map(key).collect::<Vec<_>>(),
        })
    }

    async fn execute(&mut self, progress: &Progress) -> Result<(), CliError> {
        while !self.pending.is_empty() {
            let before = self.reverted;
            let result = self.commit(transactions(&self.pending, self.limits), progress).await;
            self.pending.drain(..self.reverted - before);
            let Err(failure) = result else { break };
            let has_lost_lease = failure == ClientError::Api(Error::LeaseNotFound);
            let skipped = self.skipped.len();
            if !has_lost_lease || !self.skip_ended_leases().await.is_ok_and(|count| count > 0) {
                return Err(self.stopped_by(&failure));
            }
            for difference in &self.skipped[skipped..] {
                let _ = writeln!(
                    io::stderr(),
                    "skip\t{}\tits lease has ended",
                    escape(&difference.key)
                );
            }
        }
        Ok(())
    }

    /// Commits `txns` in order, up to the first that fails.
    async fn commit(&mut self, txns: Vec<Txn>, progress: &Progress) -> Result<(), ClientError> {
        let total = (self.reverted + self.pending.len()) as u64;
        for txn in txns {
            let keys = txn.success.len();
            let result = self.client.txn(txn).await?;
            if !result.succeeded {
                return Err(Error::ConditionFailed { revision: None }.into());
            }
            (self.reverted, self.committed) = (self.reverted + keys, self.committed + 1);
            self.revision = Some(result.revision);
            progress.items("Reverting keys", self.reverted as u64, total);
        }
        Ok(())
    }

    fn stopped_by(&self, failure: &ClientError) -> CliError {
        let total = (self.reverted + self.pending.len()) as u64;
        let done = format!("{} of {}", self.reverted, count_keys(total));
        let again = format!("run the command again with --revision {}", self.moment);
        let message = match failure {
            ClientError::Api(Error::ConditionFailed { .. }) => format!(
                "a key has changed since the preview, so the revert has stopped after {done}; for \
                 a new preview, {again}"
            ),
            ClientError::Api(Error::OutcomeUnknown) => format!(
                "the revert has stopped after {done}, and the outcome of its next transaction is \
                 unknown; to finish it, {again}"
            ),
            _ => format!("the revert has stopped after {done} ({failure}); then {again}"),
        };
        CliError::reworded(failure, message)
    }
}
