//! A compiled statement: the interface of this crate.

use crate::check::{self, Warning};
use crate::dialect::Dialect;
use crate::error::{RuleError, SyntaxError};
use crate::evaluate::{Clause, Iteration, Outcome, evaluate};
use crate::input::{Input, emqx, native};
use crate::inspect::{self, Operand};
use crate::parse::parse;
use crate::topics::{self, AWS_EVENTS, AWS_INGEST, Event};
use crate::tree::{Item, Kind, Node, Tree, first_key};
use rollcall_expression::Segment;
use rollcall_filters::filter_matches;
use rollcall_types::{check_topic_filter, split_shared};
use std::collections::BTreeSet;

const FILTERS_MAX: usize = 16;

#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    pub dialect: Option<Dialect>,
    /// The name of the rule. Empty in a test.
    pub rule: &'a str,
    /// The topic and the fields of each event that the broker publishes.
    pub events: &'a [(&'static str, Vec<&'static str>)],
}

pub struct Statement {
    tree: Tree,
    rule: String,
    names_dialect: bool,
    filters: Vec<String>,
    event_fields: BTreeSet<&'static str>,
    is_expensive: bool,
}

impl Statement {
    pub fn parse(text: &str, options: Options<'_>) -> Result<Self, SyntaxError> {
        Statement::compile(text, options).map_err(|mut error| {
            let accepts = |dialect: &Dialect| {
                options.dialect.is_none()
                    && Statement::compile(text, Options { dialect: Some(*dialect), ..options }).is_ok()
            };

            let others: Vec<_> = [Dialect::Emqx, Dialect::Aws].into_iter().filter(accepts).map(Dialect::name).collect();
            if !others.is_empty() {
                error.problem += &format!("; the statement is valid with the dialect {}", others.join(" or "));
            }

            error
        })
    }

    fn compile(text: &str, Options { dialect, rule, events }: Options<'_>) -> Result<Self, SyntaxError> {
        let mut tree = parse(text, dialect)?;
        let mut filters = Vec::new();
        for (index, source) in tree.from.iter().enumerate() {
            let error = |problem| SyntaxError::at(text, source.at, problem);
            if index == FILTERS_MAX {
                return Err(error(format!("a statement can have at most {FILTERS_MAX} topic filters")));
            }

            check_topic_filter(&source.filter).map_err(|problem| error(problem.to_string()))?;
            for filter in topics::translate(&source.filter, tree.dialect).map_err(error)? {
                check_filter(&filter, events).map_err(error)?;
                tree.is_basic &= filter == source.filter;
                filters.push(filter);
            }
        }

        if filters.is_empty() {
            filters.push(format!("{AWS_INGEST}{}/#", if rule.is_empty() { "+" } else { rule }));
        }

        let selected = events.iter().filter(|(topic, _)| filters.iter().any(|filter| filter_matches(filter, topic)));
        let event_fields = selected.flat_map(|(_, fields)| fields).copied().collect();
        inspect::resolve_names(&mut tree, &filters, &event_fields);

        if let Some((at, problem)) = check::unsupported(&tree, &filters) {
            return Err(SyntaxError::at(text, at, problem));
        }

        let is_expensive = tree.for_each.is_some()
            || tree.nodes().any(|node| match &node.kind {
                Kind::Call(function, _) => function.is_expensive(),
                kind => matches!(kind, Kind::Query { .. } | Kind::Range(..)),
            });

        Ok(Statement {
            tree,
            rule: rule.to_owned(),
            names_dialect: dialect.is_some(),
            filters,
            event_fields,
            is_expensive,
        })
    }

    /// Evaluates a record for which [`Self::matches_topic`] is true, or any sample.
    pub fn evaluate(&self, input: &Input<'_>) -> Result<Outcome, RuleError> {
        self.evaluate_elements(input, &mut Iteration::default())
    }

