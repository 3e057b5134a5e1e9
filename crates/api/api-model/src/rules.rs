//! Tests and counters of rules.

use crate::findings::ChangeFinding;
use crate::messages::GivenMessage;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleTest {
    pub sql: String,
    /// `rollcall`, `emqx` or `aws`, as in a rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<String>,
    pub message: GivenMessage,
    /// The publisher's user name.
    #[serde(default)]
    pub username: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RuleTestResult {
    pub matched: bool,
    /// The clause that the message does not pass: `from`, `where`, `incase`, `foreach` for an empty or missing array,
    /// or `select` for an undefined value.
    pub rejected_by: Option<String>,
    /// The JSON that sinks would get. Null if they would get the payload unchanged, or nothing. Of several records, it
    /// is the first, if that is an object.
    #[schema(value_type = Option<Object>)]
    pub output: Option<Value>,
    /// All records, if there are several or `SELECT VALUE` gives something other than an object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<Value>,
    /// The topic that was tested, if the request's topic was empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample_topic: Option<String>,
    /// The event that was tested, if the request had no payload for the topic of an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample_payload: Option<String>,
    /// Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub warnings: Vec<ChangeFinding>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RuleCounterList {
    pub rules: Vec<RuleCounters>,
    /// Members that did not respond. Their counts are missing from the sums.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RuleCounters {
    pub name: String,
    /// Messages that passed `FROM` and `WHERE`.
    pub matched: u64,
    /// Messages that passed `FROM` but not `WHERE`.
    pub filtered: u64,
    /// Messages for which the statement failed or exceeded its work limit.
    pub failed: u64,
    /// The cause of the most recent failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}
