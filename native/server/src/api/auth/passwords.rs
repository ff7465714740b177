//! Verifies passwords with bounded CPU and memory, and limits the rate of guesses.
//!
//! Failures are counted per address and user name, so an attacker cannot lock a user out at other
//! addresses, nor other users at the attacker's own. Addresses take turns at hashing. A password
//! that has been verified once is recognized by a keyed digest, and waits for nobody.

use hashbrown::HashMap;
use raft_core::error::{AuthError, Error};
use raft_core::store::auth::{Auth, Caller, NAME_BYTES_MAX, Name, Secret};
use raft_net::password;
use ring::hmac;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{self, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

/// How many passwords a node hashes at once. Each takes one core and 19 MiB.
const HASHES_MAX: usize = 2;

/// How long a password may wait for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

/// The number of queues over which addresses are spread.
const QUEUES: usize = 256;

/// After a burst of this many failures, a user name gets one attempt per [`FAILURE_INTERVAL`].
const FAILURE_BURST: u32 = 20;
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);

/// The most pairs of address and user name whose failures are remembered.
const SOURCES_MAX: usize = 16_384;

const BUSY: Error = Error::Overloaded { retry_after_ms: 1_000 };

/// An address, and the name that it tries.
type Source = (IpAddr, Name);

pub(super) struct Passwords {
    state: Mutex<State>,
    /// Random, so that the digests are of no use outside this process.
    digest_key: hmac::Key,
    hashes: Arc<Semaphore>,
    queues: Vec<sync::Mutex<()>>,
    queue_of: RandomState,
}

#[derive(Default)]
struct State {
    /// When all failures of each source will be forgiven (the generic cell rate algorithm).
    forgiven_at: HashMap<Source, Instant>,
    /// The password revision and the digest of each user who has logged in here.
    verified: HashMap<Name, (u64, hmac::Tag)>,
    /// The generation of the users for which `verified` was last pruned.
    generation: u64,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            digest_key: hmac::Key::new(hmac::HMAC_SHA256, &password::random_bytes::<32>()),
            hashes: Arc::new(Semaphore::new(HASHES_MAX)),
            queues: (0..QUEUES).map(|_| sync::Mutex::new(())).collect(),
            queue_of: RandomState::new(),
        }
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

/// What the digests say about a password.
pub(super) enum Recalled {
    Right(Caller),
    /// The user's password is known, and is another.
    Wrong,
    Unknown,
}

impl Passwords {
    /// Returns the caller if the password has been verified before. Otherwise the next step must be
    /// [`Passwords::verify`].
    pub(super) fn recall(
        &self,
        users: &Auth,
        ip: IpAddr,
        user: &Name,
        password: &Secret,
    ) -> Result<Recalled, Error> {
        let source = (network(ip), user.clone());
        let recalled = self.look_up(users, &source, password)?;
        // A client that gets no answer at once knows that it was wrong, so that counts before it
        // can disconnect.
        if matches!(recalled, Recalled::Wrong) {
            self.count_failure(users, &source);
        }
        Ok(recalled)
    }

    /// Checks a password. A wrong one is always hashed, whether or not the user exists.
    /// `is_counted` says that [`Passwords::recall`] has just counted it as a failure.
    pub(super) async fn verify(
        &self,
        users: &Auth,
        ip: IpAddr,
        user: &Name,
        password: &Secret,
        is_counted: bool,
    ) -> Result<Caller, Error> {
        if user.len() > NAME_BYTES_MAX {
            return Err(AuthError::LoginFailed.into());
        }
        let (source, deadline) = ((network(ip), user.clone()), Instant::now() + QUEUE_TIMEOUT);
        let is_counted = is_counted
            || match self.recall(users, ip, user, password)? {
                Recalled::Right(caller) => return Ok(caller),
                Recalled::Wrong => true,
                Recalled::Unknown => false,
            };
        let _turn = self.wait_for_turn(ip, deadline).await?;
        if !is_counted {
            // Many connections of one client log in at once, and only the first needs the hash.
            if let Recalled::Right(caller) = self.look_up(users, &source, password)? {
                return Ok(caller);
            }
            self.count_failure(users, &source);
        }
        let known = users.user(user);
        let (guess, stored) = (password.clone(), known.and_then(|it| it.password_hash.clone()));
        let is_right =
            self.run(deadline, move || password::verify(&guess, stored.as_ref())).await?;
        let Some(known) = known.filter(|_| is_right) else {
            // An unknown name may be a password that was typed into the wrong field.
            let user = if known.is_some() { &**user } else { "(unknown)" };
            warn!(?user, from = %ip, "log-in failed");
            return Err(AuthError::LoginFailed.into());
        };
        let digest = hmac::sign(&self.digest_key, password.expose());
        let mut state = self.lock();
        state.forgiven_at.entry(source).and_modify(|at| *at -= FAILURE_INTERVAL);
        if std::mem::replace(&mut state.generation, users.generation()) != users.generation() {
            state.verified.retain(|name, _| users.user(name).is_some());
        }
        state.verified.insert(user.clone(), (known.password_revision, digest));
        Ok(Caller::User { name: user.clone(), password_revision: Some(known.password_revision) })
    }

