//! A rule, which selects messages and events for sinks.

use super::record_fields::RecordFields;
use crate::{InvalidResource, ResourceWarning, validate_resource_name};
use rollcall_contracts::event_schema::{EVENTS, EventSchema};
use rollcall_contracts::{EventKind, is_event_topic};
use rollcall_rule_sql::{Clause, Dialect, Iteration, Options, Outcome, RuleError, Statement};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use std::{collections::BTreeSet, sync::Arc};
use utoipa::ToSchema;

/// The code of the warning about a statement that may have been written for another product.
pub const DIALECT_NOT_NAMED: &str = "dialect_not_named";
/// The cost of a statement with loops or regular expressions, in simple statements.
const EXPENSIVE_COST: usize = 64;
const SINKS_MAX: usize = 16;
const KEEP_INPUT_BYTES_MAX: u32 = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleSettings {
    /// `SELECT … FROM "filter" WHERE …`
    pub sql: String,
    /// The product for which the statement was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub dialect: Option<RuleDialect>,
    #[schema(min_items = 1)]
    pub sinks: Vec<String>,
    /// The spool space per message for copies of its payload, one with each output. With a copy, the retry of a rejected
    /// record can evaluate a corrected statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, maximum = 1_048_576)]
    pub keep_input_bytes: Option<u32>,
    #[serde(default = "super::enabled_by_default")]
    #[schema(default = super::enabled_by_default)]
    pub enabled: bool,
    #[serde(default)]
    pub remark: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum RuleDialect {
    Rollcall,
    Emqx,
    Aws,
}

pub struct CompiledRule {
    pub name: String,
    pub sql: String,
    pub dialect: Option<RuleDialect>,
    pub statement: RuleStatement,
    pub sinks: Vec<Arc<str>>,
    pub keep_input_bytes: Option<u32>,
    /// A hash of the statement and its dialect, which is the same in every release.
    pub fingerprint: u32,
}

impl RuleSettings {
    pub(crate) fn compile(&self, name: String) -> Result<CompiledRule, InvalidResource> {
        super::validate_remark(&self.remark)?;
        let statement = RuleStatement::compile(&self.sql, self.dialect, &name)?;
        if !(1..=SINKS_MAX).contains(&self.sinks.len()) {
            return Err(InvalidResource::new("sinks", format_args!("must name 1 to {SINKS_MAX} sinks")));
        }

        for (index, sink) in self.sinks.iter().enumerate() {
            if validate_resource_name(sink).is_err() || self.sinks[..index].contains(sink) {
                return Err(InvalidResource::new(format!("sinks[{index}]"), "must be the name of a sink, listed once"));
            }
        }

        let keep_input_bytes = self.keep_input_bytes;
        if keep_input_bytes > Some(KEEP_INPUT_BYTES_MAX) {
            return Err(InvalidResource::new(
                "keep_input_bytes",
                format_args!("must be at most {KEEP_INPUT_BYTES_MAX}"),
            ));
        }

        let fingerprint = fnv_1a(self.sql.bytes().chain(self.dialect.map(|dialect| dialect as u8)));
        let sinks = self.sinks.iter().map(|sink| sink.as_str().into()).collect();
        Ok(CompiledRule {
            name,
            sql: self.sql.clone(),
            dialect: self.dialect,
            statement,
            sinks,
            keep_input_bytes,
            fingerprint,
        })
    }
}

fn fnv_1a(bytes: impl Iterator<Item = u8>) -> u32 {
    bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

impl CompiledRule {
    /// Returns true if `FROM` selects connects or disconnects.
    #[must_use]
    pub fn selects_status(&self) -> bool {
        [EventKind::Connected, EventKind::Disconnected].iter().any(|kind| self.statement.matches_topic(kind.topic()))
    }
}

/// Returns the sinks that get both connects and disconnects.
#[must_use]
pub fn status_sinks_of(rules: &[CompiledRule]) -> BTreeSet<Arc<str>> {
    &sinks_of_event(rules, EventKind::Connected) & &sinks_of_event(rules, EventKind::Disconnected)
}

/// Returns the sinks of the rules whose `FROM` selects this event.
#[must_use]
pub fn sinks_of_event<'a>(rules: impl IntoIterator<Item = &'a CompiledRule>, kind: EventKind) -> BTreeSet<Arc<str>> {
    let selecting = rules.into_iter().filter(|rule| rule.statement.matches_topic(kind.topic()));
    selecting.flat_map(|rule| rule.sinks.iter().cloned()).collect()
}

/// What a rule makes of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RuleOutput {
    /// `FROM` names the lifecycle events of other clients.
    NotSelected,
    /// The message does not pass `WHERE`, or gives no record.
    Filtered,
    /// The result of `SELECT *`: the payload as it is.
    Unchanged,
    Json(Map<String, Json>),
    /// The records of `FOREACH`, or a result of `SELECT VALUE` that is not an object.
    Values(Vec<Json>),
    /// The records of `FOREACH`, and why some elements gave none.
    Partial(Vec<Json>, RuleError),
}

