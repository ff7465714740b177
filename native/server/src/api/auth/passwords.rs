//! Verifies passwords, and limits the rate of guesses.
//!
//! Guesses are counted per address and user name, so an attacker cannot lock a user out at other
//! addresses, nor other users at the attacker's own. Repeating a guess reveals nothing, so it is
//! not counted again: a client with a stale password locks nobody out. A password that has been
//! hashed once is recognized by a keyed digest, and waits for nobody.

use super::hashing::{BUSY, Hashing, Owner};
use crate::memory::Memory;
use aws_lc_rs::hmac;
use hashbrown::HashMap;
use raft_kv_net::password;
use raft_kv_protocol::api::{Caller, Name, Secret};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_store::auth::Auth;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;

/// After a burst of this many wrong guesses, a source gets one per [`GUESS_INTERVAL`].
const GUESS_BURST: u32 = 20;
const GUESS_INTERVAL: Duration = Duration::from_secs(1);

/// How many of its latest guesses a source can repeat without being counted.
const REPEATABLE_MAX: usize = 4;

/// The most sources whose guesses are remembered. They take about 2 MiB.
const SOURCES_MAX: usize = 14_000;

/// A truncated HMAC. Clients do not know its key, so the time of a comparison tells them nothing.
type Digest = [u8; 16];

/// An address, and the name that it tries.
type Source = (IpAddr, Digest);

pub(super) struct Passwords {
    state: Arc<Mutex<State>>,
    /// Random, so that the digests are of no use outside this process.
    digest_key: hmac::Key,
    hashing: Hashing,
    /// This node's setting, which takes precedence over the cluster's.
    bcrypt_cost: Option<u32>,
}

#[derive(Default)]
struct State {
    guesses: HashMap<Source, Guesses>,
    /// The password of each user who has logged in here.
    verified: HashMap<Name, Digest>,
    /// The generation of the users for which `verified` was last pruned.
    generation: u64,
}

struct Guesses {
    /// When all of them will be forgiven (the generic cell rate algorithm).
    forgiven_at: Instant,
    /// The latest ones, oldest first, and whether each has been hashed and found wrong.
    latest: Vec<(Digest, bool)>,
    is_for_user: bool,
}

/// One attempt to log in.
struct Attempt {
    source: Source,
    name: Name,
    /// `None` if there is no such user.
    password_revision: Option<u64>,
    /// Covers the password revision too, so that a verdict ends when the password changes.
    password: Digest,
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

impl Passwords {
    pub(super) fn new(bcrypt_cost: Option<u32>, memory: Arc<Memory>) -> Self {
        Self {
            state: Arc::default(),
            digest_key: hmac::Key::new(hmac::HMAC_SHA256, &password::random_bytes::<32>()),
            hashing: Hashing::new(memory),
            bcrypt_cost,
        }
    }

    /// Returns the caller if the password has been verified before. Otherwise it counts as a guess,
    /// because a client that gets no answer at once knows that it was wrong.
    pub(super) fn recall(
        &self,
        users: &Auth,
        ip: IpAddr,
        user: &Name,
        password: &Secret,
    ) -> Result<Option<Caller>, Error> {
        if !users.is_enabled() {
            return Ok(None);
        }
        let attempt = self.attempt(users, ip, user, password);
        let verdict = lock(&self.state).admit(&attempt, Instant::now())?;
        Ok(attempt.conclude(verdict == Some(true)).ok())
    }

    /// Checks a password. A new guess is always hashed, whether or not the user exists.
    pub(super) async fn verify(
        &self,
        users: &Auth,
        ip: IpAddr,
        user: &Name,
        password: &Secret,
    ) -> Result<Caller, Error> {
        let attempt = self.attempt(users, ip, user, password);
        if let Some(is_right) = lock(&self.state).admit(&attempt, Instant::now())? {
            return attempt.conclude(is_right);
        }
        let owner = users.user(user).map_or(Owner::Unknown, |_| Owner::User(user.clone()));
        let turn = self.hashing.enter(network(ip), owner).await?;
        // Many connections of one client log in at once, and only the first needs the hash.
        if let Some(is_right) = lock(&self.state).verdict(&attempt) {
            return attempt.conclude(is_right);
        }
        let (state, users, password) = (self.state.clone(), users.clone(), password.clone());
        let bcrypt_cost = self.bcrypt_cost.or(users.bcrypt_cost());
        let check = move || {
            let user = users.user(&attempt.name);
            let stored = user.and_then(|user| user.password_hash.as_ref());
            let is_right = password::verify(&password, stored, bcrypt_cost);
            lock(&state).record(&users, &attempt, is_right);
            if !is_right {
                // An unknown name may be a password that was typed into the wrong field.
                let user = user.map_or("(unknown)", |_| &attempt.name);
                warn!(?user, from = %ip, "log-in failed");
            }
            attempt.conclude(is_right)
        };
        self.hashing.run(turn, check).await?
    }

    /// Hashes a new password.
    pub(super) async fn hash(
        &self,
        users: &Auth,
        ip: IpAddr,
        password: Secret,
    ) -> Result<Secret, Error> {
        let turn = self.hashing.enter(network(ip), Owner::New).await?;
        let bcrypt_cost = self.bcrypt_cost.or(users.bcrypt_cost());
        self.hashing.run(turn, move || password::hash(&password, bcrypt_cost)).await?
    }