    /// Like [`Self::evaluate`], and reports what `FOREACH` did with each element.
    pub fn evaluate_elements(&self, input: &Input<'_>, iteration: &mut Iteration<'_>) -> Result<Outcome, RuleError> {
        let is_named = |topic: &str| self.written_filters().any(|filter| filter_matches(filter, topic));
        let is_selected = match (self.tree.dialect, input.event()) {
            (Dialect::Aws, Some(event)) => {
                is_named(&event.aws_topic(input.record.client_id.as_str())) || is_named(input.topic())
            }
            (Dialect::Aws, None) if input.is_sample => self.tree.from.is_empty() || is_named(input.topic()),
            // A client must not forge an event.
            (Dialect::Aws, None) => !input.topic().starts_with(AWS_EVENTS),
            _ => !input.is_sample || self.matches_topic(input.topic()),
        };

        if is_selected {
            evaluate(&self.tree, &self.rule, input, iteration)
        } else {
            Ok(Outcome::Rejected(Clause::From))
        }
    }

    #[must_use]
    pub fn dialect(&self) -> Dialect {
        self.tree.dialect
    }

    /// Returns true if nodes that know only format 7 run the statement, with the same results.
    #[must_use]
    pub fn is_basic(&self) -> bool {
        self.tree.is_basic
    }

    /// Returns true if the work can be many times the size of the message.
    #[must_use]
    pub fn is_expensive(&self) -> bool {
        self.is_expensive
    }

    /// Returns true if the output is the payload as it is.
    #[must_use]
    pub fn passes_payload(&self) -> bool {
        self.tree.passes_payload() && self.tree.bindings.is_empty()
    }

    /// Returns the filters of the Rollcall topics that `FROM` selects.
    pub fn filters(&self) -> impl Iterator<Item = &str> {
        self.filters.iter().map(String::as_str)
    }

    fn written_filters(&self) -> impl Iterator<Item = &str> {
        self.tree.from.iter().map(|source| source.filter.as_str())
    }

    /// Returns the client to whose AWS lifecycle events `FROM` is limited.
    #[must_use]
    pub fn selected_client(&self) -> Option<&str> {
        let events = self.written_filters().filter(|filter| filter.starts_with(AWS_EVENTS));
        events.filter_map(topics::aws_client_id).find(|id| !id.contains(['+', '#']))
    }

    #[must_use]
    pub fn matches_topic(&self, topic: &str) -> bool {
        self.filters().any(|filter| filter_matches(filter, topic))
    }

