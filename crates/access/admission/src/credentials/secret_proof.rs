//! Emergency admin access for when no admin user is left. A caller on the node's own machine that knows the cluster
//! secret may act as an admin. The caller never sends the secret, only a value derived from it that is valid for one
//! minute.

use crate::{credentials::api_token::constant_time_eq, scram_keys::hmac};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use std::time::{SystemTime, UNIX_EPOCH};

const PREFIX: &str = "Bearer rcs_";
const PURPOSE: &[u8] = b"rollcall: act as an admin, at second ";
const PROOF_VALIDITY_S: u64 = 60;

/// Returns an `Authorization` header value for the management API that is valid for one minute.
#[must_use]
pub fn prove_secret(secret: &str) -> String {
    let now = now_s();
    format!("{PREFIX}{now}_{}", URL_SAFE_NO_PAD.encode(compute_mac(secret, now)))
}

pub(crate) fn is_valid_proof(authorization: &[u8], secret: &str) -> bool {
    let proof = || {
        let (at, proof) = std::str::from_utf8(authorization).ok()?.strip_prefix(PREFIX)?.split_once('_')?;
        let proof: [u8; 32] = URL_SAFE_NO_PAD.decode(proof).ok()?.try_into().ok()?;
        Some((at.parse().ok()?, proof))
    };

    proof().is_some_and(|(at, proof)| {
        now_s().abs_diff(at) <= PROOF_VALIDITY_S && constant_time_eq(&compute_mac(secret, at), &proof)
    })
}

fn compute_mac(secret: &str, at: u64) -> [u8; 32] {
    hmac(secret.as_bytes(), &[PURPOSE, &at.to_be_bytes()].concat())
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_proof_is_bound_to_its_secret_and_minute() {
        let proof = prove_secret("a");
        assert!(is_valid_proof(proof.as_bytes(), "a"));
        assert!(!is_valid_proof(proof.as_bytes(), "b"));

        let (at, code_of) = proof.strip_prefix(PREFIX).unwrap().split_once('_').unwrap();
        let later = at.parse::<u64>().unwrap() + 1;
        assert!(!is_valid_proof(format!("{PREFIX}{later}_{code_of}").as_bytes(), "a"));

        let old = now_s() - PROOF_VALIDITY_S - 2;
        let old = format!("{PREFIX}{old}_{}", URL_SAFE_NO_PAD.encode(compute_mac("a", old)));
        assert!(!is_valid_proof(old.as_bytes(), "a"));

        for nonsense in ["", PREFIX, "Bearer rct_1_2", "Bearer rcs_1", "Bearer rcs_x_y"] {
            assert!(!is_valid_proof(nonsense.as_bytes(), "a"), "{nonsense}");
        }
    }
}
