//! Signs JSON Web Tokens.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rcgen::KeyPair;
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use serde_json::{Value, json};

pub(super) fn hs256(secret: &[u8], key_id: Option<&str>, claims: &Value) -> String {
    let message = message("HS256", key_id, claims);
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

pub(super) fn es256(key: &KeyPair, key_id: Option<&str>, claims: &Value) -> String {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.serialized_der(), &random).unwrap();

    let message = message("ES256", key_id, claims);
    let signature = key.sign(&random, message.as_bytes()).unwrap();
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn message(algorithm: &str, key_id: Option<&str>, claims: &Value) -> String {
    let mut header = json!({"typ": "JWT", "alg": algorithm});
    if let Some(key_id) = key_id {
        header["kid"] = json!(key_id);
    }

    [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}
