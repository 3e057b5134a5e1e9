//! The hash functions and salt positions of salted digests and PBKDF2.

use crate::ForeignHashError;
use md4::Md4;
use md5::Md5;
use pbkdf2::pbkdf2_hmac;
use ripemd::Ripemd160;
use sha1::Sha1;
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Digest {
    Md5,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    /// Only database columns use this function and the next one. Earlier releases could not read them in a stored hash.
    Md4,
    Ripemd160,
}

impl Digest {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Digest::Md5 => "md5",
            Digest::Sha1 => "sha1",
            Digest::Sha224 => "sha224",
            Digest::Sha256 => "sha256",
            Digest::Sha384 => "sha384",
            Digest::Sha512 => "sha512",
            Digest::Md4 => "md4",
            Digest::Ripemd160 => "ripemd160",
        }
    }

    pub(crate) fn output_bytes(self) -> usize {
        match self {
            Digest::Md4 | Digest::Md5 => 16,
            Digest::Sha1 | Digest::Ripemd160 => 20,
            Digest::Sha224 => 28,
            Digest::Sha256 => 32,
            Digest::Sha384 => 48,
            Digest::Sha512 => 64,
        }
    }

    pub(crate) fn hash(self, input: &[u8]) -> Vec<u8> {
        match self {
            Digest::Md5 => Md5::digest(input).to_vec(),
            Digest::Sha1 => Sha1::digest(input).to_vec(),
            Digest::Sha224 => Sha224::digest(input).to_vec(),
            Digest::Sha256 => Sha256::digest(input).to_vec(),
            Digest::Sha384 => Sha384::digest(input).to_vec(),
            Digest::Sha512 => Sha512::digest(input).to_vec(),
            Digest::Md4 => Md4::digest(input).to_vec(),
            Digest::Ripemd160 => Ripemd160::digest(input).to_vec(),
        }
    }

    pub(crate) fn pbkdf2(self, password: &[u8], salt: &[u8], iterations: u32, output_bytes: usize) -> Vec<u8> {
        let derive = match self {
            Digest::Md5 => pbkdf2_hmac::<Md5>,
            Digest::Sha1 => pbkdf2_hmac::<Sha1>,
            Digest::Sha224 => pbkdf2_hmac::<Sha224>,
            Digest::Sha256 => pbkdf2_hmac::<Sha256>,
            Digest::Sha384 => pbkdf2_hmac::<Sha384>,
            Digest::Sha512 => pbkdf2_hmac::<Sha512>,
            Digest::Md4 => pbkdf2_hmac::<Md4>,
            Digest::Ripemd160 => pbkdf2_hmac::<Ripemd160>,
        };

        let mut output = vec![0; output_bytes];
        derive(password, salt, iterations, &mut output);
        output
    }
}

impl FromStr for Digest {
    type Err = ForeignHashError;

    fn from_str(name: &str) -> Result<Self, ForeignHashError> {
        match name {
            "md5" => Ok(Digest::Md5),
            // EMQX calls it `sha`.
            "sha" | "sha1" => Ok(Digest::Sha1),
            "sha224" => Ok(Digest::Sha224),
            "sha256" => Ok(Digest::Sha256),
            "sha384" => Ok(Digest::Sha384),
            "sha512" => Ok(Digest::Sha512),
            _ => Err(ForeignHashError::UnknownDigest),
        }
    }
}

/// Where the salt is placed relative to the password.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SaltPosition {
    Prefix,
    Suffix,
    /// The salt is ignored.
    None,
}

impl SaltPosition {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            SaltPosition::Prefix => "prefix",
            SaltPosition::Suffix => "suffix",
            SaltPosition::None => "none",
        }
    }

    pub(crate) fn combine(self, password: &[u8], salt: &[u8]) -> Vec<u8> {
        match self {
            SaltPosition::Prefix => [salt, password].concat(),
            SaltPosition::Suffix => [password, salt].concat(),
            SaltPosition::None => password.to_vec(),
        }
    }
}

impl FromStr for SaltPosition {
    type Err = ForeignHashError;

    fn from_str(name: &str) -> Result<Self, ForeignHashError> {
        match name {
            "prefix" => Ok(SaltPosition::Prefix),
            "suffix" => Ok(SaltPosition::Suffix),
            // EMQX calls it `disable`.
            "none" | "disable" => Ok(SaltPosition::None),
            _ => Err(ForeignHashError::UnknownSaltPosition),
        }
    }
}
