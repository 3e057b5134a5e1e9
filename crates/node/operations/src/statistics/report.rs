//! What nodes exchange about their current load.

use rollcall_contracts::Load;
use serde::{Deserialize, Serialize};

/// A request has no fields.
pub(super) const REQUEST: &[u8] = b"{}";

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct Report {
    pub(super) current: Load,
}
