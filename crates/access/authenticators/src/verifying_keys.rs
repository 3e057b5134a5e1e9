//! The keys that verify JWT signatures: an HMAC secret, a PEM public key or a JSON Web Key Set (RFC 7517). The key
//! determines the allowed algorithms; the token never does.

use crate::{SetupError, signature};
use base64::{
    Engine,
    alphabet::{STANDARD, URL_SAFE},
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose::URL_SAFE_NO_PAD},
};
use jsonwebtoken::{
    Algorithm, DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse},
};
use rollcall_text_files::Pem;
use serde_json::{Map, Value};
use std::{
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

/// The maximum number of keys read from a key set. Further keys are ignored.
pub(crate) const SET_KEYS_MAX: usize = 64;
/// The minimum length of an HMAC secret: 256 bits (RFC 7518, 3.2).
const SECRET_BYTES_MIN: usize = 32;

const HMAC: &[Algorithm] = &[Algorithm::HS256, Algorithm::HS384, Algorithm::HS512];
const RSA: &[Algorithm] =
    &[Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::PS256, Algorithm::PS384, Algorithm::PS512];
const EC: &[Algorithm] = &[Algorithm::ES256, Algorithm::ES384];
const ED: &[Algorithm] = &[Algorithm::EdDSA];

/// The encoding of a configured HMAC secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HmacSecretEncoding {
    /// The UTF-8 bytes of the text are the secret.
    Plain,
    /// Standard or URL-safe Base64, with or without padding.
    Base64,
}

struct VerifyingKey {
    id: Option<String>,
    /// Identifies the key material in a key set, within this process. A provider may reuse an id for a new key.
    tag: u64,
    key: DecodingKey,
    algorithms: Vec<Algorithm>,
}

/// A set of keys for verifying token signatures.
pub struct VerifyingKeys {
    keys: Vec<VerifyingKey>,
}

impl fmt::Debug for VerifyingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifyingKeys").field("keys", &self.keys.len()).finish()
    }
}

impl VerifyingKeys {
    /// Creates a key for HS256, HS384 and HS512 from a secret.
    ///
    /// # Errors
    /// Fails if the secret is too short or is not in the given encoding.
    pub fn hmac(secret: &str, written: HmacSecretEncoding) -> Result<Self, SetupError> {
        let secret = match written {
            HmacSecretEncoding::Plain => secret.as_bytes().to_vec(),
            HmacSecretEncoding::Base64 => decode_base64(secret).ok_or_else(|| {
                SetupError::new("the secret is not Base64; set secret_base64 = false if it is plain text")
            })?,
        };

        if secret.len() < SECRET_BYTES_MIN {
            return Err(SetupError::new(format!(
                "the secret has {} bytes, which is too easy to guess: use at least {SECRET_BYTES_MIN} bytes",
                secret.len()
            )));
        }

        let key = DecodingKey::from_secret(&secret).map_err(|error| SetupError::new(error.to_string()))?;
        Ok(VerifyingKeys::single(key, HMAC))
    }

    /// Parses a PEM public key: RSA for RS256 to PS512, P-256 or P-384 for ES256 or ES384, or Ed25519 for EdDSA.
    pub fn public_key(pem: &[u8]) -> Result<Self, SetupError> {
        let pem =
            Pem::parse(pem).and_then(|pem| pem.public_key()).map_err(|error| SetupError::new(error.to_string()))?;
        let pem = pem.as_bytes();
        let read = DecodingKey::from_rsa_pem(pem).map(|key| (key, RSA));
        let read = read.or_else(|_| DecodingKey::from_ec_pem(pem).map(|key| (key, EC)));
        let read = read.or_else(|_| DecodingKey::from_ed_pem(pem).map(|key| (key, ED)));
        let (key, algorithms) = read.map_err(|_| {
            SetupError::new(
                "expected an RSA, P-256, P-384 or Ed25519 public key in PEM format (-----BEGIN PUBLIC KEY-----)",
            )
        })?;

        Ok(VerifyingKeys::single(key, algorithms))
    }

    /// Parses a JSON Web Key Set. Skips keys that are not for signatures or have an unsupported type.
    ///
    /// # Errors
    /// Fails if the JSON is not a key set or contains no usable key.
    pub fn from_jwks(json: &[u8]) -> Result<Self, SetupError> {
        let set: Map<String, Value> =
            serde_json::from_slice(json).map_err(|_| SetupError::new("the key set is not a JSON object"))?;
        let Some(Value::Array(keys)) = set.get("keys") else {
            return Err(SetupError::new("the key set has no `keys` array"));
        };

        let keys: Vec<_> = keys.iter().take(SET_KEYS_MAX).filter_map(parse_jwk).collect();
        if keys.is_empty() {
            return Err(SetupError::new("the key set contains no key that can verify token signatures"));
        }

        Ok(VerifyingKeys { keys })
    }

    fn single(key: DecodingKey, algorithms: &[Algorithm]) -> Self {
        VerifyingKeys { keys: vec![VerifyingKey { id: None, tag: 0, key, algorithms: algorithms.to_vec() }] }
    }

