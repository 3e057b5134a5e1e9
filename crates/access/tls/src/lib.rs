//! The TLS certificates that a node presents to clients. Supports selection by server name (SNI), reloading of changed
//! files and client certificates. Uses rustls with ring, and TLS 1.2 and 1.3.
//!
//! One [`Certificates`] value serves all listeners of a node. Its `ServerConfig` never changes and looks up the
//! certificate on each handshake. The mesh crate handles the certificates used between nodes.

#![forbid(unsafe_code)]

mod authorities;
mod authority_check;
mod certificates;
mod client;
mod entry;
mod explain;
mod files;
mod issuers;
mod key_cost;
mod list_scope;
mod listed;
mod metrics;
mod names;
mod provider;
mod proxy_names;
mod records;
mod renewal;
mod revocation_list;
mod verifier;
mod version_1;
mod withdrawals;

pub use authority_check::check_authority;
pub use certificates::{AdmittedClient, Certificates, ClientRefused, RegisteredAuthorities};
pub use client::{
    UploadedCertificate, certificate_from_proxy, is_signed_by, parse_der_certificate, parse_uploaded_certificate,
};
pub use entry::{CertificateFiles, LoadError};
pub use explain::{explain_handshake_error, explain_handshake_text};
pub use issuers::issuer_id;
pub use list_scope::ListReach;
pub use listed::{ListedCertificates, is_authority_listed};
pub use metrics::describe_metrics;
pub use provider::crypto_provider;
pub use proxy_names::{BlockedProxyNames, proxy_names_blocked_with};
pub use records::{RECORD_BYTES_MAX, requested_record_limit, split_first_record};
pub use renewal::check_node_certificate;
pub use revocation_list::{RevocationListError, verify_revocation_list};
pub use withdrawals::Withdrawals;
