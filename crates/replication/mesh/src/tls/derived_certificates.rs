//! Derives a node's certificates from the cluster secrets.
//!
//! Each secret yields the key of a root CA. A node generates an intermediate CA and a certificate at every start, and
//! each of its roots signs that intermediate. Ordinary path validation then accepts a peer that has any secret in
//! common with this node.
//!
//! The derivation and the names are part of the protocol: nodes that differ in them cannot connect.

use crate::config::MeshTls;
use argon2::{Algorithm, Argon2, Params, Version};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519};
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::error::Error;

/// The name in every derived certificate. The handshake that follows TLS checks which node has answered.
pub(crate) const SERVER_NAME: &str = "node.rollcall.invalid";

const ROOT_NAME: &str = "Rollcall cluster secret";
const INTERMEDIATE_NAME: &str = "Rollcall node";

const SALT: &[u8] = b"rollcall mesh: root key 1";
const ARGON2_MEMORY_KIB: u32 = 19 * 1024;
const ARGON2_PASSES: u32 = 2;
const ARGON2_LANES: u32 = 1;

const SEED_BYTES: usize = 32;
/// What precedes the seed in the PKCS #8 encoding of an Ed25519 key (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Returns certificates that are valid from 1975 to 4096, so a wrong clock does not matter.
pub(crate) fn derive(secrets: &[&str]) -> Result<MeshTls, Box<dyn Error>> {
    let intermediate = authority(INTERMEDIATE_NAME);
    let intermediate_key = KeyPair::generate_for(&PKCS_ED25519)?;

    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let issuer = Issuer::from_params(&intermediate, &intermediate_key);
    let mut chain = CertificateParams::new([SERVER_NAME.to_owned()])?.signed_by(&key, &issuer)?.pem();

    let mut roots = String::new();
    for secret in secrets {
        let root = CertifiedIssuer::self_signed(authority(ROOT_NAME), root_key(secret)?)?;
        chain.push_str(&intermediate.signed_by(&intermediate_key, &root)?.pem());
        roots.push_str(&root.pem());
    }

    Ok(MeshTls { ca: roots.into_bytes(), cert: chain.into_bytes(), key: key.serialize_pem().into_bytes() })
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Uses a password hash, because any caller receives a signature of this key, against which it can test guesses.
fn root_key(secret: &str) -> Result<KeyPair, Box<dyn Error>> {
    let params = Params::new(ARGON2_MEMORY_KIB, ARGON2_PASSES, ARGON2_LANES, None).map_err(|e| e.to_string())?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);

    let mut seed = [0; SEED_BYTES];
    argon2.hash_password_into(secret.as_bytes(), SALT, &mut seed).map_err(|e| e.to_string())?;

    let encoded = PrivatePkcs8KeyDer::from([PKCS8_PREFIX, &seed].concat());
    Ok(KeyPair::from_pkcs8_der_and_sign_algo(&encoded, &PKCS_ED25519)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_yields_the_same_root_key_in_every_release() {
        let key = root_key("a secret").unwrap();
        let public: String = key.public_key_raw().iter().map(|byte| format!("{byte:02x}")).collect();

        assert_eq!(public, "cb928d55c0d99d5dcca3970aa7106c0aa8677bc937c37901dc302ad7594b8bc4");
    }
}
