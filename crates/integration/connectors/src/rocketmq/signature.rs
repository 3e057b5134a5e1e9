//! Signs requests with the scheme `MQv2-HMAC-SHA1`.

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use sha1::Sha1;

#[derive(Clone)]
pub(super) struct Signer {
    access_key: String,
    mac: Hmac<Sha1>,
}

impl Signer {
    pub(super) fn new(access_key: &str, secret_key: &str) -> Option<Self> {
        Some(Signer { access_key: access_key.to_owned(), mac: Hmac::new_from_slice(secret_key.as_bytes()).ok()? })
    }

    /// Returns the `authorization` header for a request with this `x-mq-date-time`.
    pub(super) fn authorization(&self, date_time: &str) -> String {
        let signature = hex::encode_upper(self.mac.clone().chain_update(date_time).finalize().into_bytes());

        format!("MQv2-HMAC-SHA1 Credential={}, SignedHeaders=x-mq-date-time, Signature={signature}", self.access_key)
    }
}

/// Returns the current time in UTC, such as `20260131T235959Z`.
pub(super) fn date_time() -> String {
    Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string()
}
