//! Keys of each kind, and tokens signed with them.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PublicKeyData};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, RsaEncoding, RsaKeyPair, RsaPublicKeyComponents},
};
use rollcall_authenticators::{HmacSecretEncoding, VerifyingKeys};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

/// Made for these tests.
const RSA_PRIVATE: &[u8] = include_bytes!("rsa.pem");
const RSA_PUBLIC: &[u8] = include_bytes!("rsa.pub.pem");
pub(crate) const SECRET: &str = "a secret for tests that is long enough";

/// A key with its algorithms.
pub(crate) struct Signer {
    key: EncodingKey,
    pub(crate) algorithms: Vec<Algorithm>,
    public_pem: Option<Vec<u8>>,
    jwk: Option<Value>,
}

fn of_curve(kind: &'static rcgen::SignatureAlgorithm, algorithm: Algorithm, curve: &str) -> Signer {
    let pair = KeyPair::generate_for(kind).unwrap();
    let private = pair.serialize_pem();
    let point = pair.der_bytes();
    let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let (key, jwk) = if algorithm == Algorithm::EdDSA {
        let jwk = json!({"kty": "OKP", "crv": curve, "x": text(point)});
        (EncodingKey::from_ed_pem(private.as_bytes()).unwrap(), jwk)
    } else {
        let (x, y) = point[1..].split_at((point.len() - 1) / 2);
        let jwk = json!({"kty": "EC", "crv": curve, "x": text(x), "y": text(y), "use": "sig"});
        (EncodingKey::from_ec_pem(private.as_bytes()).unwrap(), jwk)
    };

    let public_pem = Some(pair.public_key_pem().into_bytes());
    Signer { key, algorithms: vec![algorithm], public_pem, jwk: Some(jwk) }
}

pub(crate) fn p256() -> Signer {
    of_curve(&PKCS_ECDSA_P256_SHA256, Algorithm::ES256, "P-256")
}

/// One of every kind.
pub(crate) fn every_kind() -> Vec<Signer> {
    let hmac = Signer {
        key: EncodingKey::from_secret(SECRET.as_bytes()).unwrap(),
        algorithms: vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512],
        public_pem: None,
        jwk: Some(json!({"kty": "oct", "k": URL_SAFE_NO_PAD.encode(SECRET)})),
    };

    let rsa_key = EncodingKey::from_rsa_pem(RSA_PRIVATE).unwrap();
    let rsa_pair = RsaKeyPair::from_der(rsa_key.as_bytes()).unwrap();
    let RsaPublicKeyComponents::<Vec<u8>> { n, e } = rsa_pair.public().into();
    let rsa = Signer {
        key: rsa_key,
        algorithms: vec![
            Algorithm::RS256,
            Algorithm::RS384,
            Algorithm::RS512,
            Algorithm::PS256,
            Algorithm::PS384,
            Algorithm::PS512,
        ],
        public_pem: Some(RSA_PUBLIC.to_vec()),
        jwk: Some(json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode(n), "e": URL_SAFE_NO_PAD.encode(e)})),
    };

    vec![
        hmac,
        rsa,
        p256(),
        of_curve(&PKCS_ECDSA_P384_SHA384, Algorithm::ES384, "P-384"),
        of_curve(&PKCS_ED25519, Algorithm::EdDSA, "Ed25519"),
    ]
}

pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Returns a token with any header.
pub(crate) fn sign(header: &Value, claims: &Value, key: &EncodingKey, algorithm: Algorithm) -> String {
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = signature_of(message.as_bytes(), key.as_bytes(), algorithm);
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn signature_of(message: &[u8], key: &[u8], algorithm: Algorithm) -> Vec<u8> {
    let random = SystemRandom::new();
    let hmac = |algorithm| hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec();
    let ecdsa = |algorithm| {
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, key, &random).unwrap();
        pair.sign(&random, message).unwrap().as_ref().to_vec()
    };
    let rsa = |padding: &'static dyn RsaEncoding| {
        let pair = RsaKeyPair::from_der(key).unwrap();
        let mut signature = vec![0; pair.public().modulus_len()];
        pair.sign(padding, &random, message, &mut signature).unwrap();
        signature
    };

    match algorithm {
        Algorithm::HS256 => hmac(hmac::HMAC_SHA256),
        Algorithm::HS384 => hmac(hmac::HMAC_SHA384),
        Algorithm::HS512 => hmac(hmac::HMAC_SHA512),
        Algorithm::RS256 => rsa(&signature::RSA_PKCS1_SHA256),
        Algorithm::RS384 => rsa(&signature::RSA_PKCS1_SHA384),
        Algorithm::RS512 => rsa(&signature::RSA_PKCS1_SHA512),
        Algorithm::PS256 => rsa(&signature::RSA_PSS_SHA256),
        Algorithm::PS384 => rsa(&signature::RSA_PSS_SHA384),
        Algorithm::PS512 => rsa(&signature::RSA_PSS_SHA512),
        Algorithm::ES256 => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::ES384 => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        Algorithm::EdDSA => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).unwrap().sign(message).as_ref().to_vec(),
        other => panic!("no key signs with {other:?}"),
    }
}

impl Signer {
    pub(crate) fn token(&self, algorithm: Algorithm, key_id: Option<&str>, claims: &Value) -> String {
        let header = Header { kid: key_id.map(str::to_owned), ..Header::new(algorithm) };
        sign(&json!(header), claims, &self.key, algorithm)
    }

    /// What verifies it.
    pub(crate) fn verifying(&self) -> VerifyingKeys {
        match &self.public_pem {
            Some(pem) => VerifyingKeys::public_key(pem).unwrap(),
            None => VerifyingKeys::hmac(SECRET, HmacSecretEncoding::Plain).unwrap(),
        }
    }

    /// As a member of a key set.
    pub(crate) fn jwk(&self, key_id: &str) -> Option<Value> {
        let mut jwk = self.jwk.clone()?;
        jwk["kid"] = json!(key_id);
        Some(jwk)
    }
}
