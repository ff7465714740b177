//! What one user may take on one connection: memory, and turns on the node's threads.

use super::consumers::{Consumer, Tenant};
use super::{MemoryBudget, OVERLOADED, Owner};
use crate::net::limits::{ConnectionPermit, Usage};
use raft_kv_protocol::error::Error;
use raft_kv_store::fair::{Flow, Purpose, Share, share_max};
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio::task::spawn_blocking;

/// How long a reservation waits although memory for other purposes is in its way.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A message that takes more memory than this is converted on another thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// The account of a [`Flow`].
#[derive(Clone)]
pub(crate) struct Account(Arc<Inner>);

struct Inner {
    budget: Arc<MemoryBudget>,
    flow: Flow,
    connection: Usage,
    consumer: Arc<Consumer>,
    /// Held by the connection's next conversion, so that a client's connections take turns.
    converting: Mutex<()>,
}

impl Account {
    pub(crate) fn open(budget: &Arc<MemoryBudget>, connection: &Usage, tenant: Tenant) -> Self {
        Self::open_as(budget, connection, tenant, false)
    }

    fn open_as(
        budget: &Arc<MemoryBudget>,
        connection: &Usage,
        tenant: Tenant,
        is_console: bool,
    ) -> Self {
        let flow = Flow { tenant: tenant.id(connection.source()), connection: connection.id() };
        let mut state = budget.state();
        let consumer = state.consumers.get(tenant, connection.source(), is_console);
        let owner = Owner {
            connection: connection.clone(),
            consumer: consumer.clone(),
            accounts: 0,
            reserved_at: 0,
        };
        let owner = state.owners.entry(flow).or_insert(owner);
        owner.accounts += 1;
        // A connection keeps its flow when it turns out to be a console's.
        owner.consumer = consumer.clone();
        let (budget, connection) = (budget.clone(), connection.clone());
        Self(Arc::new(Inner { budget, flow, connection, consumer, converting: Mutex::new(()) }))
    }

    pub(crate) fn flow(&self) -> Flow {
        self.0.flow
    }

    pub(crate) fn budget(&self) -> &Arc<MemoryBudget> {
        &self.0.budget
    }

    pub(crate) fn connection(&self) -> &Usage {
        &self.0.connection
    }

    /// The counters of this user at this address.
    pub(crate) fn consumer(&self) -> &Consumer {
        &self.0.consumer
    }

    fn share(&self, purpose: Purpose, bytes: usize) -> Share {
        Share { flow: self.0.flow, purpose, bytes }
    }

    /// Wraps a share that is reserved in the ledger.
    pub(super) fn adopt(self, Share { purpose, bytes, .. }: Share) -> Charge {
        self.0.consumer.memory_bytes.fetch_add(bytes as u64, Relaxed);
        Charge { account: self, purpose, bytes }
    }

    /// Reserves `bytes`, if there is room.
    pub(crate) fn try_charge(&self, purpose: Purpose, bytes: usize) -> Option<Charge> {
        let share = self.share(purpose, bytes);
        let is_granted = !self.0.connection.is_evicted() && self.0.budget.try_reserve(share);
        is_granted.then(|| self.clone().adopt(share))
    }

    /// Reserves `bytes`, or refuses the request that needs them.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if there could never be room, and otherwise [`Error::Overloaded`].
    pub(crate) fn charge(&self, purpose: Purpose, bytes: usize) -> Result<Charge, Error> {
        self.try_charge(purpose, bytes).ok_or_else(|| self.refusal(purpose, bytes, 0))
    }

    /// The error for a request that holds `held_bytes`, and has no room for `bytes` more. A client
    /// would retry an overload forever.
    fn refusal(&self, purpose: Purpose, bytes: usize, held_bytes: usize) -> Error {
        if self.budget().state().ledger.never_fits(self.share(purpose, bytes), held_bytes) {
            let limit = share_max(self.budget().capacity()) as u64;
            return Error::TooLarge { limit, actual: (held_bytes + bytes) as u64 };
        }
        self.refuse()
    }

    /// Reserves what the parser may need in order to reject `json`, which is usually nothing.
    pub(crate) fn charge_for_parsing(&self, json: &[u8]) -> Result<Option<Charge>, Error> {
        let bytes = super::json::error_bytes(json);
        Error::check_size(share_max(self.budget().capacity()), bytes)?;
        (bytes > 0).then(|| self.charge(Purpose::Transfer, bytes)).transpose()
    }

