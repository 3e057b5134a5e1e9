//! The records and pages of the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AuditPage {
    pub audit: Vec<AuditRecord>,
    /// The value of `before` for the next page, or of `after` if the request had one; null on the last page.
    pub next: Option<u64>,
    /// True if the cluster has dropped records that might belong on this page. The nodes' logs have them.
    #[serde(default)]
    pub incomplete: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AuditRecord {
    pub number: u64,
    pub at: u64,
    pub by: String,
    pub source: String,
    pub node: String,
    pub action: String,
    pub object: String,
    pub detail: String,
}
