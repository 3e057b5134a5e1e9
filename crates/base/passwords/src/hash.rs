//! A foreign password hash, the limits on its cost, and its verification.

use crate::{Digest, ForeignHashError, SaltPosition, hash_argon2};
use argon2::{Algorithm, Argon2, Params, Version};
use std::{fmt, ops::RangeInclusive};
use subtle::ConstantTimeEq as _;

// Stored hashes are checked against these limits at every login, so lowering one locks users out. They keep one
// verification at about two seconds of one core.
const SALT_BYTES_MAX: usize = 128;
/// A shorter hash would accept too many wrong passwords.
const HASH_BYTES: RangeInclusive<usize> = 16..=128;
/// Django 6.0 uses 1 200 000, and each of its releases uses more.
const PBKDF2_ITERATIONS: RangeInclusive<u64> = 1..=4_000_000;
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=15;
const ARGON2_MEMORY_KIB_MAX: u32 = 64 * 1024;
/// The limit on memory times passes.
const ARGON2_WORK_KIB_MAX: u64 = 256 * 1024;
const ARGON2_LANES_MAX: u32 = 8;

// Earlier releases cannot verify a stored hash with a higher cost.
const STORED_PBKDF2_ITERATIONS_MAX: u64 = 1_000_000;
const STORED_BCRYPT_COST_MAX: u32 = 13;

// The boundaries of `HashCost`.
const PBKDF2_NEGLIGIBLE_MAX: u64 = 1_000;
const PBKDF2_HIGH_MIN: u64 = 400_000;
const BCRYPT_HIGH_MIN: u32 = 10;
const ARGON2_HIGH_KIB_MIN: u32 = 38 * 1024;

const BCRYPT_SALT_BYTES: usize = 16;
const BCRYPT_HASH_BYTES: usize = 23;
/// bcrypt ignores the rest of a longer password.
const BCRYPT_KEY_BYTES_MAX: usize = 72;

/// The parameters of `mosquitto_passwd` 2.0.
const CLEAR_PASSWORD_ITERATIONS: u32 = 101;
const CLEAR_PASSWORD_SALT_BYTES: usize = 12;

/// A password hash from another broker, with cost parameters that are safe to verify.
#[derive(Clone, PartialEq, Eq)]
pub struct ForeignHash {
    pub(crate) scheme: Scheme,
    pub(crate) salt: Vec<u8>,
    pub(crate) hash: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scheme {
    Salted { digest: Digest, position: SaltPosition },
    Pbkdf2 { digest: Digest, iterations: u32 },
    Bcrypt { cost: u32 },
    Argon2id { memory_kib: u32, passes: u32, lanes: u32 },
}

/// The CPU time of one verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HashCost {
    /// Less than a millisecond, like a TLS handshake. An async thread may compute it.
    Negligible,
    Moderate,
    /// At least that of Rollcall's native hash.
    High,
}

impl fmt::Debug for ForeignHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForeignHash").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

impl ForeignHash {
    pub(crate) fn new(scheme: Scheme, salt: Vec<u8>, hash: Vec<u8>) -> Result<Self, ForeignHashError> {
        let require = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        require(salt.len() <= SALT_BYTES_MAX, ForeignHashError::SaltLength)?;
        require(HASH_BYTES.contains(&hash.len()), ForeignHashError::HashLength)?;
        match scheme {
            Scheme::Salted { digest, .. } => require(hash.len() == digest.output_bytes(), ForeignHashError::HashLength),
            Scheme::Pbkdf2 { digest, iterations } => require(
                PBKDF2_ITERATIONS.contains(&total_iterations(digest, iterations, &hash)),
                ForeignHashError::Pbkdf2Cost,
            ),
            Scheme::Bcrypt { cost } => {
                let lengths = (salt.len(), hash.len());
                require(lengths == (BCRYPT_SALT_BYTES, BCRYPT_HASH_BYTES), ForeignHashError::HashLength)?;
                require(BCRYPT_COSTS.contains(&cost), ForeignHashError::BcryptCost)
            }
            Scheme::Argon2id { memory_kib, passes, lanes } => {
                require(salt.len() >= argon2::MIN_SALT_LEN, ForeignHashError::SaltLength)?;
                let is_bounded = memory_kib <= ARGON2_MEMORY_KIB_MAX
                    && u64::from(memory_kib) * u64::from(passes) <= ARGON2_WORK_KIB_MAX
                    && lanes <= ARGON2_LANES_MAX;
                require(is_bounded, ForeignHashError::Argon2Cost)?;
                require(Params::new(memory_kib, passes, lanes, None).is_ok(), ForeignHashError::Malformed)
            }
        }?;

        Ok(ForeignHash { scheme, salt, hash })
    }

    /// Applies the lower limits of a hash that the cluster stores.
    pub(crate) fn storable(self) -> Result<Self, ForeignHashError> {
        match self.scheme {
            Scheme::Bcrypt { cost } if cost > STORED_BCRYPT_COST_MAX => Err(ForeignHashError::BcryptCost),
            Scheme::Pbkdf2 { digest, iterations }
                if total_iterations(digest, iterations, &self.hash) > STORED_PBKDF2_ITERATIONS_MAX =>
            {
                Err(ForeignHashError::Pbkdf2Cost)
            }
            _ => Ok(self),
        }
    }

