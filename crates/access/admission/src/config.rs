//! The admission configuration.

use rollcall_contracts::RateLimitedPacket;

/// Admission settings and limits. The default denies anonymous access. The default policy effect is part of the
/// compiled policies.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent setting")]
pub struct AdmissionConfig {
    /// Accepts clients without credentials, under an empty user name. Policies still apply to them.
    pub anonymous: bool,
    /// Limits anonymous clients to MQTT, and to what the policies for anonymous clients allow.
    pub restrict_anonymous: bool,
    /// Treats an MQTT client whose credentials no authenticator recognizes as one without credentials.
    pub anonymous_unknown_users: bool,
    /// Accepts any or no credentials and ignores policies, as external conformance test suites expect.
    pub conformance: bool,
    /// This node's share of the cluster-wide limit on messages and queries per second; 0 means no limit.
    pub messages_per_second: u32,
    /// The burst allowance, as a percentage of the per-second rate.
    pub burst_percent: u32,
    /// This node's share of the cluster-wide limit on MQTT connects per second; 0 means no limit.
    pub connects_per_second: u32,
    /// This node's share of connects with a will per second; 0 = no limit.
    pub will_connects_per_second: u32,
    /// This node's share of SUBSCRIBE packets per second; 0 = no limit.
    pub subscribes_per_second: u32,
    /// This node's share of UNSUBSCRIBE packets per second; 0 = no limit.
    pub unsubscribes_per_second: u32,
    /// Failed authentications per source address and minute; 0 = no limit.
    pub auth_failures_per_minute: u32,
    /// Uses password verifiers once [`crate::Verifiers::set_key`] provides their key.
    pub password_verifiers: bool,
    /// Derives SCRAM-SHA-256 keys for imported users.
    pub scram: bool,
    /// Rejects a claim while a different user holds the client id.
    pub bind_account: bool,
    /// Whether only a device token may use a client id whose identity has keys.
    pub identities_reserve_client_ids: bool,
    pub bind_client_id: ClientIdBinding,
}

/// The value that a client id must equal. This prevents a client from using another client's id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientIdBinding {
    /// Any client id is allowed.
    #[default]
    Unrestricted,
    /// The user name.
    Username,
    /// The common name of the client's certificate.
    CommonName,
}

impl AdmissionConfig {
    pub(crate) fn packets_per_second(&self, packet: RateLimitedPacket) -> u32 {
        match packet {
            RateLimitedPacket::Connects => self.connects_per_second,
            RateLimitedPacket::WillConnects => self.will_connects_per_second,
            RateLimitedPacket::Subscribes => self.subscribes_per_second,
            RateLimitedPacket::Unsubscribes => self.unsubscribes_per_second,
        }
    }
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        AdmissionConfig {
            anonymous: false,
            restrict_anonymous: false,
            anonymous_unknown_users: false,
            conformance: false,
            messages_per_second: 0,
            burst_percent: 10,
            connects_per_second: 0,
            will_connects_per_second: 0,
            subscribes_per_second: 0,
            unsubscribes_per_second: 0,
            auth_failures_per_minute: 60,
            password_verifiers: false,
            scram: false,
            bind_account: true,
            identities_reserve_client_ids: false,
            bind_client_id: ClientIdBinding::Unrestricted,
        }
    }
}
