//! What the check of a change reports.

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// The response header with the findings of a change, as a JSON array. Many changes have no response body.
pub const FINDINGS_HEADER: &str = "rollcall-findings";
/// Precedes the path of a change that is only checked. An older node rejects the path, but would ignore a parameter.
pub const DRY_RUN_PREFIX: &str = "dry-run/";

/// Something that a change opens, cuts off or deletes, or that does not match or is invalid.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeFinding {
    /// `error`, `warning`, or `note` for an effect that the change itself states.
    #[serde(default)]
    #[schema(required = true)]
    pub severity: String,
    /// A stable name, such as `allows_all_topics`.
    #[serde(default)]
    #[schema(required = true)]
    pub code: String,
    /// `users`, `policies`, a kind of resource, or another first segment of a path.
    #[serde(default)]
    #[schema(required = true)]
    pub section: String,
    /// Empty for the whole section.
    #[serde(default)]
    #[schema(required = true)]
    pub name: String,
    /// Empty for the whole entry.
    pub field: String,
    pub message: String,
    /// The number of affected devices or other items, if a confirmed plan limits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// True for harm that the change does not state. The change is then rejected without the parameter `confirm`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_consent: bool,
}

impl ChangeFinding {
    #[must_use]
    pub fn warning(code: &str, section: &str, name: &str, message: impl Into<String>) -> Self {
        let [severity, code, section, name] = ["warning", code, section, name].map(str::to_owned);
        ChangeFinding { severity, code, section, name, message: message.into(), ..ChangeFinding::default() }
    }

    #[must_use]
    pub fn error(section: &str, name: &str, message: impl Into<String>) -> Self {
        ChangeFinding { severity: "error".to_owned(), ..Self::warning("invalid", section, name, message) }
    }

    #[must_use]
    pub fn note(code: &str, section: &str, name: &str, message: impl Into<String>) -> Self {
        ChangeFinding { severity: "note".to_owned(), ..Self::warning(code, section, name, message) }
    }

    #[must_use]
    pub fn in_field(self, field: &str) -> Self {
        ChangeFinding { field: field.to_owned(), ..self }
    }

    #[must_use]
    pub fn with_count(self, count: u64) -> Self {
        ChangeFinding { count: Some(count), ..self }
    }

    /// Marks harm to this many items, which needs consent.
    #[must_use]
    pub fn harming(self, count: u64) -> Self {
        ChangeFinding { needs_consent: true, ..self.with_count(count) }
    }

    #[must_use]
    pub fn is_warning(&self) -> bool {
        self.severity != "note"
    }
}

impl fmt::Display for ChangeFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.severity)?;
        let parts = [(": ", &self.section), (".", &self.name), (": ", &self.field), (": ", &self.message)];
        parts.iter().filter(|(_, text)| !text.is_empty()).try_for_each(|(before, text)| write!(f, "{before}{text}"))
    }
}
