//! The key of a service: written while it is wanted, and deleted otherwise.

use crate::outage::{across_restores, is_outage, retry};
use crate::output::{Output, escape};
use raft_kv_client::{
    Bytes, Client, ClientError, Condition, Error, Item, KeyRange, Lease, LeaseId, Put, Range, Watch,
};
use serde_json::json;
use std::cell::Cell;
use std::convert::Infallible;
use tokio::sync::watch;

pub(super) struct Listing<'a> {
    key: Bytes,
    value: Bytes,
    ttl: u64,
    is_wanted: &'a watch::Sender<bool>,
    output: Output,
    /// The lease to which the key may be attached.
    lease: watch::Sender<Option<LeaseId>>,
    /// Whether the key has ever been written.
    has_worked: Cell<bool>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(
        key: Bytes,
        value: Bytes,
        ttl: u64,
        is_wanted: &'a watch::Sender<bool>,
        output: Output,
    ) -> Self {
        let (lease, has_worked) = Default::default();
        Self { key, value, ttl, is_wanted, output, lease, has_worked }
    }

    /// Waits until this process has no key.
    pub(super) async fn withdrawn(&self) {
        let _ = self.lease.subscribe().wait_for(Option::is_none).await;
    }

    /// Runs for good.
    ///
    /// # Errors
    /// The cluster refuses the first registration. It is likely to be mistyped then. A later
    /// refusal must not stop a service that works, so it is retried like an outage.
    pub(super) async fn keep(&self, client: &Client) -> Result<Infallible, ClientError> {
        across_restores(client.clone(), self.output, |client| self.keep_in(client)).await
    }

    async fn keep_in(&self, client: Client) -> Result<Infallible, ClientError> {
        let may_pass = |error: &ClientError| {
            is_outage(error) || self.has_worked.get() || *error == Error::LeaseNotFound.into()
        };
        let mut is_wanted = self.is_wanted.subscribe();
        loop {
            retry(self.output, may_pass, || self.withdraw(&client)).await?;
            let _ = is_wanted.wait_for(|it| *it).await;
            tokio::select! {
                biased;
                _ = is_wanted.wait_for(|it| !*it) => {}
                held = retry(self.output, may_pass, || self.hold(&client)) => {
                    if let Err(error) = held {
                        let _ = self.withdraw(&client).await;
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Revoking the lease also fences a write of the key that is still on its way.
    async fn withdraw(&self, client: &Client) -> Result<(), ClientError> {
        let Some(lease) = *self.lease.borrow() else { return Ok(()) };
        match client.revoke(lease).await {
            Ok(_) => self.report("withdrawn", "Withdrew"),
            Err(ClientError::Api(Error::LeaseNotFound)) => {}
            Err(error) => return Err(error),
        }
        self.lease.send_replace(None);
        Ok(())
    }

    /// Keeps the key until its lease has ended.
    async fn hold(&self, client: &Client) -> Result<(), ClientError> {
        let known = *self.lease.borrow();
        let lease = match known {
            Some(id) => match client.adopt_lease(id).await {
                Err(ClientError::Api(Error::LeaseNotFound)) => return Ok(()),
                adopted => adopted?,
            },
            None => client.lease(self.ttl).await?,
        };
        self.lease.send_replace(Some(lease.id()));
        tokio::select! {
            () = lease.ended() => Ok(()),
            Err(error) = self.maintain(client, &lease) => Err(error),
        }
    }

    /// Writes the key, and does so again whenever it is deleted or changed.
    async fn maintain(&self, client: &Client, lease: &Lease) -> Result<Infallible, ClientError> {
        let put = Put { lease: Some(lease.id()), ..Put::new(self.key.clone(), self.value.clone()) };
        let keys = KeyRange::Key(self.key.clone());
        // The key of a process that has crashed is taken over at the start.
        let mut is_first = true;
        loop {
            let found = client.range(Range::new(keys.clone())).await?;
            match found.items.first() {
                Some(Item { lease, value, .. }) if (*lease, value) == (put.lease, &put.value) => {}
                // Two processes that took the key from each other would never stop writing.
                Some(Item { lease: other @ Some(_), .. }) if *other != put.lease && !is_first => {
                    let key = escape(&self.key);
                    self.output.info(&format!(
                        "Another process has registered {key}; waiting for it to end"
                    ));
                }
                _ => {
                    client.put(put.clone(), Condition::Any).await?;
                    self.has_worked.set(true);
                    self.report("registered", "Registered");
                }
            }
            is_first = false;
            let from_revision = Some(found.revision.next());
            match client
                .watch(Watch { from_revision, ..Watch::new(keys.clone()) })
                .await?
                .next()
                .await
            {
                Ok(_) | Err(ClientError::Api(Error::Compacted { .. })) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn report(&self, event: &str, verb: &str) {
        let key = escape(&self.key);
        if self.has_worked.get() {
            // A closed pipe must not end the registration.
            let _ =
                self.output.line(&json!({ "event": event, "key": key }), &format!("{verb} {key}"));
        }
    }
}
