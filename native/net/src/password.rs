//! Password hashing with Argon2id (RFC 9106). Each call takes tens of milliseconds and 19 MiB, so
//! async code must run it on a blocking thread.

use argon2::password_hash::SaltString;
use argon2::{Algorithm, Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier, Version};
use raft_core::store::auth::Secret;

/// The memory in KiB and the number of passes, as OWASP recommends.
const MEMORY_KIB: u32 = 19 << 10;
const PASSES: u32 = 2;

/// A stored hash may demand this many times the passes and lanes, but no more memory. Clients
/// supply hashes, so without a bound one log-in could exhaust a node.
const COST_FACTOR_MAX: u32 = 4;

fn hasher() -> Argon2<'static> {
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).expect("the parameters are valid");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

/// Returns `N` bytes from the operating system's random number generator.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("OS random number generator failed");
    bytes
}

/// Hashes `password` with a random salt. The result is a PHC string.
pub fn hash(password: &Secret) -> Secret {
    let salt = SaltString::encode_b64(&random_bytes::<16>()).expect("the salt's length is valid");
    let hash = hasher().hash_password(password.expose(), &salt);
    Secret::new(hash.expect("a secret is shorter than 4 GiB").to_string())
}

/// Whether `stored` is the hash of `password`. A missing or unusable hash takes as long to reject
/// as a wrong password, so that the time does not reveal whether a user exists.
pub fn verify(password: &Secret, stored: Option<&Secret>) -> bool {
    match stored.and_then(parse) {
        Some(stored) => hasher().verify_password(password.expose(), &stored).is_ok(),
        None => {
            std::hint::black_box(hash(password));
            false
        }
    }
}

fn parse(stored: &Secret) -> Option<PasswordHash<'_>> {
    let hash = PasswordHash::new(str::from_utf8(stored.expose()).ok()?).ok()?;
    let at_most = |name: &str, max| hash.params.get_decimal(name).is_some_and(|cost| cost <= max);
    let is_quick = at_most("t", PASSES * COST_FACTOR_MAX) && at_most("p", COST_FACTOR_MAX);
    (is_quick && at_most("m", MEMORY_KIB)).then_some(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_password_matches_its_hash() {
        let stored = hash(&Secret::new("right"));
        assert!(verify(&Secret::new("right"), Some(&stored)));
        assert!(!verify(&Secret::new("wrong"), Some(&stored)));
        assert!(!verify(&Secret::new(""), None));

        let costly = str::from_utf8(stored.expose()).unwrap().replace("m=19456", "m=19457");
        assert!(parse(&stored).is_some() && parse(&Secret::new(costly)).is_none());
    }
}
