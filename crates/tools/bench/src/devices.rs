//! Simulated devices that connect and stay idle: their client ids, brokers and credentials.

use super::{
    arguments::DeviceArguments,
    ids::IdSpace,
    source_address::loopback_source,
    target::{Server, TlsArguments},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use rollcall_client::http::encode_segment;
use rollcall_client::mqtt::{Connect, ConnectError, MqttConnection, Version, subscribe};
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use sha2::Sha256;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// File descriptors that the process needs in addition to its connections.
const RESERVED_FILES: u64 = 64;
/// A connection ends when its token expires.
const TOKEN_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The simulated devices of a benchmark, numbered from 0.
pub(crate) struct Devices {
    targets: Vec<Server>,
    ids: IdSpace,
    version: Version,
    persistent: bool,
    keep_alive_s: u16,
    username: Option<String>,
    password: Option<String>,
    user_per_device: bool,
    signer: Option<Hmac<Sha256>>,
    timeout: Duration,
}

impl Devices {
    /// Resolves the broker addresses and raises the open file limit. Fails if the limit is too low for one connection
    /// per device plus the additional connections given in `more`.
    pub(crate) async fn new(
        targets: &[String],
        tls: &TlsArguments,
        arguments: &DeviceArguments,
        ids: IdSpace,
        more: u64,
    ) -> Result<Devices, Failure> {
        let connections = ids.count() + more;
        if let Some(limit) = open_files::raise_limit().filter(|limit| *limit < connections + RESERVED_FILES) {
            return Err(Failure::new(format!(
                "{connections} connections need more than the limit of {limit} open files; raise it with \
                 ulimit -n"
            )));
        }

        let mut resolved = Vec::with_capacity(targets.len());
        for target in targets {
            resolved.push(Server::mqtt(target, tls).await?);
        }

        Ok(Devices {
            targets: resolved,
            ids,
            version: if arguments.mqtt_version == 5 { Version::V5 } else { Version::V311 },
            persistent: arguments.persistent,
            keep_alive_s: arguments.keep_alive,
            username: arguments.username.clone(),
            password: arguments.password.clone(),
            user_per_device: arguments.user_per_device,
            signer: arguments.device_key.as_deref().map(signer).transpose()?,
            timeout: Duration::from_millis(arguments.timeout_ms),
        })
    }

    pub(crate) fn ids(&self) -> &IdSpace {
        &self.ids
    }

    /// Connects the device with this number. A device always uses the same broker and source address.
    pub(crate) async fn connect(&self, number: u64) -> Result<MqttConnection, ConnectError> {
        let target = &self.targets[number as usize % self.targets.len()];
        let client_id = self.ids.id(number);
        let token = self.signer.clone().map(|signer| device_token(signer, &client_id));
        let (username, password) = match (token, &self.password) {
            // MQTT 3.1.1 allows no password without a user name.
            (Some(token), _) => (self.username.as_deref().or(Some(&client_id)), Some(token)),
            (None, Some(prefix)) if self.user_per_device => {
                (Some(&*client_id), Some(device_password(prefix, &client_id)))
            }
            (None, password) => (self.username.as_deref(), password.clone()),
        };

        let connect =
            Connect::new(self.version, &client_id).keep_alive(self.keep_alive_s).account(username, password.as_deref());
        let connect = if self.persistent { connect.persistent(false) } else { connect };
        let deadline = Instant::now() + self.timeout;
        MqttConnection::open(target.endpoint(), loopback_source(number, target.ip()), &connect, deadline.into()).await
    }

    /// Subscribes the device with this number to a filter, in which `{id}` stands for its client id.
    pub(crate) async fn subscribe(
        &self,
        connection: &mut MqttConnection,
        number: u64,
        (filter, qos): (&str, u8),
    ) -> Result<(), ConnectError> {
        let filter = filter.replace("{id}", &self.ids.id(number));
        let packet = subscribe(self.version, 1, &[(filter.as_str(), qos)]);
        connection.subscribe(&packet, qos, (Instant::now() + self.timeout).into()).await
    }
}

pub(crate) fn device_password(prefix: &str, client_id: &str) -> String {
    format!("{prefix}{client_id}")
}

fn signer(key: &str) -> Result<Hmac<Sha256>, Failure> {
    let signer = STANDARD.decode(key).ok().and_then(|key| Hmac::new_from_slice(&key).ok());
    signer.ok_or_else(|| Failure::new("--device-key is not valid Base64"))
}

fn device_token(signer: Hmac<Sha256>, client_id: &str) -> String {
    let expiry = (SystemTime::now() + TOKEN_LIFETIME).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let resource = encode_segment(client_id);
    let signature = STANDARD.encode(signer.chain_update(format!("{resource}\n{expiry}")).finalize().into_bytes());
    format!("SharedAccessSignature sr={resource}&sig={}&se={expiry}", encode_segment(&signature))
}
