//! The body of an error response.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An error response (RFC 9457).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    pub r#type: String,
    pub title: String,
    #[schema(minimum = 400, maximum = 599)]
    pub status: u16,
    /// A human-readable explanation.
    pub detail: String,
    /// A stable, machine-readable error code.
    pub code: String,
    /// The index of the invalid entry, if the request has a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// In a 503 response to a write: whether the write may have been applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may_have_happened: Option<bool>,
    /// False in errors of `POST /keep-alive` on the data port, and omitted in all others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub success: Option<bool>,
}

/// The fields of a [`Problem`] that a command reports. A proxy or another product may omit either.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ProblemSummary {
    pub code: Option<String>,
    pub detail: Option<String>,
}
