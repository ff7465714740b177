//! Password hashing with bcrypt, which is all that etcd can verify. The Argon2id hashes (RFC 9106)
//! that releases up to 0.5 have stored are verified too. Each call takes at least tens of
//! milliseconds and up to 19 MiB, so async code must run it on a blocking thread.

use argon2::{Argon2, PasswordHash, PasswordVerifier};
use raft_kv_protocol::api::Secret;
use raft_kv_protocol::error::Error;
use std::ops::RangeInclusive;

/// The name of the file that proves `secret`; see
/// [`Credentials::DataDirectory`](raft_kv_protocol::wire::Credentials::DataDirectory). Whoever can
/// only list the directory cannot tell the secret from it.
pub fn proof_name(secret: &Secret) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, secret.expose());
    let digits = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
    format!("recover-{}", String::from_iter(digits))
}

/// The supported costs of bcrypt. Each step doubles the time. A node hashes one password at a time,
/// so guesses against a costlier hash would make the log-ins of other users time out.
pub const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;

/// The default of etcd's `--bcrypt-cost`.
pub const BCRYPT_COST_DEFAULT: u32 = 10;

/// bcrypt ignores the rest of a longer password. As in etcd, such a password cannot be set, but it
/// matches the hash that an older release of etcd has made of it.
const BCRYPT_PASSWORD_BYTES_MAX: usize = 72;

/// The memory in KiB and the number of passes of a stored Argon2id hash.
const MEMORY_KIB: u32 = 19 << 10;
const PASSES: u32 = 2;

/// The most memory that hashing or verifying a password takes, in bytes.
pub const HASH_BYTES: u64 = (MEMORY_KIB as u64) << 10;

/// A stored hash may demand this many times the passes and lanes, but no more memory. Clients
/// supply hashes, so without a bound one log-in could exhaust a node.
const COST_FACTOR_MAX: u32 = 4;

/// Returns `N` bytes from the operating system's random number generator.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("OS random number generator failed");
    bytes
}

/// Hashes `password` with a random salt. The `cost` is clamped to [`BCRYPT_COSTS`], and defaults to
/// [`BCRYPT_COST_DEFAULT`].
///
/// # Errors
/// [`Error::Invalid`] if the password is too long, or has a NUL as text in UTF-16 does.
pub fn hash(password: &Secret, cost: Option<u32>) -> Result<Secret, Error> {
    let reason = if password.expose().len() > BCRYPT_PASSWORD_BYTES_MAX {
        format!("a password can have at most {BCRYPT_PASSWORD_BYTES_MAX} bytes; shorten it")
    } else if password.expose().contains(&0) {
        "the password has a NUL, so nobody could type it; save its file as UTF-8".to_owned()
    } else {
        return Ok(hash_any_length(password, cost));
    };
    Err(Error::Invalid { reason })
}

fn hash_any_length(password: &Secret, cost: Option<u32>) -> Secret {
    let (min, max) = BCRYPT_COSTS.into_inner();
    let cost = cost.unwrap_or(BCRYPT_COST_DEFAULT).clamp(min, max);
    let hash = bcrypt::hash_with_salt(password.expose(), cost, random_bytes());
    Secret::new(hash.expect("a valid cost").format_for_version(bcrypt::Version::TwoA))
}

/// Whether `stored` is a hash of `password`, of either kind. A missing or unusable hash takes as
/// long to reject as [`hash`] takes with `bcrypt_cost`, so that the time does not reveal whether a
/// user exists.
pub fn verify(password: &Secret, stored: Option<&Secret>, bcrypt_cost: Option<u32>) -> bool {
    if let Some(stored) = stored.and_then(parse_argon2) {
        Argon2::default().verify_password(password.expose(), &stored).is_ok()
    } else if let Some(stored) = stored.and_then(parse_bcrypt) {
        bcrypt::verify(password.expose(), stored).unwrap_or(false)
    } else {
        std::hint::black_box(hash_any_length(password, bcrypt_cost));
        false
    }
}

/// Whether `stored` is a hash of a known kind and a supported cost. No password matches any other.
pub fn is_usable(stored: &Secret) -> bool {
    parse_argon2(stored).is_some() || parse_bcrypt(stored).is_some()
}

/// The cost of `stored`, even an unsupported one, or `None` if it is not a bcrypt hash.
pub fn bcrypt_cost_of(stored: &Secret) -> Option<u32> {
    Some(str::from_utf8(stored.expose()).ok()?.parse::<bcrypt::HashParts>().ok()?.get_cost())
}

fn parse_bcrypt(stored: &Secret) -> Option<&str> {
    bcrypt_cost_of(stored).filter(|cost| BCRYPT_COSTS.contains(cost))?;
    str::from_utf8(stored.expose()).ok()
}

fn parse_argon2(stored: &Secret) -> Option<PasswordHash> {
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
        let argon2 =
            Secret::new("$argon2id$v=19$m=19456,t=2,p=1$YSBmaXhlZCBzYWx0$V99uRPdDI0UvYwxtAx4DFg");
        let bcrypt = hash(&Secret::new("right"), None).unwrap();
        assert_eq!([&argon2, &bcrypt].map(bcrypt_cost_of), [None, Some(10)]);
        for (stored, cheap, costly) in [(argon2, "m=19456", "m=19457"), (bcrypt, "$10$", "$15$")] {
            assert!(verify(&Secret::new("right"), Some(&stored), None));
            assert!(!verify(&Secret::new("wrong"), Some(&stored), None));
            assert!(!verify(&Secret::new(""), None, Some(4)));

            let costly = str::from_utf8(stored.expose()).unwrap().replace(cheap, costly);
            assert!(is_usable(&stored) && !is_usable(&Secret::new(costly)));
        }
    }

    #[test]
    fn bcrypt_refuses_to_set_a_long_password_but_verifies_its_start() {
        let of_length = |length| Secret::new("x".repeat(length));
        assert!([of_length(73), Secret::new("p\0w\0")].iter().all(|it| hash(it, None).is_err()));
        let stored = hash(&of_length(72), Some(4)).unwrap();
        let matches = [71, 72, 73].map(|length| verify(&of_length(length), Some(&stored), None));
        assert_eq!(matches, [false, true, true]);
    }
}