    /// Returns the fields of all events that `FROM` selects.
    #[must_use]
    pub fn event_fields(&self) -> &BTreeSet<&'static str> {
        &self.event_fields
    }

    /// Returns true if `topic` is the filter of a subscription event, and not the topic of the event.
    #[must_use]
    pub fn topic_is_filter(&self) -> bool {
        self.tree.names.topic_is_filter
    }

    /// Returns the path and the expression of each named output.
    pub fn outputs(&self) -> impl Iterator<Item = (&[Segment], &Node)> {
        self.tree.select.iter().filter_map(|item| match item {
            Item::Output { target, node, .. } => Some((target.as_slice(), node)),
            _ => None,
        })
    }

    /// Returns false if the output can have fields that the statement does not name, as with `*`.
    #[must_use]
    pub fn names_all_outputs(&self) -> bool {
        self.tree.select.iter().all(|item| item.named().is_some())
    }

    /// Returns true if an expression of this statement reads the payload or a part of it.
    #[must_use]
    pub fn reads_payload(&self, node: &Node) -> bool {
        let is_payload = |name| self.tree.dialect == Dialect::Aws || name == "payload" || self.tree.is_variable(name);
        node.names().map(first_key).any(is_payload) || node.descendants().any(|one| matches!(one.kind, Kind::Document))
    }

    /// Returns true if this field of the output is the whole payload, parsed if it is JSON.
    #[must_use]
    pub fn embeds_payload_as(&self, field: &str) -> bool {
        let last = self.tree.select.iter().rev().find_map(|item| match item {
            Item::Output { target, node, .. } => {
                (first_key(target) == field).then(|| target.len() == 1 && node.is_payload())
            }
            Item::Star => native::is_built_in(field).then_some(field == "payload"),
            Item::Spread(_) | Item::Value(_) => Some(false),
        });

        last == Some(true) && self.tree.dialect == Dialect::Rollcall && !self.tree.is_variable("payload")
    }

    /// Returns false if no output ever has this field.
    #[must_use]
    pub fn may_output(&self, field: &str) -> bool {
        let has = |field: &str| {
            self.tree.select.iter().any(|item| match (item, self.tree.dialect) {
                (Item::Star, _) if self.tree.is_variable(field) => true,
                (Item::Star, Dialect::Rollcall) => native::is_built_in(field),
                (Item::Star, Dialect::Emqx) => {
                    self.filters().map(Event::of_topic).flat_map(emqx::fields).any(|one| one == field)
                }
                _ => item.named().is_none_or(|(name, _)| name == field),
            })
        };

        self.passes_payload()
            || field == "payload_encoding"
            || has(field)
            || field.strip_suffix("_encoding").is_some_and(has)
    }

    #[must_use]
    pub fn condition(&self) -> Option<&Node> {
        self.tree.condition.as_ref()
    }

    /// Returns true if the name is an output that other expressions can read, or a variable of `FOREACH`.
    #[must_use]
    pub fn is_alias(&self, name: &str) -> bool {
        self.tree.names.aliases.contains_key(name) || self.tree.is_variable(name)
    }

    /// Returns the field of an event that a name would read: directly, after `payload.`, or through an alias.
    #[must_use]
    pub fn event_field<'a>(&'a self, path: &'a [Segment]) -> Option<&'a str> {
        inspect::event_field(&self.tree.names, path)
    }

    /// Returns each test of a name by `=`, `!=`, `IN`, `LIKE` or `CASE name WHEN`.
    pub fn comparisons(&self) -> impl Iterator<Item = (&[Segment], Operand<'_>)> {
        inspect::comparisons(&self.tree)
    }

    /// Returns true if `WHERE` requires other texts than this one in a field of the event, by `=` or `IN`.
    #[must_use]
    pub fn excludes(&self, field: &str, text: &str) -> bool {
        self.condition().is_some_and(|condition| inspect::excludes(&self.tree.names, condition, field, text))
    }

    /// Returns what may surprise the author of the statement.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        check::warnings(&self.tree, &self.filters)
    }

    /// Returns a warning about what the statement made of a sample.
    #[must_use]
    pub fn result_warning(&self, input: &Input<'_>, records: &[serde_json::Value]) -> Option<Warning> {
        check::unreadable_payload(&self.tree, input).or_else(|| check::omitted_output(&self.tree, records))
    }

    /// Returns a warning if the rule names no dialect, and would mean something else in EMQX or AWS.
    #[must_use]
    pub fn dialect_warning(&self) -> Option<Warning> {
        if self.names_dialect { None } else { check::ambiguity(&self.tree, &self.filters) }
    }
}

fn check_filter(filter: &str, events: &[(&str, Vec<&str>)]) -> Result<(), String> {
    let topics = || events.iter().map(|(topic, _)| *topic);
    let is_event = || Event::of_topic(filter).is_some() || topics().any(|topic| filter_matches(filter, topic));
    if split_shared(filter).is_some() {
        Err("a rule cannot be a shared subscription; remove $share/…/".to_owned())
    } else if filter.starts_with("$SYS") {
        Err("rules do not receive $SYS topics; for clients, use $events/client_connected and the like".to_owned())
    } else if filter.starts_with("$events") && !is_event() {
        Err(format!("there is no such event as {filter}; the topics are {}", Vec::from_iter(topics()).join(", ")))
    } else {
        Ok(())
    }
}
