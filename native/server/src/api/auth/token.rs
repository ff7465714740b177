//! Tokens: claims signed with HMAC-SHA256 under the cluster's replicated key.
//!
//! A token needs no state of its own, so it is valid at every node and across restarts. The replica
//! refuses it once its user is deleted or has a new password, or the key has been discarded.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hashbrown::HashMap;
use raft_kv_protocol::api::{Caller, Name, Secret};
use raft_kv_protocol::id::ClusterId;
use raft_kv_store::auth::Auth;
use std::sync::{Mutex, PoisonError};

/// The most tokens whose last use a node remembers.
const EXTENDED_MAX: usize = 100_000;

/// An upper bound on the length of a token that this module has made.
const TOKEN_BYTES_MAX: usize = 512;

type Tag = [u8; 32];

/// What a token asserts.
#[derive(Debug)]
pub(super) struct Claims {
    /// The [`Auth::generation`] at its issue. A node that is not there yet must catch up.
    generation: u64,
    /// In seconds since 1970.
    expires_at: u64,
    password_revision: u64,
    user: Name,
}

impl Claims {
    pub(super) fn new(
        user: Name,
        password_revision: u64,
        generation: u64,
        expires_at: u64,
    ) -> Self {
        Self { generation, expires_at, password_revision, user }
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [self.generation, self.expires_at, self.password_revision];
        [numbers.map(u64::to_le_bytes).as_flattened(), self.user.as_bytes()].concat()
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut number = || {
            let (first, rest) = bytes.split_first_chunk()?;
            bytes = rest;
            Some(u64::from_le_bytes(*first))
        };
        let (generation, expires_at, password_revision) = (number()?, number()?, number()?);
        let user = str::from_utf8(bytes).ok()?.into();
        Some(Self { generation, expires_at, password_revision, user })
    }
}

/// Signs and verifies the tokens of one cluster.
#[derive(Debug)]
pub(super) struct Tokens {
    /// Signed too, so that a token never passes in another cluster.
    cluster: ClusterId,
    /// For how many seconds each use extends a token at this node.
    idle_secs: u64,
    extended: Mutex<Extended>,
}

/// The tokens that are in use near or beyond the end of their lifetime.
#[derive(Default)]
struct Extended {
    valid_until: HashMap<Tag, u64>,
    swept_at: u64,
}

impl std::fmt::Debug for Extended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extended").finish_non_exhaustive()
    }
}

impl Tokens {
    pub(super) fn new(cluster: ClusterId, idle_secs: u64) -> Self {
        Self { cluster, idle_secs, extended: Mutex::default() }
    }

    pub(super) fn sign(&self, key: &Secret, claims: &Claims) -> Secret {
        let claims = claims.encode();
        let tag = hmac::sign(&hmac_key(key), &self.message(&claims));
        Secret::new(BASE64_URL_SAFE_NO_PAD.encode([&claims[..], tag.as_ref()].concat()))
    }

    /// Returns the caller that `token` proves at time `now`, and whether the token claims to be
    /// newer than `users`.
    pub(super) fn verify(&self, users: &Auth, token: &Secret, now: u64) -> (Caller, bool) {
        let mut buffer = [0; TOKEN_BYTES_MAX];
        let length = BASE64_URL_SAFE_NO_PAD.decode_slice(token.expose(), &mut buffer).unwrap_or(0);
        let parts = buffer[..length].split_last_chunk();
        let Some((signed, tag, claims)) =
            parts.and_then(|(signed, tag)| Some((signed, tag, Claims::decode(signed)?)))
        else {
            return (Caller::Unverified, false);
        };
        let is_signed =
            |key: &Secret| hmac::verify(&hmac_key(key), &self.message(signed), &tag[..]).is_ok();
        let Claims { generation, expires_at, password_revision, user: name } = claims;
        let caller = Caller::User { name, password_revision: Some(password_revision) };
        // The revision must hold under this key. Otherwise a thief of the key could claim one that
        // becomes valid after the key has been replaced.
        let is_valid = users.token_key().is_some_and(is_signed)
            && users.require_login(&caller).is_ok()
            && self.record_use(tag, expires_at, now);
        let caller = if is_valid { caller } else { Caller::Unverified };
        (caller, generation > users.generation())
    }

    fn message(&self, claims: &[u8]) -> Vec<u8> {
        [&self.cluster.0.to_le_bytes()[..], claims].concat()
    }

