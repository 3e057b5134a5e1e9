//! The credentials and TLS settings that all kinds of external systems share.

use crate::InvalidResource;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// A password, token or key. It is either the value itself, or `file:` and the name of a file in the node's secrets
/// directory. Its field must be listed in [`crate::ResourceKind::SECRET_FIELDS`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
#[schema(description = "Either the value, or `file:NAME` for a file in the secrets directory.")]
pub struct Secret(pub String);

impl Secret {
    const FILE_PREFIX: &str = "file:";

    #[must_use]
    pub fn file_name(&self) -> Option<&str> {
        self.0.strip_prefix(Self::FILE_PREFIX)
    }

    /// Rejects a file name that could leave the secrets directory.
    pub fn validate(&self, field: &str) -> Result<(), InvalidResource> {
        let is_plain = |name: &str| {
            !name.is_empty()
                && !name.starts_with('.')
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        if self.file_name().is_none_or(is_plain) {
            return Ok(());
        }

        let problem = "after file: must follow the name of a file in integration.secrets_dir, without a directory";
        Err(InvalidResource::new(field, problem))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The certificates for a TLS connection, in PEM. Like a [`Secret`], each may name a file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// The certificate authorities to trust, in PEM.
    // They replace the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Secret>,
    /// The client certificate chain, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Secret>,
    /// The key of the client certificate, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
}

impl TlsSettings {
    pub fn validate(&self) -> Result<(), InvalidResource> {
        for (field, pem) in [("tls.ca", &self.ca), ("tls.certificate", &self.certificate), ("tls.key", &self.key)] {
            let Some(pem) = pem else { continue };
            pem.validate(field)?;
            if pem.file_name().is_none() && !pem.0.contains("-----BEGIN ") {
                return Err(InvalidResource::new(field, "expected PEM text, or file: and the name of a file"));
            }
        }

        if self.certificate.is_some() != self.key.is_some() {
            return Err(InvalidResource::new("tls", "a client certificate needs both certificate and key"));
        }

        Ok(())
    }
}
