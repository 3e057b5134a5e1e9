//! The settings of one run, which all its processes share: names, credentials and the behaviour of the devices.

use crate::target::Server;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_client::mqtt::{Connect, Version};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{fmt, net::IpAddr, str::FromStr, time::Duration};

pub(super) const ONLINE: &str = "online";
pub(super) const OFFLINE: &str = "offline";
const RUN_ID_DIGITS: usize = 12;
/// Nodes upgrade the hash of a password up to this length to Argon2id. For a large fleet of temporary users, that would
/// take half a core of each node throughout the run.
const UPGRADED_PASSWORD_BYTES_MAX: usize = 1024;

/// A random id in every name of a run, so that the run cannot touch other users, clients or topics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RunId(String);

impl RunId {
    pub(super) fn random() -> RunId {
        RunId(format!("{:0RUN_ID_DIGITS$x}", rand::random_range(0..1_u64 << (4 * RUN_ID_DIGITS))))
    }

    /// Returns the prefix of all client ids and user names.
    pub(super) fn name_prefix(&self) -> String {
        format!("bench-fleet-{self}-")
    }

    pub(super) fn topic_prefix(&self) -> String {
        format!("bench-fleet/{self}/")
    }

    pub(super) fn device_id(&self, device: u32) -> String {
        format!("{}{device}", self.name_prefix())
    }

    pub(super) fn backend_id(&self) -> String {
        format!("{}backend", self.name_prefix())
    }

    /// Returns the id of the client that reads the retained messages.
    pub(super) fn reader_id(&self) -> String {
        format!("{}reader", self.name_prefix())
    }

    pub(super) fn topic(&self, kind: &str, device: u32) -> String {
        format!("{}{kind}/{device}", self.topic_prefix())
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl FromStr for RunId {
    type Err = String;

    fn from_str(text: &str) -> Result<RunId, String> {
        if text.len() == RUN_ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(RunId(text.to_ascii_lowercase()));
        }
        Err(format!("expected the {RUN_ID_DIGITS} hexadecimal digits that the run printed when it started"))
    }
}

/// How clients log in. It has no `Debug`, because it holds secrets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Credentials {
    /// Each client is its own user, with a password that derives from this random key.
    PerDevice([u8; 32]),
    Shared {
        username: Option<String>,
        password: Option<String>,
    },
}

fn password(key: &[u8; 32], username: &str) -> String {
    let secret = STANDARD.encode(Sha256::new().chain_update(key).chain_update(username).finalize());
    secret.repeat(UPGRADED_PASSWORD_BYTES_MAX / secret.len() + 1)
}

/// Returns the hash to import for a user. A fast hash is safe, because the password has 256 random bits.
pub(super) fn password_hash(key: &[u8; 32], username: &str) -> String {
    let hash = Sha256::new().chain_update(username).chain_update(password(key, username)).finalize();
    format!("$salted$sha256$prefix${}${}", STANDARD.encode(username), STANDARD.encode(hash))
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) run: RunId,
    pub(super) credentials: Credentials,
    pub(super) targets: Vec<Server>,
    pub(super) sources: Vec<IpAddr>,
    pub(super) devices: u32,
    pub(super) connect_rate: u32,
    pub(super) interval: Duration,
    pub(super) payload_bytes: usize,
    pub(super) churn: Option<Duration>,
    pub(super) offline_percent: u8,
    pub(super) clean_session: bool,
    pub(super) mqtt_5: bool,
    pub(super) keep_alive_s: u16,
    pub(super) response_timeout: Duration,
}

impl Plan {
    /// Returns a CONNECT with a clean session and the client's credentials.
    pub(super) fn login(&self, version: Version, client_id: &str) -> Connect {
        let connect = Connect::new(version, client_id).keep_alive(self.keep_alive_s);
        match &self.credentials {
            Credentials::PerDevice(key) => connect.account(Some(client_id), Some(&password(key, client_id))),
            Credentials::Shared { username, password } => connect.account(username.as_deref(), password.as_deref()),
        }
    }

    pub(super) fn start_delay(&self, device: u32) -> Duration {
        Duration::from_secs(device.into()) / self.connect_rate
    }

    /// Selects `offline_percent` of the devices, evenly spaced.
    pub(super) fn ends_offline(&self, device: u32) -> bool {
        let percent = u32::from(self.offline_percent);
        (device + 1) * percent / 100 > device * percent / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_run_id_is_accepted() {
        assert!(RunId::random().to_string().parse::<RunId>().is_ok());
        for text in ["", "abc", "0123456789abc", "0123456789/#"] {
            assert!(text.parse::<RunId>().is_err(), "{text}");
        }
    }

    #[test]
    fn passwords_differ_by_user_and_by_run() {
        assert_ne!(password(&[1; 32], "a"), password(&[1; 32], "b"));
        assert_ne!(password(&[1; 32], "a"), password(&[2; 32], "a"));
        assert!(password(&[1; 32], "a").len() > UPGRADED_PASSWORD_BYTES_MAX);
    }
}
