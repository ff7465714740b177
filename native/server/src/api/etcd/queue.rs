//! Drives the [recipes](raft_kv_protocol::client::lock) behind the Lock and Election services.
//!
//! The server drops the future of a call whose client has gone, which stops its recipe. That
//! takes seconds if a client of HTTP/1.1 leaves at once, so each step also checks the connection.

use super::backend::Backend;
use super::{convert, errors};
use crate::budget::Charge;
use crate::inbox::WatchStream;
use raft_kv_net::password::random_bytes;
use raft_kv_protocol::api::{KeyChange, Watch, WatchEvent, WatchRequest};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Backoff;
use raft_kv_protocol::client::lock::{Acquire, Held, Recipe, Release, Step};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// The time to live in seconds of the lease for a caller that names none, as in etcd.
const DEFAULT_TTL: u64 = 60;

/// For how long an outage can delay a withdrawal. After that, the key ends with its lease.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A call in a queue. It withdraws if it is dropped before it holds the lock.
struct Contender<'a> {
    backend: &'a Backend,
    recipe: Acquire,
    is_held: bool,
}

impl Drop for Contender<'_> {
    fn drop(&mut self) {
        let Backend { api, mut context, .. } = self.backend.clone();
        // The withdrawal is needed most when the call has been cancelled.
        context.cancellation = None;
        if self.is_held || api.auth.require_login(&context.caller).is_err() {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let request = self.recipe.withdrawal();
        runtime.spawn(async move {
            let withdrawing = async {
                let is_transient = |error: Error| error.is_transient();
                while api.call(&context, request.clone()).await.is_err_and(is_transient) {
                    sleep(Backoff::MAX).await;
                }
            };
            let _ = timeout(WITHDRAWAL_TIMEOUT, withdrawing).await;
        });
    }
}

impl Backend {
    /// Waits for the lock or the leadership `name`, under `lease` or, if that is 0, a new lease.
    pub(super) async fn acquire(
        &self,
        name: &[u8],
        lease: i64,
        value: Option<Bytes>,
        requires_leader: bool,
    ) -> Result<(Held, LeaseId), Status> {
        let lease = match convert::optional_lease(lease) {
            Some(lease) => lease,
            None => self.grant(0, DEFAULT_TTL).await.map_err(errors::as_unknown)?.id,
        };
        let recipe = Acquire::new(name, lease, value, u64::from_le_bytes(random_bytes()));
        let mut contender = Contender { backend: self, recipe, is_held: false };
        let held = tokio::select! {
            held = self.run(&mut contender.recipe) => held,
            status = self.interrupted(requires_leader) => return Err(status),
        };
        let held = held.map_err(|error| match error {
            Error::LeaseNotFound if contender.recipe.has_joined() => {
                Status::unknown("mutex: session is expired")
            }
            error => status(error),
        })?;
        contender.is_held = true;
        Ok((held, lease))
    }

    /// Deletes a contender's `key`, provided that it was created at `token` if that is given.
    pub(super) async fn release(
        &self,
        key: &[u8],
        token: Option<Revision>,
    ) -> Result<Revision, Status> {
        let key = convert::key(key).map_err(errors::as_unknown)?;
        let mut recipe = Release::new(key, token);
        self.run(&mut recipe).await.map_err(status)
    }

    async fn run<R: Recipe>(&self, recipe: &mut R) -> Result<R::Output, Error> {
        let mut reply = None;
        loop {
            let step = recipe.advance(reply.take())?;
            if self.presence.has_left() {
                return Err(Error::OutcomeUnknown);
            }
            match step {
                Step::Call(request) => reply = Some(self.api.call(&self.context, request).await?),
                Step::Wait(watches) => {
                    _ = next_changes(&mut self.open_watches(watches).await?).await?;
                }
                Step::Done(output) => return Ok(output),
            }
        }
    }

    pub(super) async fn open_watches(&self, watches: Vec<Watch>) -> Result<WatchStream, Error> {
        let mut stream = self.api.watch(&self.context).await;
        for (id, watch) in (0..).zip(watches) {
            stream.send(WatchRequest::Create { id, watch }).await?;
        }
        Ok(stream)
    }
}

/// The next changes on `stream`, or `None` if some were compacted and the caller must read again.
pub(super) async fn next_changes(
    stream: &mut WatchStream,
) -> Result<Option<(Vec<Arc<KeyChange>>, Option<Charge>)>, Error> {
    loop {
        let (response, charge) = stream.receive().await.ok_or(Error::Unavailable)?;
        match response.event {
            WatchEvent::Changes { changes, .. } => return Ok(Some((changes, charge))),
            WatchEvent::Compacted { .. } => return Ok(None),
            WatchEvent::Rejected { error, .. } | WatchEvent::Ended { error, .. } => {
                return Err(error);
            }
            _ => {}
        }
    }
}

fn status(error: Error) -> Status {
    errors::as_unknown(errors::status(error))
}