    /// Creates a hash that is one round of a hash function over salt and password, as in EMQX.
    ///
    /// # Errors
    /// Fails if the hash is not the hexadecimal output of `digest`, or the salt is too long.
    pub fn salted_digest(
        digest: Digest,
        position: SaltPosition,
        salt: &[u8],
        hash_hex: &str,
    ) -> Result<Self, ForeignHashError> {
        let salt = if position == SaltPosition::None { Vec::new() } else { salt.to_vec() };
        ForeignHash::new(Scheme::Salted { digest, position }, salt, decode_hex(hash_hex)?)
    }

    /// Creates a PBKDF2 hash, as in EMQX. The length of the derived key is that of the hash.
    ///
    /// # Errors
    /// Fails if the hash is not hexadecimal, or a parameter exceeds its limit.
    pub fn pbkdf2(digest: Digest, iterations: u32, salt: &[u8], hash_hex: &str) -> Result<Self, ForeignHashError> {
        ForeignHash::new(Scheme::Pbkdf2 { digest, iterations }, salt.to_vec(), decode_hex(hash_hex)?)?.storable()
    }

    /// Hashes a password as `mosquitto_passwd` does. The result is weak, but fast enough for imports in which the
    /// native hash would take an hour.
    #[must_use]
    pub fn from_clear_password(password: &[u8]) -> Self {
        let digest = Digest::Sha512;
        let iterations = CLEAR_PASSWORD_ITERATIONS;
        let salt = rand::random::<[u8; CLEAR_PASSWORD_SALT_BYTES]>().to_vec();
        let hash = digest.pbkdf2(password, &salt, iterations, digest.output_bytes());
        ForeignHash { scheme: Scheme::Pbkdf2 { digest, iterations }, salt, hash }
    }

    /// Returns true if the password matches, comparing in constant time. This can take a second, so check
    /// [`Self::cost`] before calling it on an async thread.
    #[must_use]
    pub fn verify(&self, password: &[u8]) -> bool {
        self.compute(password).is_some_and(|computed| computed.ct_eq(&self.hash).into())
    }

    /// Returns false if the scheme accepts other passwords as equal to this one: bcrypt truncates long passwords, and
    /// bcrypt and HMAC pad with zero bytes. A new hash of such a password could lock out the user's other clients.
    #[must_use]
    pub fn identifies(&self, password: &[u8]) -> bool {
        match self.scheme {
            Scheme::Bcrypt { .. } => password.len() < BCRYPT_KEY_BYTES_MAX && !password.contains(&0),
            Scheme::Pbkdf2 { .. } => password.last() != Some(&0),
            Scheme::Salted { .. } | Scheme::Argon2id { .. } => true,
        }
    }

    #[must_use]
    pub fn cost(&self) -> HashCost {
        match self.scheme {
            Scheme::Salted { .. } => HashCost::Negligible,
            Scheme::Pbkdf2 { digest, iterations } => match total_iterations(digest, iterations, &self.hash) {
                ..=PBKDF2_NEGLIGIBLE_MAX => HashCost::Negligible,
                PBKDF2_HIGH_MIN.. => HashCost::High,
                _ => HashCost::Moderate,
            },
            Scheme::Bcrypt { cost } if cost >= BCRYPT_HIGH_MIN => HashCost::High,
            Scheme::Argon2id { memory_kib, passes, .. } if memory_kib * passes >= ARGON2_HIGH_KIB_MIN => HashCost::High,
            Scheme::Bcrypt { .. } | Scheme::Argon2id { .. } => HashCost::Moderate,
        }
    }

    fn compute(&self, password: &[u8]) -> Option<Vec<u8>> {
        match self.scheme {
            Scheme::Salted { digest, position } => Some(digest.hash(&position.combine(password, &self.salt))),
            Scheme::Pbkdf2 { digest, iterations } => {
                Some(digest.pbkdf2(password, &self.salt, iterations, self.hash.len()))
            }
            Scheme::Bcrypt { cost } => {
                let key: Vec<u8> = password.iter().copied().chain([0]).take(BCRYPT_KEY_BYTES_MAX).collect();
                let output = bcrypt::bcrypt(cost, self.salt.as_slice().try_into().ok()?, &key);
                Some(output[..BCRYPT_HASH_BYTES].to_vec())
            }
            // The PHC parser of the `argon2` crate rejects Mosquitto's 64-byte salts, so this uses the raw function.
            Scheme::Argon2id { memory_kib, passes, lanes } => {
                let params = Params::new(memory_kib, passes, lanes, None).ok()?;
                let mut output = vec![0; self.hash.len()];
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
                hash_argon2(&argon2, password, &self.salt, &mut output).ok()?;
                Some(output)
            }
        }
    }
}

/// PBKDF2 repeats its iterations for each block of its output.
fn total_iterations(digest: Digest, iterations: u32, hash: &[u8]) -> u64 {
    hash.len().div_ceil(digest.output_bytes()) as u64 * u64::from(iterations)
}

pub(crate) fn decode_hex(text: &str) -> Result<Vec<u8>, ForeignHashError> {
    hex::decode(text).map_err(|_| ForeignHashError::NotHexadecimal)
}
