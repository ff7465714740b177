//! What has come of a plan: what it wrote, what it skipped, and what did not stay as written.

use crate::history::revisions;
use crate::kubernetes::{self, Addresses, Fate};
use crate::plan::{Difference, Header, Journal, Rereader, Skip, Step};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::{Request, Response, TxnLimits};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Counts the keys of a plan, over all its runs. The counts are final once the writer and the
/// [`Verifier`] have finished.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The number of keys that get an old value back.
    pub put_back: u64,
    /// The number of keys that are deleted, because they did not exist.
    pub deleted: u64,
    /// The number of keys that are left alone, for each reason.
    pub skipped: BTreeMap<Skip, u64>,
    /// The number of written keys that did not stay so.
    pub lost: u64,
    culprits: BTreeSet<Culprit>,
    addresses: Addresses,
}

/// A key that did not stay as the plan wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub key: Bytes,
    pub reason: LossReason,
}

/// What has happened to such a key. It is displayed as a phrase about the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossReason {
    Deleted,
    /// Kubernetes has marked the object for deletion.
    Terminating,
    /// It has another value or, for Kubernetes, is another object.
    Replaced,
    /// The plan has deleted it.
    Created,
    /// It is a Service whose address another has too. The text names both.
    SharedAddress(String),
}

/// Who has caused a loss, which decides the advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Culprit {
    Controller,
    Service,
    Client,
}

/// Checks the result of a plan. After [`Header::reread_after_ms`], the driver sends each
/// [`Verifier::next_request`], and passes the response to [`Verifier::on_response`].
pub struct Verifier {
    rereader: Rereader,
    journal: Journal,
    checks_addresses: bool,
    /// Whether all keys are read, so that the Services are next.
    has_reread: bool,
}

impl Outcome {
    /// Adds a step of the plan, [marked](Journal::mark) if an earlier run has skipped it.
    pub fn add(&mut self, step: &Step) {
        match (step.skip, &step.old) {
            (Some(reason), _) => *self.skipped.entry(reason).or_default() += 1,
            (None, None) => self.deleted += 1,
            (None, Some(item)) => {
                self.put_back += 1;
                // The review has dealt with the clashes among the plan's own Services.
                self.addresses.add(item);
            }
        }
    }

    /// Corrects the counts for a step that the writer has skipped.
    pub fn on_skipped(&mut self, step: &Step) {
        let count = if step.old.is_some() { &mut self.put_back } else { &mut self.deleted };
        *count = count.saturating_sub(1);
        self.addresses.withdraw(&step.key);
        self.add(step);
    }

    /// The number of keys that are left alone for this reason.
    pub fn skipped_for(&self, reason: Skip) -> u64 {
        self.skipped.get(&reason).copied().unwrap_or(0)
    }

    /// What was written, such as `put back 2 keys and deleted 1 key at revision 7`.
    pub fn written(&self, journal: &Journal) -> String {
        let what = match (self.put_back, self.deleted) {
            (0, 0) => "wrote nothing".to_owned(),
            (put_back, 0) => format!("put back {}", count_keys(put_back)),
            (0, deleted) => format!("deleted {}", count_keys(deleted)),
            (put_back, deleted) => {
                format!("put back {} and deleted {}", count_keys(put_back), count_keys(deleted))
            }
        };
        what + &made_at(journal)
    }

    /// If keys did not stay as written, says how many, and what to do. `repeat` is the advice to
    /// make the undo again, as a clause.
    pub fn losses(&self, repeat: &str) -> Option<String> {
        let advice = |culprit: &Culprit| match culprit {
            Culprit::Controller => format!(
                "Kubernetes' controllers may have done that, so stop kube-controller-manager, \
                 {repeat}, and then start it again"
            ),
            Culprit::Service => "delete one of the Services that share an address".to_owned(),
            Culprit::Client => {
                format!("if that is wrong, stop the client that their history names, and {repeat}")
            }
        };
        let advice = Vec::from_iter(self.culprits.iter().map(advice)).join("; ");
        (self.lost > 0).then(|| format!("{} did not stay so; {advice}", count_keys(self.lost)))
    }