    /// Like [`Account::charge`], but [waits](raft_kv_store::fair::Ledger::wait) for room. The
    /// caller must not hold memory of this purpose that it frees only afterwards.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if there could never be room, and otherwise [`Error::Overloaded`].
    pub(crate) async fn wait_for(&self, purpose: Purpose, bytes: usize) -> Result<Charge, Error> {
        Error::check_size(share_max(self.budget().capacity()), bytes)?;
        if let Some(charge) = self.try_charge(purpose, bytes) {
            return Ok(charge);
        }
        if self.0.consumer.tenant == Tenant::NoLogin {
            return Err(self.refuse());
        }
        let (budget, (sender, granted)) = (self.budget(), oneshot::channel());
        let _waiting = {
            let mut state = budget.state();
            state.last_waiter += 1;
            let id = state.last_waiter;
            state.ledger.wait(id, self.share(purpose, bytes), budget.clock.now() + WAIT_TIMEOUT);
            state.waiters.insert(id, (self.clone(), sender));
            Waiting(budget, id)
        };
        budget.changed.notify_one();
        budget.warn_of_overload();
        granted.await.map_err(|_| self.refuse())
    }

    /// Charges for memory that another charge of this account, or its connection, has room for.
    pub(crate) fn force_charge(&self, purpose: Purpose, bytes: usize) -> Charge {
        let share = self.share(purpose, bytes);
        self.0.budget.state().ledger_of(share).force(share);
        self.clone().adopt(share)
    }

    /// Counts and logs that a request is refused for overload, and returns the error.
    pub(crate) fn refuse(&self) -> Error {
        self.0.consumer.refusals.fetch_add(1, Relaxed);
        self.0.budget.warn_of_overload();
        OVERLOADED
    }

    /// Encodes or decodes a message of about `bytes`. A large one would delay the other clients of
    /// this thread, so it goes to another, of which a client gets one at a time.
    ///
    /// `work` continues if this future is dropped, so it should own its charge.
    pub(crate) async fn convert<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        if bytes <= INLINE_BYTES_MAX {
            return Ok(work());
        }
        let _next = self.0.converting.lock().await;
        let turn = self.0.consumer.threads.converting.clone().lock_owned().await;
        let thread = self.0.budget.conversions.clone().acquire_owned().await;
        let converting = spawn_blocking(move || {
            let _held = (turn, thread);
            work()
        });
        converting.await.map_err(|_| Error::OutcomeUnknown)
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.flow.fmt(f)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let owners = &mut self.budget.state().owners;
        match owners.get_mut(&self.flow) {
            Some(owner) if owner.accounts > 1 => owner.accounts -= 1,
            _ => _ = owners.remove(&self.flow),
        }
    }
}

/// Withdraws a waiter when it is dropped.
struct Waiting<'a>(&'a MemoryBudget, u64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.ledger.cancel(self.1);
        let _waiter = state.waiters.remove(&self.1);
        drop(state);
    }
}

/// Reserved memory, which is released on drop.
#[derive(Debug)]
#[must_use]
pub struct Charge {
    account: Account,
    purpose: Purpose,
    bytes: usize,
}

impl Charge {
    pub(crate) fn account(&self) -> &Account {
        &self.account
    }

    pub(crate) fn purpose(&self) -> Purpose {
        self.purpose
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Raises the charge to at least `bytes`. Returns `false` if there is no room.
    pub(crate) fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes
            && let Some(mut more) = self.account.try_charge(self.purpose, bytes - self.bytes)
        {
            self.bytes += std::mem::take(&mut more.bytes);
        }
        bytes <= self.bytes
    }

    /// Adds `bytes`, or refuses the request that needs them, as [`Account::charge`] does.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        if self.try_grow_to(self.bytes + bytes) {
            return Ok(());
        }
        Err(self.account.refusal(self.purpose, bytes, self.bytes))
    }

    /// [Converts](Account::convert) the message that this charge is for.
    pub(crate) async fn convert<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Self), Error> {
        self.account.clone().convert(self.bytes, move || (work(), self)).await
    }

    /// Lowers the charge to at most `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes);
        if excess > 0 {
            self.bytes = bytes;
            self.account.0.consumer.memory_bytes.fetch_sub(excess as u64, Relaxed);
            self.account.0.budget.release(self.account.share(self.purpose, excess));
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// The account that a connection has used last. Each call or log-in can name another user.
#[derive(Clone, Debug)]
pub(crate) struct CurrentAccount(Arc<std::sync::Mutex<Account>>);

impl CurrentAccount {
    pub(crate) fn new(account: Account) -> Self {
        Self(Arc::new(account.into()))
    }

    pub(crate) fn get(&self) -> Account {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the account of `tenant`, and counts the connection's slot as that tenant's.
    pub(crate) fn switch(&self, tenant: Tenant, permit: &ConnectionPermit) -> Account {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if current.0.consumer.tenant != tenant {
            let is_console = current.0.consumer.is_console;
            *current = Account::open_as(current.budget(), permit.usage(), tenant, is_console);
            permit.set_owner(current.0.flow.tenant, current.0.consumer.usage().to_string());
        }
        current.clone()
    }

    /// Counts the connection's load as a console's from now on, and returns its new account.
    pub(crate) fn mark_as_console(&self) -> Account {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tenant = current.0.consumer.tenant.clone();
        *current = Account::open_as(current.budget(), current.connection(), tenant, true);
        current.clone()
    }
}
