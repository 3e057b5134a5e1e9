//! The interface through which authenticators look up and register device certificates.

use crate::{AuthenticatorUnavailable, ClientCertificate, FINGERPRINT_BYTES};
use async_trait::async_trait;
use rollcall_cluster::DeviceCertificate;

/// What happened to a device certificate when its client connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateOutcome {
    Registered,
    /// The certificate was rejected because it is not active.
    Rejected,
}

/// The device certificates that are registered in the cluster.
#[async_trait]
pub trait DeviceRegistry: Send + Sync + 'static {
    /// Looks up a certificate in this node's copy of the registry. Fails if this node has not caught up.
    fn device(
        &self,
        fingerprint: &[u8; FINGERPRINT_BYTES],
    ) -> Result<Option<DeviceCertificate>, AuthenticatorUnavailable>;

    /// Returns true if both the certificate and its CA are active. Fails if this node has not caught up.
    fn is_certificate_active(&self, fingerprint: &[u8; FINGERPRINT_BYTES]) -> Result<bool, AuthenticatorUnavailable>;

    /// Returns true if the certificate, or another one with its CA and serial number, is revoked or inactive.
    fn is_certificate_blocked(&self, certificate: &ClientCertificate) -> Result<bool, AuthenticatorUnavailable>;

    /// Registers a certificate and waits until this node has applied the change. Returns false if the certificate was
    /// already registered, and fails if the registration was not confirmed.
    async fn register(
        &self,
        fingerprint: &[u8; FINGERPRINT_BYTES],
        device: DeviceCertificate,
    ) -> Result<bool, AuthenticatorUnavailable>;

    /// Publishes a certificate event. Never blocks.
    fn publish_event(
        &self,
        what: CertificateOutcome,
        client_id: &str,
        fingerprint: &[u8; FINGERPRINT_BYTES],
        device: &DeviceCertificate,
    );
}

/// Returns the public id of a certificate: its fingerprint in hexadecimal.
#[must_use]
pub fn certificate_id(fingerprint: &[u8]) -> String {
    hex::encode(fingerprint)
}
