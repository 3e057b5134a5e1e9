//! The `[auth.postgres]` section. It takes effect only if `auth.authenticators` lists `postgres`.

use crate::secret::{Secret, SecretUrl};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The broker whose tables and query conventions the database follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PostgresLayout {
    Emqx5,
    Emqx4,
    Vernemq,
    GoAuth,
}

/// `[auth.postgres]`: logins and permissions from PostgreSQL. `keys.rs` describes the fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PostgresAuthConfig {
    pub url: SecretUrl,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    pub layout: PostgresLayout,
    pub mountpoint: String,
    pub login_query: String,
    pub superuser_query: String,
    pub acl_query: String,
    pub password_hash: String,
    pub deny_unmatched: bool,
    pub connections_max: u32,
    pub timeout_s: u32,
}

impl Default for PostgresAuthConfig {
    fn default() -> Self {
        PostgresAuthConfig {
            url: SecretUrl::default(),
            password: None,
            password_file: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            layout: PostgresLayout::Emqx5,
            mountpoint: String::new(),
            login_query: String::new(),
            superuser_query: String::new(),
            acl_query: String::new(),
            password_hash: "auto".to_owned(),
            deny_unmatched: false,
            connections_max: 8,
            timeout_s: 5,
        }
    }
}
