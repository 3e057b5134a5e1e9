//! The verifier key and its encryption under the cluster secret.
//!
//! The key is random, so verifiers survive a rotation of the secret: only the key is wrapped again. The wrapping key is
//! an Argon2id hash of the secret, so guessing the secret from a disk costs as much as guessing a password.

use crate::scram_keys::hmac;
use argon2::{Algorithm, Argon2, Params, Version};
use rollcall_cluster::{PasswordVerifier, VerifierKeyId, WrappedVerifierKey};
use sha2::{Digest as _, Sha256};

/// A shorter cluster secret disables verifiers, because one correct guess of it would weaken all passwords.
pub const VERIFIER_SECRET_BYTES_MIN: usize = 16;

// Stored keys depend on these values, so they do not follow the parameters for new password hashes.
const WRAP_MEMORY_KIB: u32 = 19 * 1024;
const WRAP_PASSES: u32 = 2;
const KEY_ID_LABEL: &[u8] = b"rollcall: verifier key id";

/// A fast digest of a password and its stored hash. It is never stored or logged.
#[derive(Clone, Copy)]
pub(crate) struct PasswordDigest([u8; 32]);

impl PasswordDigest {
    pub(crate) fn new(password: &[u8], stored_hash: &str) -> Self {
        let digest = Sha256::new_with_prefix((stored_hash.len() as u64).to_be_bytes());
        PasswordDigest(digest.chain_update(stored_hash).chain_update(password).finalize().into())
    }
}

/// The unencrypted key. It exists only in memory.
#[derive(Clone, Copy)]
pub struct VerifierKey {
    pub(crate) id: VerifierKeyId,
    bytes: [u8; 32],
}

impl VerifierKey {
    pub(super) fn new(bytes: [u8; 32]) -> Self {
        VerifierKey { id: truncate(hmac(&bytes, KEY_ID_LABEL)), bytes }
    }

    fn wrap(&self, pads: &[[u8; 32]]) -> WrappedVerifierKey {
        let mut copies: Vec<_> = pads.iter().map(|pad| xor(&self.bytes, pad)).collect();
        copies.sort_unstable();
        WrappedVerifierKey { id: self.id, copies }
    }

    pub(crate) fn verifier(&self, digest: PasswordDigest) -> PasswordVerifier {
        PasswordVerifier(truncate(hmac(&self.bytes, &digest.0)))
    }
}

/// The cluster secrets of this node.
#[derive(Clone)]
pub struct VerifierSecrets {
    pub primary: String,
    pub accepted: Vec<String>,
}

/// What a node makes of the stored key.
#[derive(Default)]
pub struct VerifierKeyPlan {
    /// The stored key, if one of the node's secrets unwraps it.
    pub unwrapped: Option<VerifierKey>,
    /// What the cluster should store.
    pub desired: Option<WrappedVerifierKey>,
}

impl VerifierSecrets {
    /// Wraps the stored key under exactly this node's secrets. A key that none of them unwraps is replaced.
    ///
    /// This computes one hash per secret, so do not call it on an async thread. Returns `None` if hashing fails.
    #[must_use]
    pub fn plan(&self, stored: Option<&WrappedVerifierKey>) -> Option<VerifierKeyPlan> {
        if let Some(WrappedVerifierKey { id, copies }) = stored {
            let pads = self.pads(id)?;
            let unwrap =
                |copy: &[u8; 32]| pads.iter().map(|pad| VerifierKey::new(xor(copy, pad))).find(|key| key.id == *id);
            if let Some(key) = copies.iter().find_map(unwrap) {
                return Some(VerifierKeyPlan { unwrapped: Some(key), desired: Some(key.wrap(&pads)) });
            }
        }

        let key = VerifierKey::new(rand::random());
        Some(VerifierKeyPlan { unwrapped: None, desired: Some(key.wrap(&self.pads(&key.id)?)) })
    }

    fn pads(&self, id: &VerifierKeyId) -> Option<Vec<[u8; 32]>> {
        let accepted = self.accepted.iter().filter(|secret| secret.len() >= VERIFIER_SECRET_BYTES_MIN);
        accepted.chain([&self.primary]).map(|secret| wrapping_pad(secret, id)).collect()
    }
}

/// The key's id is the salt, so a pad never encrypts two different keys.
fn wrapping_pad(secret: &str, id: &VerifierKeyId) -> Option<[u8; 32]> {
    let params = Params::new(WRAP_MEMORY_KIB, WRAP_PASSES, 1, None).ok()?;
    let mut pad = [0; 32];
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(secret.as_bytes(), id, &mut pad)
        .ok()?;
    Some(pad)
}

fn xor(left: &[u8; 32], right: &[u8; 32]) -> [u8; 32] {
    std::array::from_fn(|index| left[index] ^ right[index])
}

fn truncate(mac: [u8; 32]) -> [u8; 16] {
    std::array::from_fn(|index| mac[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(secrets: &[&str], stored: Option<&WrappedVerifierKey>) -> WrappedVerifierKey {
        let accepted = secrets[1..].iter().map(ToString::to_string).collect();
        VerifierSecrets { primary: secrets[0].to_owned(), accepted }.plan(stored).unwrap().desired.unwrap()
    }

    #[test]
    fn a_rotation_keeps_the_key_and_ends_without_the_old_secret() {
        let old = "the old cluster secret";
        let new = "the new cluster secret";
        let before = desired(&[old], None);
        let during = desired(&[new, old], Some(&before));
        assert_eq!(desired(&[old, new, "weak"], Some(&during)), during, "the nodes agree");

        let after = desired(&[new], Some(&during));
        assert_eq!((after.id, after.copies.len()), (before.id, 1));
        assert_eq!(desired(&[old], Some(&desired(&[new, old], Some(&after)))), before, "a rollback");
        assert_ne!(desired(&[old], Some(&after)).id, after.id, "a key that cannot be unwrapped is replaced");
    }

    /// The expected values were computed with Python's `hmac` and `hashlib`.
    #[test]
    fn stored_verifiers_keep_their_meaning() {
        let key = VerifierKey::new([7; 32]);
        let verifier = key.verifier(PasswordDigest::new(b"password", "$hash"));
        assert_eq!(
            [key.id, verifier.0].map(u128::from_be_bytes),
            [0x41fcd272611fb7c3f20222d224621a7c, 0x0aeb834427f363c8659d82fcdabff1ba]
        );
    }
}
