//! Foreign hashes against the output of other tools, and the limits on what is accepted.
#![allow(clippy::unwrap_used)]

use rollcall_passwords::{Digest, ForeignHash, ForeignHashError, HashFormat, SaltPosition};

/// Hashes of [`PASSWORD`], written by `mosquitto_passwd` 2.0 and by Python's `hashlib`, `bcrypt` and `argon2-cffi`.
const VECTORS: &str = include_str!("vectors.txt");
const PASSWORD: &str = "pässwörd:1";
const SALT: &[u8] = b"9f2c41d07be35a68";

fn vectors() -> impl Iterator<Item = ForeignHash> {
    VECTORS.lines().map(|line| {
        let hash = match line.split(' ').collect::<Vec<_>>()[..] {
            ["salted", digest, position, hex] => {
                ForeignHash::salted_digest(digest.parse().unwrap(), position.parse().unwrap(), SALT, hex)
            }
            ["pbkdf2", digest, iterations, hex] => {
                ForeignHash::pbkdf2(digest.parse().unwrap(), iterations.parse().unwrap(), SALT, hex)
            }
            _ => ForeignHash::parse(line.strip_prefix("text ").unwrap()),
        };

        hash.unwrap()
    })
}

#[test]
fn hashes_of_other_tools_accept_only_their_password_and_survive_encoding() {
    assert_eq!(vectors().count(), 24);
    for hash in vectors().chain([ForeignHash::from_clear_password(PASSWORD.as_bytes())]) {
        assert!(hash.verify(PASSWORD.as_bytes()), "{hash:?}");
        assert!(!hash.verify("pässwörd:2".as_bytes()) && !hash.verify(b""), "{hash:?}");
        assert_eq!(ForeignHash::parse(&hash.encode()), Ok(hash));
    }
}

#[test]
fn the_stored_text_of_an_emqx_hash_is_fixed() {
    let hex = "000102030405060708090A0B0C0D0E0F";
    let salted = ForeignHash::salted_digest(Digest::Md5, SaltPosition::Prefix, b"salt", hex).unwrap();
    assert_eq!(salted.encode(), "$salted$md5$prefix$c2FsdA$AAECAwQFBgcICQoLDA0ODw");
    let pbkdf2 = ForeignHash::pbkdf2(Digest::Sha1, 7, b"salt", hex).unwrap();
    assert_eq!(pbkdf2.encode(), "$pbkdf2$sha1$7$c2FsdA$AAECAwQFBgcICQoLDA0ODw");
}

#[test]
fn bcrypt_truncates_a_long_password_which_then_does_not_identify_the_user() {
    let hash = ForeignHash::parse("$2b$04$2qcKF/zi2yF2jO5SNnbgMumy4DwGg2980j9LP8/2wRaiuR3Zjfpu6").unwrap();
    assert!(hash.verify(&[b'x'; 72]) && hash.verify(&[b'x'; 100]) && !hash.verify(&[b'x'; 71]));
    assert!(hash.identifies(&[b'x'; 71]) && !hash.identifies(&[b'x'; 72]));
}

#[test]
fn malformed_and_expensive_hashes_are_rejected_with_their_cause() {
    use ForeignHashError as E;

    let salt = "A".repeat(16);
    let hash = "A".repeat(86);
    let bcrypt = ".".repeat(53);
    for (text, expected) in [
        ("a password".to_owned(), E::UnknownScheme),
        (format!("$5${salt}${hash}"), E::UnknownScheme),
        (format!("$6$rounds=5000${salt}${hash}"), E::Malformed),
        (format!("$6${salt}$AAAA"), E::HashLength),
        (format!("$7$101${salt}${}", &hash[..44]), E::HashLength),
        (format!("$6${}${hash}", "A".repeat(172)), E::SaltLength),
        (format!("$7$0${salt}${hash}"), E::Pbkdf2Cost),
        (format!("$7$1000001${salt}${hash}"), E::Pbkdf2Cost),
        (format!("$pbkdf2$md5$250001${salt}${hash}"), E::Pbkdf2Cost),
        (format!("$pbkdf2$md4$1${salt}${hash}"), E::UnknownDigest),
        (format!("$2b$14${bcrypt}"), E::BcryptCost),
        (format!("$2b$03${bcrypt}"), E::BcryptCost),
        (format!("$2b$10$a{}", "ä".repeat(26)), E::Malformed),
        (format!("$argon2id$v=19$m=65537,t=1,p=1${salt}${hash}"), E::Argon2Cost),
        (format!("$argon2id$v=19$m=65536,t=5,p=1${salt}${hash}"), E::Argon2Cost),
        (format!("$argon2id$v=19$m=1024,t=1,p=4294967295${salt}${hash}"), E::Argon2Cost),
        (format!("$argon2id$v=19$m=1024,t=0,p=1${salt}${hash}"), E::Malformed),
    ] {
        assert_eq!(ForeignHash::parse(&text), Err(expected), "{text}");
    }

    for (hex, expected) in [("abc", E::NotHexadecimal), ("+1", E::NotHexadecimal), ("", E::HashLength)] {
        assert_eq!(ForeignHash::pbkdf2(Digest::Sha256, 1, SALT, hex), Err(expected));
    }
}

/// `columns.txt` was written with Python's `hashlib` and `openssl kdf`.
#[test]
fn database_columns_accept_only_their_password() {
    let named = VECTORS.lines().filter_map(|line| Some(("auto", line.strip_prefix("text ")?)));
    for (format, stored) in include_str!("columns.txt").lines().map(|line| line.split_once(' ').unwrap()).chain(named) {
        let hashes = HashFormat::parse(format).unwrap().read(stored, SALT).unwrap();
        let accepts = |password: &str| hashes.iter().any(|hash| hash.verify(password.as_bytes()));
        assert!(accepts(PASSWORD) && !accepts("") && (stored == PASSWORD || !accepts(stored)), "{stored}");
    }

    assert!(HashFormat::Auto.read(PASSWORD, SALT).is_err() && HashFormat::Auto.read("", SALT).is_err());
    assert_eq!([HashFormat::parse("pbkdf2"), HashFormat::parse("pbkdf2,md2,1")], [None, None]);
}

#[test]
fn a_column_may_have_a_bcrypt_cost_of_15() {
    let error = |cost| HashFormat::Auto.read(&format!("$2b${cost}${}", "a".repeat(53)), b"").err();
    assert_eq!([14, 15, 16].map(error), [None, None, Some(ForeignHashError::BcryptCost)]);
}

#[test]
fn only_a_column_may_have_the_iterations_of_current_django() {
    let error = |count| HashFormat::Auto.read(&format!("pbkdf2_sha256${count}$salt${}=", "A".repeat(43)), b"").err();
    assert_eq!([1_200_000, 4_000_000, 4_000_001].map(error), [None, None, Some(ForeignHashError::Pbkdf2Cost)]);
    let stored = ForeignHash::pbkdf2(Digest::Sha256, 1_200_000, SALT, &"0".repeat(64));
    assert_eq!(stored, Err(ForeignHashError::Pbkdf2Cost));
}
