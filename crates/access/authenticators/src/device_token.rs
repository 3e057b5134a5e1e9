//! Parses and verifies device tokens: `SharedAccessSignature sr={client id}&sig={signature}&se={expiry}`.
//!
//! The signature covers `sr` and `se` as they were sent, because the URL encoders of different languages disagree.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use percent_encoding::percent_decode_str;
use rollcall_contracts::DEVICE_TOKEN_PREFIX;
use sha2::Sha256;

/// An expiry beyond this (the year 5138) must be in milliseconds. Such a token would never expire.
const EXPIRY_S_MAX: u64 = 100_000_000_000;

/// A token whose signature has not been verified.
pub struct DeviceToken<'a> {
    resource: &'a str,
    expiry: &'a str,
    signature: Vec<u8>,
    /// Unix time in seconds.
    pub expires_at_s: u64,
}

impl<'a> DeviceToken<'a> {
    #[must_use]
    pub fn is_one(password: &[u8]) -> bool {
        password.starts_with(DEVICE_TOKEN_PREFIX.as_bytes())
    }

    /// Accepts the fields in any order, and ignores unknown ones. The error never quotes the token.
    pub fn parse(password: &'a [u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(password).map_err(|_| "it is not UTF-8")?;
        let fields = text.strip_prefix(DEVICE_TOKEN_PREFIX).ok_or("it does not start with SharedAccessSignature")?;
        let mut resource = None;
        let mut signature = None;

        let mut expiry = None;
        for field in fields.split('&') {
            let (slot, value) = match field.split_once('=').ok_or("a field is not of the form name=value")? {
                ("sr", value) => (&mut resource, value),
                ("sig", value) => (&mut signature, value),
                ("se", value) => (&mut expiry, value),
                _ => continue,
            };
            if slot.replace(value).is_some() {
                return Err("a field appears twice");
            }
        }

        let resource = resource.ok_or("sr is missing")?;
        let expiry = expiry.ok_or("se is missing")?;

        let signature: Vec<u8> = percent_decode_str(signature.ok_or("sig is missing")?).collect();
        let signature = STANDARD.decode(signature).map_err(|_| "sig is not URL-encoded Base64")?;
        let expires_at_s = expiry.parse().ok().filter(|_| expiry.bytes().all(|byte| byte.is_ascii_digit()));
        match expires_at_s.ok_or("se is not a whole number of seconds")? {
            expires_at_s @ ..=EXPIRY_S_MAX => Ok(DeviceToken { resource, expiry, signature, expires_at_s }),
            _ => Err("se must be in seconds, not milliseconds"),
        }
    }

    /// Returns the client id that the token names. Form encoders write a space as `+`, and no encoder leaves a `+` as it is.
    #[must_use]
    pub fn client_id(&self) -> Option<String> {
        percent_decode_str(&self.resource.replace('+', " ")).decode_utf8().ok().map(String::from)
    }

    /// Compares in constant time.
    #[must_use]
    pub fn is_signed_with(&self, key: &[u8]) -> bool {
        Hmac::<Sha256>::new_from_slice(key).is_ok_and(|mac| {
            let signed = mac.chain_update(self.resource).chain_update("\n").chain_update(self.expiry);
            signed.verify_slice(&self.signature).is_ok()
        })
    }
}
