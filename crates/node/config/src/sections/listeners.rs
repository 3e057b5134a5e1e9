//! The `[listeners]` section: the addresses that this node binds and its TLS certificates.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::PathBuf,
};

/// The configuration value that disables a listener.
pub(crate) const OFF: &str = "off";

/// `[listeners]`: the listen addresses. `None` disables a listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListenersConfig {
    /// MQTT over TCP.
    #[serde(with = "address_or_off")]
    pub mqtt: Option<SocketAddr>,
    /// MQTT over TLS.
    #[serde(with = "address_or_off")]
    pub mqtts: Option<SocketAddr>,
    /// MQTT over WebSocket, on any path.
    #[serde(with = "address_or_off")]
    pub ws: Option<SocketAddr>,
    /// MQTT over WebSocket over TLS, on any path.
    #[serde(with = "address_or_off")]
    pub wss: Option<SocketAddr>,
    /// MQTT over QUIC, on UDP.
    #[serde(with = "address_or_off")]
    pub quic: Option<SocketAddr>,
    /// The HTTP data plane.
    #[serde(with = "address_or_off")]
    pub http: Option<SocketAddr>,
    /// The HTTP data plane over TLS.
    #[serde(with = "address_or_off")]
    pub https: Option<SocketAddr>,
    /// Management, metrics and health.
    #[serde(with = "address_or_off")]
    pub admin: Option<SocketAddr>,
    /// Whether the `admin` listener uses TLS.
    pub admin_tls: bool,
    /// Whether only operators and probes can reach `admin`. It is set by `ROLLCALL_ADMIN_FIREWALLED`, not in the
    /// configuration file.
    #[serde(skip)]
    pub admin_firewalled: bool,
    /// Traffic between nodes.
    pub mesh: SocketAddr,
    /// Whether a PROXY protocol header (version 1 or 2) is expected on the MQTT listeners.
    pub proxy_protocol: bool,
    /// The MQTT listeners that expect a PROXY protocol header, and only from `trusted_proxies`.
    pub proxy_protocol_listeners: Vec<String>,
    /// Whether the name of a verified client certificate is taken from the PROXY protocol header.
    pub proxy_certificate_name: bool,
    /// Addresses or CIDR blocks of proxies whose `X-Forwarded-For` and PROXY protocol headers are trusted.
    pub trusted_proxies: Vec<String>,
    /// The maximum plaintext in a TLS record that `mqtts` and `wss` send.
    pub tls_record_bytes_max: u32,
    /// Whether the node's fixed timeouts also apply to clients that have an MQTT keep-alive.
    pub transport_timeouts: bool,
    /// Certificates for `mqtts`, `wss`, `quic`, `https` and `admin_tls`, chosen by server name, reloaded when their files change.
    pub tls: Vec<ListenerTls>,
}

impl Default for ListenersConfig {
    fn default() -> Self {
        let loopback = |port| SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
        ListenersConfig {
            mqtt: Some(loopback(1883)),
            mqtts: None,
            ws: None,
            wss: None,
            quic: None,
            http: Some(loopback(8080)),
            https: None,
            admin: Some(loopback(8081)),
            admin_tls: false,
            admin_firewalled: false,
            mesh: loopback(7400),
            proxy_protocol: false,
            proxy_protocol_listeners: Vec::new(),
            proxy_certificate_name: false,
            trusted_proxies: Vec::new(),
            tls_record_bytes_max: 16_384,
            transport_timeouts: false,
            tls: Vec::new(),
        }
    }
}

impl ListenersConfig {
    /// Returns the key and address of each enabled listener except the mesh listener.
    #[must_use]
    pub fn client_facing(&self) -> Vec<(&'static str, SocketAddr)> {
        [
            ("mqtt", self.mqtt),
            ("mqtts", self.mqtts),
            ("ws", self.ws),
            ("wss", self.wss),
            ("quic", self.quic),
            ("http", self.http),
            ("https", self.https),
            ("admin", self.admin),
        ]
        .into_iter()
        .filter_map(|(key, address)| Some((key, address?)))
        .collect()
    }
}

/// `[[listeners.tls]]`: one certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListenerTls {
    /// PEM file with the certificate chain.
    pub cert_file: PathBuf,
    /// PEM file with its private key.
    pub key_file: PathBuf,
    /// The server names (SNI) for this certificate. Empty for the default certificate.
    pub server_names: Vec<String>,
    /// PEM file with client CAs. If set, clients must present a certificate signed by one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_ca_file: Option<PathBuf>,
    /// Whether CAs registered through the management API are also trusted.
    pub client_ca_registered: bool,
    /// Whether clients may omit the certificate and authenticate another way.
    pub client_certificate_optional: bool,
    /// Whether X.509 version 1 client certificates are accepted.
    pub client_certificate_v1: bool,
}

impl ListenerTls {
    /// Returns true if both certificates serve one name, or both are defaults.
    pub(crate) fn shares_name_with(&self, other: &ListenerTls) -> bool {
        let own = &self.server_names;
        let others = &other.server_names;
        own == others || own.iter().any(|name| others.iter().any(|other| other.eq_ignore_ascii_case(name)))
    }
}

/// Serializes an optional socket address, with `off` for `None`.
mod address_or_off {
    use super::{Deserialize, Deserializer, OFF, Serialize, Serializer, SocketAddr, de};

    pub(crate) fn serialize<S: Serializer>(address: &Option<SocketAddr>, serializer: S) -> Result<S::Ok, S::Error> {
        match address {
            Some(address) => address.serialize(serializer),
            None => serializer.serialize_str(OFF),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text == OFF {
            return Ok(None);
        }
        text.parse().map(Some).map_err(de::Error::custom)
    }
}