    /// Extends a genuine token. Returns `false` if it has expired.
    fn record_use(&self, tag: &Tag, expires_at: u64, now: u64) -> bool {
        if now + self.idle_secs < expires_at {
            return true;
        }
        let mut extended = self.extended.lock().unwrap_or_else(PoisonError::into_inner);
        let Extended { valid_until, swept_at } = &mut *extended;
        if now.abs_diff(*swept_at) > self.idle_secs {
            valid_until.retain(|_, until| now < *until);
            *swept_at = now;
        }
        let known = valid_until.get(tag).copied();
        let is_valid = now < known.unwrap_or(expires_at);
        if is_valid && (known.is_some() || valid_until.len() < EXTENDED_MAX) {
            valid_until.insert(*tag, now + self.idle_secs);
        }
        is_valid
    }
}

fn hmac_key(key: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.expose())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use raft_kv_protocol::api::{AuthChange, Command, ROOT, Write};
    use raft_kv_protocol::id::Index;
    use raft_kv_protocol::time::ClusterTime;
    use raft_kv_store::Store;

    const LIFETIME_SECS: u64 = 3_600;
    const IDLE_SECS: u64 = 300;

    /// Enabled authentication with only the user root.
    pub(in crate::api::auth) fn users(password_hash: Option<Secret>) -> Auth {
        store(password_hash).auth().clone()
    }

    fn store(password_hash: Option<Secret>) -> Store {
        let mut store = Store::default();
        for change in [
            AuthChange::AddUser { user: ROOT.into(), password_hash },
            AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() },
            AuthChange::Enable { token_key: Secret::new("key") },
        ] {
            let command = Command::new(None, Write::Auth(change));
            store.apply(Index(1), ClusterTime(0), &command).1.unwrap();
        }
        store
    }

    fn sign(tokens: &Tokens, users: &Auth) -> Secret {
        let claims = Claims::new(ROOT.into(), 2, users.generation(), LIFETIME_SECS);
        tokens.sign(users.token_key().unwrap(), &claims)
    }

    #[test]
    fn token_is_valid_only_unchanged_and_in_its_cluster() {
        let (tokens, users) = (Tokens::new(ClusterId(1), IDLE_SECS), users(None));
        let token = sign(&tokens, &users);
        let root = Caller::User { name: ROOT.into(), password_revision: Some(2) };
        assert_eq!(tokens.verify(&users, &token, 0), (root, false));
        assert_eq!(tokens.verify(&Auth::default(), &token, 0), (Caller::Unverified, true));
        assert_eq!(
            Tokens::new(ClusterId(2), IDLE_SECS).verify(&users, &token, 0).0,
            Caller::Unverified
        );
        for at in 0..token.expose().len() {
            let mut changed = token.expose().to_vec();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            for forged in [&changed[..], &token.expose()[..at]] {
                assert_eq!(tokens.verify(&users, &Secret::new(forged), 0).0, Caller::Unverified);
            }
        }
    }

    #[test]
    fn restored_cluster_accepts_only_the_first_key_that_it_is_supplied() {
        let (tokens, mut store) = (
            Tokens::new(ClusterId(1), IDLE_SECS),
            store(None).restored(0, Default::default()).unwrap(),
        );
        let claims = Claims::new(ROOT.into(), 2, 0, LIFETIME_SECS);
        let accepted = |store: &Store| {
            ["key", "", "first", "second"].map(|key| {
                tokens
                    .verify(store.auth(), &tokens.sign(&Secret::new(key), &claims), 0)
                    .0
                    .name()
                    .is_some()
            })
        };
        assert!(store.auth().is_enabled());
        assert_eq!(accepted(&store), [false; 4]);
        for token_key in ["first", "second"].map(Secret::new) {
            let write = Write::Auth(AuthChange::SupplyTokenKey { token_key });
            let command = Command::of(Caller::Node, None, write);
            store.apply(Index(2), ClusterTime(0), &command).1.unwrap();
        }
        assert_eq!(accepted(&store), [false, false, true, false]);
    }

    #[test]
    fn signed_token_with_another_password_revision_proves_nothing() {
        let (tokens, users) = (Tokens::new(ClusterId(1), IDLE_SECS), users(None));
        for revision in [0, 1, 3] {
            let claims = Claims::new(ROOT.into(), revision, 0, LIFETIME_SECS);
            let token = tokens.sign(users.token_key().unwrap(), &claims);
            assert_eq!(tokens.verify(&users, &token, 0).0, Caller::Unverified);
        }
    }

    #[test]
    fn token_outlasts_its_lifetime_only_while_it_is_in_use() {
        let (tokens, users) = (Tokens::new(ClusterId(1), IDLE_SECS), users(None));
        let token = sign(&tokens, &users);
        let is_valid = |tokens: &Tokens, now| tokens.verify(&users, &token, now).0.name().is_some();
        assert!(!is_valid(&Tokens::new(ClusterId(1), IDLE_SECS), LIFETIME_SECS));
        assert!((0..=2 * LIFETIME_SECS).step_by(200).all(|now| is_valid(&tokens, now)));
        assert!(!is_valid(&tokens, 2 * LIFETIME_SECS + IDLE_SECS));
    }
}
