//! The names that only a rule's statement has: the fields of a subscription, and aliases.

use super::record_fields::{RecordFields, first_key};
use rollcall_contracts::event_schema::is_subscription_event;
use rollcall_expression::{Expression, Fields, Segment, SelectList, Value};
use serde_json::Value as Json;
use std::{borrow::Cow, cell::OnceCell, collections::BTreeMap};

/// A record as a statement reads it.
pub(super) struct RuleFields<'a, 'r> {
    record: &'a RecordFields<'r>,
    /// The names that mean a field of the event instead of the message that carries it.
    from_event: &'static [&'static str],
}

impl<'a, 'r> RuleFields<'a, 'r> {
    pub(super) fn new(record: &'a RecordFields<'r>, topic_is_filter: bool) -> Self {
        let from_event: &[&str] = match (is_subscription_event(record.topic()), topic_is_filter) {
            (true, true) => &["topic", "qos"],
            (true, false) => &["qos"],
            (false, _) => &[],
        };
        RuleFields { record, from_event }
    }

    pub(super) fn json(&self, path: &[Segment]) -> Json {
        self.record.json(&self.resolve(path))
    }

    fn resolve<'p>(&self, path: &'p [Segment]) -> Cow<'p, [Segment]> {
        match path {
            [name] if self.from_event.contains(&first_key(path)) => {
                Cow::Owned(vec![Segment::Key("payload".into()), name.clone()])
            }
            _ => Cow::Borrowed(path),
        }
    }
}

impl Fields for RuleFields<'_, '_> {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        self.record.get(&self.resolve(path))
    }
}

/// The outputs that `WHERE` can read, by name.
pub(super) type Aliases = BTreeMap<Box<str>, Expression>;
type Outputs<'a> = Vec<(&'a str, Value<'a>)>;

/// A record as `WHERE` reads it: a name for which the record has no value may be an alias.
pub(super) struct WhereFields<'a> {
    record: &'a dyn Fields,
    select: &'a SelectList,
    aliases: &'a Aliases,
    /// Evaluated at most once. `None` if that exceeded the work limit.
    outputs: OnceCell<Option<Outputs<'a>>>,
}

impl<'a> WhereFields<'a> {
    pub(super) fn new(record: &'a dyn Fields, select: &'a SelectList, aliases: &'a Aliases) -> Self {
        WhereFields { record, select, aliases, outputs: OnceCell::new() }
    }

    pub(super) fn is_within_work_limit(&self) -> bool {
        self.outputs.get().is_none_or(Option::is_some)
    }

    fn alias(&self, path: &[Segment]) -> Option<Value<'a>> {
        let (name, rest) = (first_key(path), path.get(1..)?);
        if let Some(target) = self.aliases.get(name)?.as_path() {
            return Some(self.record.get(&[target, rest].concat()));
        }
        let outputs = self.outputs.get_or_init(|| self.select.evaluate(self.record)).as_ref()?;
        outputs.iter().rfind(|(output, _)| *output == name && rest.is_empty()).map(|(_, value)| value.clone())
    }
}

impl Fields for WhereFields<'_> {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        match self.record.get(path) {
            Value::Null => self.alias(path).unwrap_or(Value::Null),
            value => value,
        }
    }
}
