//! Authenticates clients by their TLS certificates: derives the user name and optionally checks the device registry.
//!
//! The handshake has already proved that the client holds the private key and that a trusted CA signed the certificate.
//! If registration is required, a certificate is accepted only while it is active. An unknown certificate may be
//! registered on its first connect.

use async_trait::async_trait;
use rollcall_cluster::{CertificateState, DeviceCertificate};
use rollcall_contracts::{
    Account, AuthenticationResult, Authenticator, AuthenticatorUnavailable, CertificateOutcome, ClientCertificate,
    DeviceRegistry, PresentedCredentials, Role,
};
use std::{fmt, sync::Arc};

/// The certificate field that provides the user name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IdentitySource {
    /// The common name of the subject.
    CommonName,
    /// The whole subject in RFC 4514 format.
    DistinguishedName,
    /// The first subject alternative name.
    AlternativeName,
}

/// Selects which client certificates are accepted.
#[derive(Clone)]
pub enum DevicePolicy {
    /// Accepts any certificate signed by a trusted CA, unless it is registered as revoked or inactive.
    Any(Arc<dyn DeviceRegistry>),
    /// Accepts only certificates that are registered and active.
    Registered {
        registry: Arc<dyn DeviceRegistry>,
        /// The state in which an unknown certificate is registered on its first connect. If `None`, unknown
        /// certificates are rejected.
        just_in_time: Option<CertificateState>,
    },
}

/// The authenticator for TLS client certificates.
pub struct X509 {
    identity: IdentitySource,
    devices: DevicePolicy,
}

impl fmt::Debug for X509 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("X509").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl X509 {
    #[must_use]
    pub fn new(identity: IdentitySource, devices: DevicePolicy) -> Self {
        X509 { identity, devices }
    }

    fn username(&self, certificate: &ClientCertificate) -> Option<String> {
        let name = match self.identity {
            IdentitySource::CommonName => certificate.fields.common_name.as_deref(),
            IdentitySource::DistinguishedName => Some(certificate.distinguished_name.as_str()),
            IdentitySource::AlternativeName => certificate.alternative_names.first().map(String::as_str),
        };
        name.filter(|name| !name.is_empty()).map(str::to_owned)
    }
}

#[async_trait]
impl Authenticator for X509 {
    fn name(&self) -> &'static str {
        "x509"
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        let Some(certificate) = presented.certificate else { return Ok(AuthenticationResult::NotApplicable) };
        let Some(name) = self.username(certificate) else {
            return Ok(presented.refuse("the certificate lacks the field selected by auth.x509.username_from"));
        };

        let registered_certificate = match &self.devices {
            DevicePolicy::Any(registry) => {
                if registry.is_certificate_blocked(certificate)? {
                    return Ok(presented.refuse("the certificate is revoked or inactive"));
                }
                None
            }
            DevicePolicy::Registered { registry, just_in_time } => {
                if !may_connect(&**registry, *just_in_time, certificate, presented.client_id).await? {
                    return Ok(presented.refuse("the certificate is not registered and active for this client id"));
                }
                Some(certificate.fingerprint)
            }
        };

        Ok(AuthenticationResult::Accepted(Arc::new(Account {
            certificate: Some(Arc::clone(&certificate.fields)),
            registered_certificate,
            revocable_certificate: Some(Arc::clone(certificate)),
            expires_at_ms: Some(certificate.not_after_s.saturating_mul(1000)),
            ..Account::new(name, Role::Client)
        })))
    }
}

async fn may_connect(
    registry: &dyn DeviceRegistry,
    just_in_time: Option<CertificateState>,
    certificate: &ClientCertificate,
    client_id: &str,
) -> Result<bool, AuthenticatorUnavailable> {
    let device = match registry.device(&certificate.fingerprint)? {
        Some(device) => device,
        None if registry.is_certificate_blocked(certificate)? => return Ok(false),
        None => {
            // Just-in-time registration requires that a registered CA signed the certificate.
            let (Some(state), Some(authority)) = (just_in_time, certificate.authority) else { return Ok(false) };
            let device = new_device_record(certificate, &authority, state);
            if registry.register(&certificate.fingerprint, device.clone()).await? {
                registry.publish_event(CertificateOutcome::Registered, client_id, &certificate.fingerprint, &device);
            }
            registry.device(&certificate.fingerprint)?.unwrap_or(device)
        }
    };

    let its_own = device.client_id.as_deref().is_none_or(|own| own == client_id);
    let counts =
        device.state == CertificateState::Active && registry.is_certificate_active(&certificate.fingerprint)?;
    if !counts {
        registry.publish_event(CertificateOutcome::Rejected, client_id, &certificate.fingerprint, &device);
    }

    Ok(counts && its_own)
}

fn new_device_record(certificate: &ClientCertificate, authority: &[u8], state: CertificateState) -> DeviceCertificate {
    DeviceCertificate {
        serial: certificate.serial.clone(),
        common_name: certificate.fields.common_name.as_deref().unwrap_or_default().to_owned(),
        authority: rollcall_contracts::certificate_id(authority),
        client_id: None,
        state,
        just_in_time: true,
        not_before_s: certificate.not_before_s,
        not_after_s: certificate.not_after_s,
        registered_at: Default::default(),
        changed_at: Default::default(),
    }
}