impl RuleOutput {
    /// Returns the payloads of the records that differ from the message.
    #[must_use]
    pub fn payloads(&self) -> Vec<Vec<u8>> {
        match self {
            RuleOutput::NotSelected | RuleOutput::Filtered | RuleOutput::Unchanged => Vec::new(),
            RuleOutput::Json(fields) => vec![serde_json::to_vec(fields).unwrap_or_default()],
            RuleOutput::Values(values) | RuleOutput::Partial(values, _) => {
                values.iter().map(|value| value.to_string().into_bytes()).collect()
            }
        }
    }
}

pub struct RuleStatement {
    pub(super) parsed: Statement,
}

impl RuleStatement {
    /// Parses a statement that names no dialect.
    pub fn parse(sql: &str) -> Result<Self, InvalidResource> {
        RuleStatement::compile(sql, None, "")
    }

    /// `rule` is the name of the rule, or empty if it has none yet.
    pub fn compile(sql: &str, dialect: Option<RuleDialect>, rule: &str) -> Result<Self, InvalidResource> {
        let dialect = dialect.map(|dialect| match dialect {
            RuleDialect::Rollcall => Dialect::Rollcall,
            RuleDialect::Emqx => Dialect::Emqx,
            RuleDialect::Aws => Dialect::Aws,
        });

        let events = EVENTS.each_ref().map(|event| (event.topic, Vec::from_iter(event.fields())));
        let parsed = Statement::parse(sql, Options { dialect, rule, events: &events });
        parsed.map(|parsed| RuleStatement { parsed }).map_err(|error| InvalidResource::new("sql", error))
    }

    /// Returns the filters of the topics that `FROM` selects.
    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.parsed.filters()
    }

    /// Returns true if `WHERE` requires other texts than this one in a field of the event.
    #[must_use]
    pub fn excludes(&self, field: &str, text: &str) -> bool {
        self.parsed.excludes(field, text)
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &'static EventSchema> {
        EVENTS.iter().filter(move |event| self.matches_topic(event.topic))
    }

    pub(super) fn selects_only_events(&self) -> bool {
        self.filters().all(is_event_topic)
    }

    /// Returns the ways in which the statement does not do what it appears to say.
    #[must_use]
    pub fn warnings(&self) -> Vec<ResourceWarning> {
        super::warnings::of_statement(self)
    }

    /// Returns a warning if the rule names no dialect, and would mean something else in EMQX or AWS.
    #[must_use]
    pub fn dialect_warning(&self) -> Option<ResourceWarning> {
        self.parsed.dialect_warning().map(|warning| ResourceWarning::new(DIALECT_NOT_NAMED, "dialect", warning.message))
    }

    #[must_use]
    pub fn matches_topic(&self, topic: &str) -> bool {
        self.parsed.matches_topic(topic)
    }

    /// Returns true if evaluating reads no field, so that its cost does not depend on the message.
    #[must_use]
    pub fn is_trivial(&self) -> bool {
        self.parsed.condition().is_none() && self.parsed.passes_payload()
    }

    /// Returns true if the statement names no dialect, and uses only the syntax of format 7.
    #[must_use]
    pub fn is_basic(&self) -> bool {
        self.parsed.is_basic()
    }

    /// Estimates the work for each byte of a message, where a simple statement has 1.
    #[must_use]
    pub fn cost(&self) -> usize {
        if self.parsed.is_expensive() { EXPENSIVE_COST } else { usize::from(!self.is_trivial()) }
    }

    /// Evaluates the statement for a record whose topic matches.
    pub fn evaluate(&self, record: &RecordFields<'_>) -> Result<RuleOutput, RuleError> {
        self.evaluate_elements(record, &mut Iteration::default())
    }

    /// Like [`Self::evaluate`], and reports what `FOREACH` did with each element.
    pub fn evaluate_elements(
        &self,
        record: &RecordFields<'_>,
        iteration: &mut Iteration<'_>,
    ) -> Result<RuleOutput, RuleError> {
        Ok(match self.parsed.evaluate_elements(&record.input, iteration)? {
            Outcome::Rejected(Clause::From) => RuleOutput::NotSelected,
            Outcome::Rejected(_) => RuleOutput::Filtered,
            Outcome::Unchanged => RuleOutput::Unchanged,
            Outcome::Partial(values, error) => RuleOutput::Partial(values, error),
            Outcome::Records(mut values) => match values.as_mut_slice() {
                [Json::Object(fields)] => RuleOutput::Json(std::mem::take(fields)),
                _ => RuleOutput::Values(values),
            },
        })
    }
}
