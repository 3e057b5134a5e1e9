//! Creates and verifies handshake proofs based on the cluster secret.
//!
//! A proof is an HMAC-SHA256 (RFC 2104) over a purpose label, the protocol version, both challenges and all handshake
//! fields except the address hints, each prefixed with its length. The label differs by direction, which prevents
//! reflection. The target node id is included, so a proof for one node is invalid on any other. The handshake
//! runs inside TLS, except with a peer of a release up to 0.6.0.

use hmac::{Hmac, KeyInit as _, Mac};
use rand::Rng as _;
use rollcall_proto::{Claim, PROTOCOL_VERSION, Welcome};
use sha2::{Digest as _, Sha256};

/// Size of a challenge in bytes.
pub(crate) const NONCE_BYTES: usize = 32;

/// The SHA-256 block size, to which HMAC pads its key.
const BLOCK_BYTES: usize = 64;

const CALLER_LABEL: &[u8] = b"rollcall mesh: the caller proves";
const CALLEE_LABEL: &[u8] = b"rollcall mesh: the callee proves";

/// Generates a random challenge.
pub(crate) fn nonce() -> [u8; NONCE_BYTES] {
    let mut bytes = [0; NONCE_BYTES];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

/// The HMAC key derived from the cluster secret.
#[derive(Clone)]
pub(crate) struct Secret(Hmac<Sha256>);

impl Secret {
    pub(crate) fn new(secret: &str) -> Self {
        let digest = Sha256::digest(secret.as_bytes());
        let mut key = [0; BLOCK_BYTES];
        key[..digest.len()].copy_from_slice(&digest);
        Secret(Hmac::new(&key.into()))
    }

    /// Computes the HMAC with which the dialling node proves that it knows the secret. It covers that node's handshake
    /// fields except `proof`.
    pub(crate) fn prove_claim(&self, claim: &Claim, challenge: &[u8]) -> Vec<u8> {
        self.claim_mac(CALLER_LABEL, claim, challenge).finalize().into_bytes().to_vec()
    }

    /// Verifies the HMAC in the dialling node's handshake message, in constant time.
    pub(crate) fn is_claim_valid(&self, claim: &Claim, challenge: &[u8]) -> bool {
        self.claim_mac(CALLER_LABEL, claim, challenge).verify_slice(&claim.proof).is_ok()
    }

    /// Computes the HMAC with which the accepting node proves that it knows the secret. It covers both handshake
    /// messages except their `proof` fields.
    pub(crate) fn prove_welcome(&self, claim: &Claim, challenge: &[u8], welcome: &Welcome) -> Vec<u8> {
        self.welcome_mac(claim, challenge, welcome).finalize().into_bytes().to_vec()
    }

    /// Verifies the HMAC in the accepting node's handshake response, in constant time.
    pub(crate) fn is_welcome_valid(&self, claim: &Claim, challenge: &[u8], welcome: &Welcome) -> bool {
        self.welcome_mac(claim, challenge, welcome).verify_slice(&welcome.proof).is_ok()
    }

    fn claim_mac(&self, purpose: &[u8], claim: &Claim, challenge: &[u8]) -> Hmac<Sha256> {
        let mut mac = self.0.clone();
        add_field(&mut mac, purpose);
        add_field(&mut mac, &PROTOCOL_VERSION.to_be_bytes());
        add_field(&mut mac, claim.cluster_name.as_bytes());
        add_field(&mut mac, claim.cluster_id.as_bytes());

        add_field(&mut mac, &claim.node.to_be_bytes());
        add_field(&mut mac, &claim.target.to_be_bytes());
        add_field(&mut mac, &claim.nonce);
        add_field(&mut mac, challenge);
        mac
    }

    fn welcome_mac(&self, claim: &Claim, challenge: &[u8], welcome: &Welcome) -> Hmac<Sha256> {
        let mut mac = self.claim_mac(CALLEE_LABEL, claim, challenge);
        add_field(&mut mac, &welcome.node.to_be_bytes());
        add_field(&mut mac, welcome.cluster_id.as_bytes());
        add_field(&mut mac, &welcome.hello);
        mac
    }
}

/// Adds a length-prefixed field to the MAC, so that different field lists never produce the same input.
fn add_field(mac: &mut Hmac<Sha256>, bytes: &[u8]) {
    mac.update(&u64::try_from(bytes.len()).unwrap_or(u64::MAX).to_be_bytes());
    mac.update(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim() -> Claim {
        Claim {
            cluster_name: "lab".to_owned(),
            cluster_id: "c1".to_owned(),
            node: 1,
            target: 2,
            nonce: vec![7; NONCE_BYTES].into(),
            ..Claim::default()
        }
    }

    fn welcome() -> Welcome {
        Welcome { node: 2, cluster_id: "c1".to_owned(), hello: b"hello".to_vec().into(), ..Welcome::default() }
    }

    #[test]
    fn a_claim_is_accepted_with_the_same_secret_and_challenge_only() {
        let secret = Secret::new("change-me");
        let mut claim = claim();
        claim.proof = secret.prove_claim(&claim, b"challenge").into();
        assert!(secret.is_claim_valid(&claim, b"challenge"));
        assert!(!secret.is_claim_valid(&claim, b"another"));
        assert!(!Secret::new("change-mf").is_claim_valid(&claim, b"challenge"));
    }

    #[test]
    fn the_proof_covers_every_claim_field() {
        let secret = Secret::new("change-me");
        let mut good = claim();
        good.proof = secret.prove_claim(&good, b"challenge").into();

        let changes: [fn(&mut Claim); 7] = [
            |c| c.cluster_name = "lax".to_owned(),
            |c| c.cluster_id = "c2".to_owned(),
            |c| c.node = 3,
            |c| c.target = 3,
            |c| c.nonce = vec![8; NONCE_BYTES].into(),
            |c| c.proof = Default::default(),
            |c| {
                c.cluster_name = "labc".to_owned();
                c.cluster_id = "1".to_owned();
            },
        ];

        for change in changes {
            let mut changed = good.clone();
            change(&mut changed);
            assert!(!secret.is_claim_valid(&changed, b"challenge"), "{changed:?}");
        }
    }

    #[test]
    fn a_welcome_proof_covers_the_hello_and_rejects_a_reflected_claim() {
        let secret = Secret::new("change-me");
        let claim = claim();
        let mut good = welcome();
        good.proof = secret.prove_welcome(&claim, b"challenge", &good).into();
        assert!(secret.is_welcome_valid(&claim, b"challenge", &good));

        let changes: [fn(&mut Welcome); 4] = [
            |w| w.node = 3,
            |w| w.cluster_id = "c2".to_owned(),
            |w| w.hello = b"hellp".to_vec().into(),
            |w| w.proof = Default::default(),
        ];

        for change in changes {
            let mut changed = good.clone();
            change(&mut changed);
            assert!(!secret.is_welcome_valid(&claim, b"challenge", &changed), "{changed:?}");
        }

        let mut reflected = good.clone();
        reflected.proof = secret.prove_claim(&claim, b"challenge").into();
        assert!(!secret.is_welcome_valid(&claim, b"challenge", &reflected));
    }

    #[test]
    fn challenges_do_not_repeat() {
        assert_ne!(nonce(), nonce());
    }
}
