//! Certificate authorities and device certificates.

use crate::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum AuthorityState {
    #[default]
    Active,
    Inactive,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Authorities {
    pub certificate_authorities: Vec<CertificateAuthority>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CertificateAuthority {
    pub id: String,
    pub common_name: String,
    #[schema(value_type = AuthorityState)]
    pub state: OpenEnum<AuthorityState>,
    /// True if a revocation list revokes it, whatever its state.
    #[serde(default)]
    pub revoked_by_list: bool,
    /// The start of the certificate's validity. This and `not_after` are Unix times in seconds.
    pub not_before: u64,
    pub not_after: u64,
    /// When the authority was registered. This and `changed_at` are Unix times in milliseconds.
    pub registered_at: u64,
    pub changed_at: u64,
    /// The certificate in PEM format.
    pub certificate: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenAuthority {
    pub certificate: String,
    /// Proves possession of the private key: a certificate signed by this authority, with the cluster id as its common
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification_certificate: Option<String>,
    #[serde(default)]
    pub state: AuthorityState,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenAuthorityState {
    pub state: AuthorityState,
}

/// The state of a device certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CertificateState {
    Active,
    Inactive,
    Revoked,
    PendingActivation,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Certificates {
    pub certificates: Vec<Certificate>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Certificate {
    pub id: String,
    pub serial: String,
    pub common_name: String,
    pub authority: String,
    pub client_id: Option<String>,
    #[schema(value_type = CertificateState)]
    pub state: OpenEnum<CertificateState>,
    /// True if a revocation list revokes it or its authority, whatever its state.
    #[serde(default)]
    pub revoked_by_list: bool,
    /// How the certificate was registered: `API`, or `JITP` (just-in-time provisioning).
    pub source: String,
    /// The start of the certificate's validity. This and `not_after` are Unix times in seconds.
    pub not_before: u64,
    pub not_after: u64,
    /// When the certificate was registered. This and `changed_at` are Unix times in milliseconds.
    pub registered_at: u64,
    pub changed_at: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenCertificate {
    pub certificate: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<CertificateState>,
    /// Only validate the certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenCertificateState {
    pub state: CertificateState,
}
