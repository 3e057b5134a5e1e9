//! The `[integration]` section. Rules, sinks and sources themselves are managed through the API.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `[integration]`: spools and the secrets of sinks and sources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntegrationConfig {
    pub spool_bytes: u64,
    pub secrets_dir: PathBuf,
    pub trace_steps: u32,
}

impl Default for IntegrationConfig {
    fn default() -> Self {
        IntegrationConfig {
            spool_bytes: 4 << 30,
            secrets_dir: "/etc/rollcall/integration-secrets".into(),
            trace_steps: 1_000_000,
        }
    }
}