    fn attempt(&self, users: &Auth, ip: IpAddr, name: &Name, password: &Secret) -> Attempt {
        let digest = |number: u64, bytes: &[u8]| -> Digest {
            let mut context = hmac::Context::with_key(&self.digest_key);
            context.update(&number.to_le_bytes());
            context.update(bytes);
            *context.sign().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
        };
        let password_revision = users.user(name).map(|user| user.password_revision);
        Attempt {
            source: (network(ip), digest(0, name.as_bytes())),
            name: name.clone(),
            password_revision,
            password: digest(password_revision.unwrap_or(0), password.expose()),
        }
    }
}

impl Attempt {
    fn conclude(self, is_right: bool) -> Result<Caller, Error> {
        let revision = self.password_revision.filter(|_| is_right).ok_or(AuthError::LoginFailed)?;
        Ok(Caller::User { name: self.name, password_revision: Some(revision) })
    }
}

impl State {
    /// Counts `attempt` if it is a new guess, and returns its [verdict](State::verdict). Fails if
    /// its source has no guesses left, even for the right password.
    fn admit(&mut self, attempt: &Attempt, now: Instant) -> Result<Option<bool>, Error> {
        let verdict = self.verdict(attempt);
        if let Some(guesses) = self.guesses.get(&attempt.source) {
            if guesses.latest.iter().any(|(guess, _)| *guess == attempt.password) {
                return Ok(verdict);
            }
            if guesses.forgiven_at > now + GUESS_INTERVAL * (GUESS_BURST - 1) {
                return Err(BUSY);
            }
        }
        if verdict.is_none() {
            self.count(attempt, now);
        }
        Ok(verdict)
    }

    /// Whether the password is right, if it has been hashed before.
    fn verdict(&self, attempt: &Attempt) -> Option<bool> {
        if self.verified.get(&attempt.name) == Some(&attempt.password) {
            return Some(true);
        }
        let guesses = self.guesses.get(&attempt.source)?;
        guesses.latest.contains(&(attempt.password, true)).then_some(false)
    }

    fn count(&mut self, attempt: &Attempt, now: Instant) {
        if self.guesses.len() >= SOURCES_MAX {
            // Made-up names must not push out the guesses against real users.
            self.guesses.retain(|_, guesses| guesses.forgiven_at > now && guesses.is_for_user);
            if self.guesses.len() >= SOURCES_MAX / 2 {
                self.guesses.clear();
            }
        }
        let none = Guesses { forgiven_at: now, latest: Vec::new(), is_for_user: false };
        let guesses = self.guesses.entry(attempt.source).or_insert(none);
        guesses.is_for_user = attempt.password_revision.is_some();
        guesses.forgiven_at = now.max(guesses.forgiven_at) + GUESS_INTERVAL;
        if guesses.latest.len() == REPEATABLE_MAX {
            guesses.latest.remove(0);
        }
        guesses.latest.push((attempt.password, false));
    }

    /// Remembers the result of a hash. The right password no longer counts as a guess.
    fn record(&mut self, users: &Auth, attempt: &Attempt, is_right: bool) {
        if let Some(guesses) = self.guesses.get_mut(&attempt.source)
            && let Some(at) = guesses.latest.iter().position(|it| it.0 == attempt.password)
        {
            if is_right {
                guesses.latest.remove(at);
                guesses.forgiven_at -= GUESS_INTERVAL;
            } else {
                guesses.latest[at].1 = true;
            }
        }
        if is_right {
            if std::mem::replace(&mut self.generation, users.generation()) != users.generation() {
                self.verified.retain(|name, _| users.user(name).is_some());
            }
            self.verified.insert(attempt.name.clone(), attempt.password);
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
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
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;

    #[test]
    fn guesses_block_only_their_address_and_name() {
        let (passwords, users, now) =
            (Passwords::new(None, Arc::default()), users(None), Instant::now());
        let attempt = |host, name: &str, password: &str| {
            passwords.attempt(&users, [10, 0, 0, host].into(), &name.into(), &Secret::new(password))
        };
        let (mut state, right) = (State::default(), attempt(1, "root", "right"));
        state.record(&users, &right, true);
        for guess in 0..GUESS_BURST {
            assert_eq!(state.admit(&right, now), Ok(Some(true)));
            assert_eq!(state.admit(&attempt(1, "root", &guess.to_string()), now), Ok(None));
        }
        for name in 0..=SOURCES_MAX {
            assert_eq!(state.admit(&attempt(1, &name.to_string(), "right"), now), Ok(None));
        }
        assert!(state.guesses.len() <= SOURCES_MAX);
        assert_eq!(state.admit(&right, now), Err(BUSY));
        assert_eq!(state.admit(&attempt(2, "root", "right"), now), Ok(Some(true)));
        assert_eq!(state.admit(&right, now + GUESS_INTERVAL), Ok(Some(true)));
    }

    #[tokio::test]
    async fn stale_password_is_counted_and_hashed_once() {
        let (right, stale) = (Secret::new("right"), Secret::new("stale"));
        let (passwords, users) =
            (Passwords::new(None, Arc::default()), users(password::hash(&right, None).ok()));
        let (ip, root, failed) = ([10, 0, 0, 1].into(), "root".into(), AuthError::LoginFailed);
        // This verdict must end when the user is added.
        assert_eq!(passwords.verify(&Auth::default(), ip, &root, &right).await, Err(failed.into()));
        let verify = |password| passwords.verify(&users, ip, &root, password);
        for result in join_all((0..100).map(|_| verify(&stale))).await {
            assert_eq!(result, Err(failed.into()));
        }
        assert!(verify(&right).await.is_ok());
        assert_eq!(verify(&stale).now_or_never(), Some(Err(failed.into())));
    }
}