    fn add_loss(&mut self, key: Bytes, reason: LossReason, culprit: Culprit) -> Loss {
        self.lost += 1;
        self.culprits.insert(culprit);
        self.addresses.withdraw(&key);
        Loss { key, reason }
    }
}

impl Verifier {
    /// Checks the plan with this `header`, whose writer has finished with this `journal`.
    pub fn new(header: &Header, limits: TxnLimits, journal: &Journal) -> Self {
        Self {
            rereader: Rereader::new(limits, journal.clone()),
            journal: journal.clone(),
            checks_addresses: !header.includes_taken_addresses,
            has_reread: false,
        }
    }

    /// The request to send, or `None` once the check is complete. A failed request may be repeated.
    /// `step_at` is as for [`Rereader::next_request`].
    pub fn next_request(
        &mut self,
        outcome: &Outcome,
        step_at: impl FnMut(u64) -> Option<Step>,
    ) -> Option<Request> {
        if !self.has_reread {
            if let Some(request) = self.rereader.next_request(step_at) {
                return Some(request);
            }
            self.has_reread = true;
        }
        // Another Service may have taken an address since the preview.
        outcome.addresses.next_read().filter(|_| self.checks_addresses).map(Request::from)
    }

    /// Handles the response to that request. Returns the losses that it shows, and counts them in
    /// `outcome`.
    ///
    /// # Errors
    ///
    /// The request has failed.
    pub fn on_response(
        &mut self,
        outcome: &mut Outcome,
        response: Response,
    ) -> Result<Vec<Loss>, Error> {
        if !self.has_reread {
            let difference = self.rereader.on_response(response)?;
            return Ok(Vec::from_iter(difference.and_then(|found| self.judge(found, outcome))));
        }
        // The preview has warned of that.
        if matches!(response, Err(Error::Auth { reason: AuthError::PermissionDenied })) {
            outcome.addresses.skip_folder();
            return Ok(Vec::new());
        }
        let mut losses = Vec::new();
        for clash in outcome.addresses.on_page(&response?.try_into()?) {
            let reason = LossReason::SharedAddress(clash.description);
            losses.push(outcome.add_loss(clash.key, reason, Culprit::Service));
        }
        Ok(losses)
    }

    fn judge(&self, difference: Difference, outcome: &mut Outcome) -> Option<Loss> {
        let Difference { step, current } = difference;
        let reason = match &current {
            None => LossReason::Deleted,
            Some(_) if step.old.is_none() => LossReason::Created,
            Some(current) => match kubernetes::fate(&step, current, &self.journal) {
                Some(Fate::Updated) => return None,
                Some(Fate::Terminating) => LossReason::Terminating,
                Some(Fate::Replaced) | None => LossReason::Replaced,
            },
        };
        let is_object = step.old.iter().chain(&current).any(kubernetes::is_object);
        let culprit = if is_object { Culprit::Controller } else { Culprit::Client };
        Some(outcome.add_loss(step.key, reason, culprit))
    }
}

impl LossReason {
    /// The reason as a stable code, for `--json`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Terminating => "terminating",
            Self::Replaced => "replaced",
            Self::Created => "created",
            Self::SharedAddress(_) => "shared_address",
        }
    }
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deleted => f.write_str("it was deleted again"),
            Self::Terminating => f.write_str("it is being deleted again"),
            Self::Replaced => f.write_str("it was replaced"),
            Self::Created => f.write_str("it was created again"),
            Self::SharedAddress(description) => write!(f, "its {description} too"),
        }
    }
}

/// Names exactly the revisions in `journal`, so that they can be undone in turn. The text is empty,
/// or such as ` at revisions 7,9..12`.
pub fn made_at(journal: &Journal) -> String {
    match journal.revisions() {
        [] => String::new(),
        [(first, last)] if first == last => format!(" at revision {last}"),
        runs => format!(" at revisions {}", revisions(runs)),
    }
}

/// Such as `1 key` or `2 keys`.
pub fn count_keys(count: u64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}