    /// Hashes a new password.
    pub(super) async fn hash(&self, ip: IpAddr, password: Secret) -> Result<Secret, Error> {
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let _turn = self.wait_for_turn(ip, deadline).await?;
        self.run(deadline, move || password::hash(&password)).await
    }

    /// Fails if `source` has no attempts left, even for the right password.
    fn look_up(&self, users: &Auth, source: &Source, password: &Secret) -> Result<Recalled, Error> {
        let (name, state) = (&source.1, self.lock());
        let limit = Instant::now() + FAILURE_INTERVAL * (FAILURE_BURST - 1);
        if state.forgiven_at.get(source).is_some_and(|at| *at > limit) {
            return Err(BUSY);
        }
        let user = users.user(name).filter(|_| users.is_enabled());
        let password_revision = user.map(|user| user.password_revision);
        let verified = state.verified.get(name).copied();
        drop(state);
        let Some((_, digest)) = verified.filter(|it| Some(it.0) == password_revision) else {
            return Ok(Recalled::Unknown);
        };
        Ok(match hmac::verify(&self.digest_key, password.expose(), digest.as_ref()) {
            Ok(()) => Recalled::Right(Caller::User { name: name.clone(), password_revision }),
            Err(_) => Recalled::Wrong,
        })
    }

    fn count_failure(&self, users: &Auth, source: &Source) {
        let (now, forgiven_at) = (Instant::now(), &mut self.lock().forgiven_at);
        if forgiven_at.len() >= SOURCES_MAX {
            // Made-up names must not push out the failures against real users.
            forgiven_at.retain(|(_, name), at| *at > now && users.user(name).is_some());
            if forgiven_at.len() >= SOURCES_MAX / 2 {
                forgiven_at.clear();
            }
        }
        let at = forgiven_at.entry(source.clone()).or_insert(now);
        *at = now.max(*at) + FAILURE_INTERVAL;
    }

    async fn wait_for_turn(
        &self,
        ip: IpAddr,
        deadline: Instant,
    ) -> Result<sync::MutexGuard<'_, ()>, Error> {
        let queue = &self.queues[self.queue_of.hash_one(network(ip)) as usize % QUEUES];
        timeout_at(deadline, queue.lock()).await.map_err(|_| BUSY)
    }

    /// Runs `work` on a blocking thread. It keeps its permit even if the client goes away.
    async fn run<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = timeout_at(deadline, self.hashes.clone().acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(BUSY)?;
        let work = move || {
            let _permit = permit;
            work()
        };
        spawn_blocking(work).await.map_err(|_| BUSY)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One host may own a whole IPv6 /64, so that counts as one address.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::super::token::tests::users;
    use super::*;

    #[tokio::test]
    async fn failures_block_only_their_address_and_name() {
        let (right, wrong) = (Secret::new("right"), Secret::new("wrong"));
        let (passwords, users) = (Passwords::default(), users(Some(password::hash(&right))));
        let (attacker, other, root) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into(), "root".into());
        let failed = Err(AuthError::LoginFailed.into());
        assert_eq!(passwords.verify(&users, attacker, &root, &wrong, false).await, failed);
        assert!(passwords.lock().forgiven_at.contains_key(&(attacker, Name::clone(&root))));
        for _ in 0..1_000 {
            passwords.count_failure(&users, &(attacker, Name::clone(&root)));
        }
        assert!(passwords.verify(&users, other, &root, &right, false).await.is_ok());
        assert_eq!(passwords.verify(&users, attacker, &root, &right, false).await, Err(BUSY));
        assert_eq!(passwords.verify(&users, attacker, &"ann".into(), &right, false).await, failed);
        assert_eq!(passwords.verify(&users, other, &root, &wrong, false).await, failed);
    }
}