    /// Returns true if a key matches the token's key id and algorithm.
    pub(crate) fn has_key_for(&self, key_id: Option<&str>, algorithm: Algorithm) -> bool {
        self.keys.iter().any(|key| key.matches(key_id, algorithm))
    }

    /// Returns the token's claims if one of the keys verifies its signature. The caller validates the header and the
    /// claims.
    pub(crate) fn verify(&self, token: &str, key_id: Option<&str>, algorithm: Algorithm) -> Option<Map<String, Value>> {
        self.verify_with_tag(token, key_id, algorithm).map(|(claims, _)| claims)
    }

    pub(crate) fn has_tag(&self, tag: u64) -> bool {
        self.keys.iter().any(|key| key.tag == tag)
    }

    pub(crate) fn contains_all_of(&self, other: &VerifyingKeys) -> bool {
        other.keys.iter().all(|key| self.has_tag(key.tag))
    }

    /// Like [`Self::verify`], and also returns the tag of the key.
    pub(crate) fn verify_with_tag(
        &self,
        token: &str,
        key_id: Option<&str>,
        algorithm: Algorithm,
    ) -> Option<(Map<String, Value>, u64)> {
        let (message, encoded_signature) = token.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(encoded_signature).ok()?;

        let mut fitting = self.keys.iter().filter(|key| key.matches(key_id, algorithm));
        let signer = fitting.find(|key| signature::is_valid(&key.key, algorithm, message.as_bytes(), &signature))?;

        let (_header, encoded_claims) = message.split_once('.')?;
        let claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded_claims).ok()?).ok()?;
        Some((claims, signer.tag))
    }
}

impl VerifyingKey {
    fn matches(&self, key_id: Option<&str>, algorithm: Algorithm) -> bool {
        let named = match (&self.id, key_id) {
            (Some(own), Some(wanted)) => own == wanted,
            _ => true,
        };
        named && self.algorithms.contains(&algorithm)
    }
}

fn parse_jwk(json: &Value) -> Option<VerifyingKey> {
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
    if jwk.common.public_key_use.as_ref().is_some_and(|purpose| *purpose != PublicKeyUse::Signature) {
        return None;
    }

    let able: &[Algorithm] = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => RSA,
        AlgorithmParameters::EllipticCurve(key) => match key.curve {
            EllipticCurve::P256 => &[Algorithm::ES256],
            EllipticCurve::P384 => &[Algorithm::ES384],
            _ => return None,
        },
        AlgorithmParameters::OctetKeyPair(_) => ED,
        AlgorithmParameters::OctetKey(_) => HMAC,
        _ => return None,
    };

    let algorithms = match jwk.common.key_algorithm {
        None => able.to_vec(),
        Some(only) => vec![Algorithm::try_from(only).ok().filter(|only| able.contains(only))?],
    };

    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let tag = BuildHasherDefault::<DefaultHasher>::default().hash_one(&jwk.algorithm);
    Some(VerifyingKey { id: jwk.common.key_id, tag, key, algorithms })
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let config = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let text = text.trim();
    let standard = GeneralPurpose::new(&STANDARD, config).decode(text);
    standard.or_else(|_| GeneralPurpose::new(&URL_SAFE, config).decode(text)).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_secret_is_long_enough_or_refused() {
        let secret = "0123456789abcdef0123456789abcdef";
        assert!(VerifyingKeys::hmac(secret, HmacSecretEncoding::Plain).is_ok());

        let error = VerifyingKeys::hmac(&secret[1..], HmacSecretEncoding::Plain).unwrap_err();
        assert!(error.to_string().contains("31 bytes"), "{error}");
        assert!(!error.to_string().contains("123456"), "{error}");

        let encoded = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY";
        assert!(VerifyingKeys::hmac(encoded, HmacSecretEncoding::Base64).is_ok());
        assert!(VerifyingKeys::hmac("*", HmacSecretEncoding::Base64).unwrap_err().to_string().contains("not Base64"));
    }

    #[test]
    fn a_key_set_keeps_only_usable_keys() {
        let usable = r#"{"kty":"oct","kid":"a","alg":"HS256","k":"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY"}"#;
        let unknown = r#"{"kty":"EC","crv":"secp256k1","x":"AA","y":"AA"},{"kty":"what"},7"#;
        let encrypting = r#"{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"},
            {"kty":"RSA","alg":"RSA-OAEP","n":"AQAB","e":"AQAB"}"#;
        let set =
            VerifyingKeys::from_jwks(format!(r#"{{"keys":[{unknown},{encrypting},{usable}]}}"#).as_bytes()).unwrap();

        assert!(set.has_key_for(Some("a"), Algorithm::HS256) && set.has_key_for(None, Algorithm::HS256));
        assert!(!set.has_key_for(Some("a"), Algorithm::HS384), "the key says which algorithm it is for");
        assert!(!set.has_key_for(Some("b"), Algorithm::HS256));
        assert!(!set.has_key_for(None, Algorithm::RS256));

        for wrong in ["", "[]", "{}", r#"{"keys":{}}"#, r#"{"keys":[]}"#, &format!(r#"{{"keys":[{unknown}]}}"#)] {
            assert!(VerifyingKeys::from_jwks(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
