//! Derives the keys that are stored for SCRAM-SHA-256 (RFC 5802, 3).

use hmac::{Hmac, KeyInit as _, Mac};
use pbkdf2::pbkdf2_hmac;
use rand::Rng;
use rollcall_cluster::{SCRAM_KEY_BYTES, ScramKeys};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

pub(crate) const SALT_BYTES: usize = 16;
/// The PBKDF2 iteration count. A higher count slows down an attacker who tries passwords against stolen keys, but also
/// every connect of a device.
pub(crate) const ITERATIONS: u32 = 15_000;

/// Derives the SCRAM keys of a password with a new random salt. This takes milliseconds, so do not call it on an async
/// thread. The password is normalized with SASLprep, as clients do (RFC 7677, 3). A password that SASLprep rejects is
/// used unchanged, as in other servers.
#[must_use]
pub fn derive_scram_keys(password: &str) -> ScramKeys {
    let mut salt = [0; SALT_BYTES];
    rand::rng().fill_bytes(&mut salt);
    derive_keys(&prepare(password), &salt, ITERATIONS)
}

/// Like [`derive_scram_keys`], with the salt and iterations of other keys.
#[must_use]
pub fn derive_scram_keys_like(password: &str, like: &ScramKeys) -> ScramKeys {
    derive_keys(&prepare(password), &like.salt, like.iterations)
}

fn prepare(password: &str) -> Cow<'_, str> {
    stringprep::saslprep(password).unwrap_or(password.into())
}

fn derive_keys(password: &str, salt: &[u8], iterations: u32) -> ScramKeys {
    let mut salted = [0; SCRAM_KEY_BYTES];
    pbkdf2_hmac::<Sha256>(password.as_bytes(), salt, iterations, &mut salted);
    let stored_key = Sha256::digest(hmac(&salted, b"Client Key")).into();
    ScramKeys { salt: salt.to_vec(), iterations, stored_key, server_key: hmac(&salted, b"Server Key") }
}

pub(crate) fn hmac(key: &[u8], text: &[u8]) -> [u8; SCRAM_KEY_BYTES] {
    // HMAC accepts keys of any length, so the fallback is never used.
    let mut code = Hmac::<Sha256>::new_from_slice(key).unwrap_or_else(|_| Hmac::new(&Default::default()));
    code.update(text);
    code.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};

    /// The exchange that RFC 7677 (3) prints.
    #[test]
    fn derived_keys_match_the_rfc_example() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let keys = derive_keys("pencil", &salt, 4096);
        let signed = "n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                      s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

        let proof = STANDARD.decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        let mut client_key = hmac(&keys.stored_key, signed.as_bytes());
        client_key.iter_mut().zip(&proof).for_each(|(byte, proof)| *byte ^= proof);
        assert_eq!(<[u8; 32]>::from(Sha256::digest(client_key)), keys.stored_key);

        let server = STANDARD.encode(hmac(&keys.server_key, signed.as_bytes()));
        assert_eq!(server, "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    /// Examples of RFC 4013 (3): devices send what is left of such passwords.
    #[test]
    fn a_password_is_prepared_as_clients_prepare_it() {
        for (password, prepared) in [("I\u{AD}X", "IX"), ("\u{AA}", "a"), ("\u{2168}", "IX"), ("\u{7}", "\u{7}")] {
            let keys = derive_scram_keys(password);
            assert_eq!(derive_keys(prepared, &keys.salt, ITERATIONS), keys, "{password:?}");
        }
    }

    #[test]
    fn each_derivation_uses_a_new_salt() {
        let one = derive_scram_keys("secret0");
        let other = derive_scram_keys("secret0");
        assert_ne!(one.salt, other.salt);
        assert_ne!(one.stored_key, other.stored_key);
        assert_eq!(derive_keys("secret0", &one.salt, ITERATIONS), one);
    }
}
