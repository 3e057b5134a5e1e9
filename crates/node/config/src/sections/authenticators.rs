//! The sections `[auth.jwt]`, `[auth.jwks]`, `[auth.http]`, `[auth.x509]` and `[auth.device_secret]`. Each takes effect only if
//! `auth.authenticators` lists its authenticator.

use crate::secret::{Secret, SecretPair, SecretUrl};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// An entry of `auth.authenticators`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Authenticator {
    /// Checks the user name and password against the users stored in the cluster.
    Users,
    /// Verifies JSON Web Tokens with one configured secret or public key.
    Jwt,
    /// Verifies JSON Web Tokens with a JSON Web Key Set.
    Jwks,
    /// Authenticates stored users with SCRAM-SHA-256 in AUTH packets.
    Scram,
    /// Calls an external HTTP service.
    Http,
    /// Authenticates clients by their TLS certificates.
    X509,
    /// Verifies tokens that are signed with a key of a device identity.
    DeviceSecret,
    /// Queries tables in PostgreSQL.
    Postgres,
}

impl Authenticator {
    /// Returns the authenticator's category as the management API reports it.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Authenticator::Users | Authenticator::Scram => "password",
            Authenticator::Jwt | Authenticator::Jwks | Authenticator::DeviceSecret => "token",
            Authenticator::Http | Authenticator::Postgres => "service",
            Authenticator::X509 => "certificate",
        }
    }

    /// Returns the name used in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Authenticator::Users => "users",
            Authenticator::Jwt => "jwt",
            Authenticator::Jwks => "jwks",
            Authenticator::Scram => "scram",
            Authenticator::Http => "http",
            Authenticator::X509 => "x509",
            Authenticator::DeviceSecret => "device_secret",
            Authenticator::Postgres => "postgres",
        }
    }
}

/// The CONNECT field that carries the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenFrom {
    Password,
    Username,
}

/// The type of key that signs the tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JwtAlgorithm {
    #[default]
    Hmac,
    PublicKey,
}

/// `[auth.jwt]`: JSON Web Tokens that are verified with one secret or public key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JwtConfig {
    pub algorithm: JwtAlgorithm,
    /// The HMAC secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// A file that contains the secret. Loading copies its content into `secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// Whether the secret is Base64-encoded.
    pub secret_base64: bool,
    /// PEM file with the public key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key_file: Option<PathBuf>,
    pub from: TokenFrom,
    /// Required token claims, each as `name=value`.
    pub claims: Vec<String>,
    /// The token claim that contains the user name.
    pub username_claim: String,
    /// The token claim that contains ACL rules.
    pub acl_claim: String,
    /// Allowed clock skew, in seconds.
    pub leeway_s: u32,
}

impl Default for JwtConfig {
    fn default() -> Self {
        JwtConfig {
            algorithm: JwtAlgorithm::Hmac,
            secret: None,
            secret_file: None,
            secret_base64: false,
            public_key_file: None,
            from: TokenFrom::Password,
            claims: Vec::new(),
            username_claim: "sub".to_owned(),
            acl_claim: "acl".to_owned(),
            leeway_s: 0,
        }
    }
}

/// `[auth.jwks]`: JSON Web Tokens that are verified with a key set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JwksConfig {
    /// The URL from which the key set is fetched.
    pub url: SecretUrl,
    /// The key set itself, as an alternative to `url`. It may contain symmetric (`oct`) keys, so it is a secret.
    pub inline: Secret,
    /// Refresh interval of the key set, in seconds.
    pub refresh_s: u32,
    /// PEM file with the CAs trusted for the server's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    pub from: TokenFrom,
    /// Required token claims, each as `name=value`.
    pub claims: Vec<String>,
    /// The token claim that contains the user name.
    pub username_claim: String,
    /// The token claim that contains ACL rules.
    pub acl_claim: String,
    /// Allowed clock skew, in seconds.
    pub leeway_s: u32,
}

impl Default for JwksConfig {
    fn default() -> Self {
        JwksConfig {
            url: SecretUrl::default(),
            inline: Secret::default(),
            refresh_s: 60,
            ca_file: None,
            from: TokenFrom::Username,
            claims: Vec::new(),
            username_claim: "sub".to_owned(),
            acl_claim: "acl".to_owned(),
            leeway_s: 0,
        }
    }
}

/// The method of requests to the HTTP authentication service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpMethod {
    Post,
    Get,
}

/// The encoding of the request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpBodyFormat {
    Json,
    Form,
}

/// The behaviour while the HTTP authentication service is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpWhenDown {
    /// Rejects the client with a retryable reason code.
    Refuse,
    /// Tries the next authenticator.
    Ignore,
}

/// `[auth.http]`: an external HTTP service that authenticates each client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpAuthConfig {
    pub method: HttpMethod,
    pub url: SecretUrl,
    /// PEM file with the CAs trusted for the server's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Request headers, each as `name=value`.
    pub headers: Vec<SecretPair>,
    pub body_format: HttpBodyFormat,
    /// Request body fields, each as `name=value`.
    pub body: Vec<SecretPair>,
    /// Whether the user properties of CONNECT are sent as headers.
    pub user_properties: bool,
    pub connect_timeout_s: u32,
    pub read_timeout_s: u32,
    /// Maximum requests in flight.
    pub requests_max: u32,
    pub when_down: HttpWhenDown,
}

impl Default for HttpAuthConfig {
    fn default() -> Self {
        let field = |name: &str, value: &str| SecretPair::new(format!("{name}=${{{value}}}"));
        HttpAuthConfig {
            method: HttpMethod::Post,
            url: SecretUrl::default(),
            ca_file: None,
            headers: Vec::new(),
            body_format: HttpBodyFormat::Json,
            body: vec![field("clientid", "ClientId"), field("username", "Username"), field("password", "Password")],
            user_properties: false,
            connect_timeout_s: 5,
            read_timeout_s: 5,
            requests_max: 8,
            when_down: HttpWhenDown::Refuse,
        }
    }
}

/// The certificate field that provides the user name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsernameFrom {
    /// The subject's common name.
    #[default]
    CommonName,
    /// The whole subject.
    DistinguishedName,
    /// The first subject alternative name.
    AlternativeName,
}

/// Selects which client certificates are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum X509Devices {
    /// Accepts any certificate signed by a CA of the listener.
    #[default]
    Any,
    /// Accepts only registered, active certificates.
    Registered,
    /// Like `Registered`, but registers an unknown certificate at its first connect, pending activation.
    JustInTime,
    /// Like `Registered`, but registers and activates an unknown certificate at its first connect.
    JustInTimeActive,
}

/// `[auth.x509]`: authentication by client certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct X509Config {
    pub username_from: UsernameFrom,
    pub devices: X509Devices,
}

/// The source of the user name of a client that a device identity authenticates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceUsernameFrom {
    #[default]
    ClientId,
    /// The unverified user name in CONNECT.
    Connect,
}

/// `[auth.device_secret]`: tokens that are signed with a key of a device identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceSecretConfig {
    pub username_from: DeviceUsernameFrom,
    /// How long a token stays valid after its expiry.
    pub leeway_s: u32,
    pub reserve_client_ids: bool,
}

impl Default for DeviceSecretConfig {
    fn default() -> Self {
        DeviceSecretConfig { username_from: DeviceUsernameFrom::default(), leeway_s: 0, reserve_client_ids: true }
    }
}
