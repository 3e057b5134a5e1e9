//! Verifies the signature of a JWT with ring. jsonwebtoken's own backends need aws-lc or a second set of cryptographic
//! libraries.

use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::{
    hmac,
    signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm},
};

/// Returns true if `signature` is that of `message`.
pub(crate) fn is_valid(key: &DecodingKey, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
    // Otherwise a public key could serve as an HMAC secret.
    if key.family() != algorithm.family() {
        return false;
    }

    let with_secret = |algorithm| {
        let secret = key.try_get_as_bytes();
        secret.is_ok_and(|secret| hmac::verify(&hmac::Key::new(algorithm, secret), message, signature).is_ok())
    };
    let with_public_key = |algorithm: &'static dyn VerificationAlgorithm| {
        let public_key = key.try_get_as_bytes();
        public_key.is_ok_and(|bytes| UnparsedPublicKey::new(algorithm, bytes).verify(message, signature).is_ok())
    };
    let with_rsa_key = |parameters: &'static RsaParameters| match key.kind() {
        DecodingKeyKind::SecretOrDer(_) => with_public_key(parameters),
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
        }
    };

    match algorithm {
        Algorithm::HS256 => with_secret(hmac::HMAC_SHA256),
        Algorithm::HS384 => with_secret(hmac::HMAC_SHA384),
        Algorithm::HS512 => with_secret(hmac::HMAC_SHA512),
        Algorithm::RS256 => with_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => with_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => with_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => with_rsa_key(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => with_rsa_key(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => with_rsa_key(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => with_public_key(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => with_public_key(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => with_public_key(&signature::ED25519),
        _ => false,
    }
}
