//! What policies are asked about.

use super::{Action, CertificateFields, OwnRules};
use crate::Role;
use rollcall_types::QoS;
use std::net::IpAddr;

/// What somebody wants to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    /// To do what.
    pub action: Action,
    /// Topic of a publish, filter of a subscription (`$share/…` included); empty for `connect`. Valid by MQTT.
    pub resource: &'a str,
    /// The client id. Only `connect` may go without: then some `connect` rule that matches account and address must
    /// allow it, and none that needs no client id may deny it first.
    pub client_id: Option<&'a str>,
    /// The account's name; empty when anonymous.
    pub username: &'a str,
    /// The account's role; only the built-in rules look at it.
    pub role: Role,
    /// Where the client is.
    pub ip: IpAddr,
    /// QoS of the publish or subscription.
    pub qos: QoS,
    /// RETAIN flag of the publish.
    pub retain: bool,
    /// Policies do not apply to the account.
    pub superuser: bool,
    /// The rules that came with the account's credentials.
    pub own_rules: Option<&'a OwnRules>,
    /// What the client's certificate says.
    pub certificate: Option<&'a CertificateFields>,
}
