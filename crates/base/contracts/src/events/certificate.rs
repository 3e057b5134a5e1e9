//! The public JSON format of certificate events. An event reports that a connecting client's certificate was
//! registered, or was rejected because it is not active.

use crate::CertificateOutcome;
use rollcall_cluster::DeviceCertificate;
use serde::Serialize;

#[derive(Clone, Copy, Debug)]
pub struct CertificateEvent<'a> {
    pub outcome: CertificateOutcome,
    /// The unverified client id that the client sent.
    pub client_id: &'a str,
    /// The certificate's fingerprint in hexadecimal.
    pub id: &'a str,
    pub device: &'a DeviceCertificate,
}

#[derive(Serialize)]
struct Fields<'a> {
    event: &'static str,
    clientid: &'a str,
    node: &'a str,
    certificate: &'a str,
    serial: &'a str,
    common_name: &'a str,
    authority: &'a str,
    state: &'static str,
    timestamp: u64,
}

impl CertificateOutcome {
    /// Returns the value of the JSON field `event`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CertificateOutcome::Registered => "certificate.registered",
            CertificateOutcome::Rejected => "certificate.rejected",
        }
    }

    /// Returns the MQTT topic of the event.
    #[must_use]
    pub fn topic(self) -> &'static str {
        match self {
            CertificateOutcome::Registered => "$events/certificate_registered",
            CertificateOutcome::Rejected => "$events/certificate_rejected",
        }
    }
}

impl CertificateEvent<'_> {
    /// Serializes the event with the publishing node's name and a timestamp in milliseconds since the Unix epoch.
    #[must_use]
    pub fn to_json(&self, node: &str, at_ms: u64) -> String {
        let fields = Fields {
            event: self.outcome.name(),
            clientid: self.client_id,
            node,
            certificate: self.id,
            serial: &self.device.serial,
            common_name: &self.device.common_name,
            authority: &self.device.authority,
            state: self.device.state.name(),
            timestamp: at_ms,
        };

        // Serializing plain values cannot fail.
        serde_json::to_string(&fields).unwrap_or_default()
    }
}
