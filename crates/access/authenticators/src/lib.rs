//! Authenticators for JWTs, device tokens, PostgreSQL, an external HTTP service and client certificates. The `admission`
//! crate tries them in order. [`OpenIdConnect`] signs in staff and CI jobs.
//!
//! That crate also handles the limit on failed authentications and the users stored in the cluster. The `node` crate
//! builds each authenticator's settings from the configuration.
//!
//! Secrets, tokens and client names never appear in `Debug` output or in logs above the `debug` level.

#![forbid(unsafe_code)]

mod acl;
mod backend_queue;
mod claims;
mod device_secret;
mod device_token;
mod error;
mod fetched_keys;
mod http;
mod http_grant;
mod jwt;
mod oidc;
mod outbound;
mod postgres;
mod signature;
mod template;
mod verifying_keys;
mod x509;

pub use claims::{ClaimRules, TokenField};
pub use device_secret::{DeviceSecret, DeviceUsername};
pub use device_token::DeviceToken;
pub use error::SetupError;
pub use fetched_keys::{FetchedKeys, JwksSettings};
pub use http::{BodyFormat, HttpAuthenticator, HttpMethod, HttpSettings, OutagePolicy};
pub use jwt::{Jwt, KeySource};
pub use oidc::{OpenIdConnect, RecordRefusal};
pub use outbound::OutboundTls;
pub use postgres::{LoginDatabase, PostgresAuthenticator, PostgresSettings, TableLayout};
pub use template::{Template, TemplateError};
pub use verifying_keys::{HmacSecretEncoding, VerifyingKeys};
pub use x509::{DevicePolicy, IdentitySource, X509};
