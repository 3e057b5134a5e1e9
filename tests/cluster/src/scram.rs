//! A client's part of SCRAM-SHA-256 (RFC 5802, RFC 7677), to prove a password without sending it.

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit as _, Mac};
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest, Sha256};

/// The method's name in CONNECT and AUTH.
pub const METHOD: &str = "SCRAM-SHA-256";
/// Any nonce will do for a test.
const NONCE: &str = "abc";

/// What the client sends first.
#[must_use]
pub fn first(username: &str) -> Vec<u8> {
    format!("n,,n={username},r={NONCE}").into_bytes()
}

/// What the client answers to the server's challenge; `None` when that is none.
#[must_use]
pub fn last(username: &str, password: &str, challenge: &str) -> Option<Vec<u8>> {
    let parts: Vec<&str> = challenge.split(',').map(|part| part.get(2..)).collect::<Option<_>>()?;
    let [nonce, salt, rounds] = parts.as_slice() else { return None };

    let mut salted = [0; 32];
    pbkdf2_hmac::<Sha256>(password.as_bytes(), &STANDARD.decode(salt).ok()?, rounds.parse().ok()?, &mut salted);

    let client_key = hmac(&salted, b"Client Key");
    let without_proof = format!("c=biws,r={nonce}");
    let signed = format!("n={username},r={NONCE},{challenge},{without_proof}");
    let signature = hmac(&Sha256::digest(&client_key), signed.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(one, other)| one ^ other).collect();
    Some(format!("{without_proof},p={}", STANDARD.encode(proof)).into_bytes())
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut code = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length");
    code.update(text);
    code.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::last;

    /// The account, the salt and the rounds of RFC 7677, 3, with the nonce used here.
    #[test]
    fn the_proof_depends_on_the_password_and_on_the_challenge() {
        let challenge = "r=abcdef,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let right = last("user", "pencil", challenge).unwrap();
        assert!(right.starts_with(b"c=biws,r=abcdef,p="));
        assert_ne!(last("user", "pencils", challenge).unwrap(), right);
        assert_ne!(last("user", "pencil", &challenge.replace("def", "deg")).unwrap(), right);
        assert_eq!(last("user", "pencil", "e=other-error"), None);
    }
}
