//! The input to an authorization check.

use super::{Action, CertificateFields, CredentialRules, target_client};
use crate::Role;
use rollcall_types::QoS;
use std::net::IpAddr;

/// A connect, publish or subscribe to authorize.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccessRequest<'a> {
    pub action: Action,
    /// The topic of a publish or the filter of a subscription, including any `$share/…` prefix. It must be valid in
    /// MQTT. It is empty for `connect`.
    pub resource: &'a str,
    /// The client id, which only a `connect` request may omit. A request without one is allowed if a `connect` rule
    /// allows the user and address, and no earlier rule denies them for all client ids.
    pub client_id: Option<&'a str>,
    /// The user name, which is empty for an anonymous client.
    pub username: &'a str,
    /// The user's role. Only the built-in rules use it.
    pub role: Role,
    pub ip: IpAddr,
    /// QoS of the publish or subscription.
    pub qos: QoS,
    /// RETAIN flag of the publish.
    pub retain: bool,
    /// True if policies do not apply to the user.
    pub superuser: bool,
    pub credential_rules: Option<&'a CredentialRules>,
    pub certificate: Option<&'a CertificateFields>,
}

impl AccessRequest<'_> {
    pub(super) fn is_point_to_point(&self) -> bool {
        self.action == Action::Pub && target_client(self.resource).is_some()
    }
}
