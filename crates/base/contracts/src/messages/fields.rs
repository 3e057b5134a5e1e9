//! The fields of a message that a condition can read.

use rollcall_expression::{Condition, Fields, Segment, Value};
use rollcall_routing::{ConditionCheck, SubscriptionCondition};
use rollcall_types::{ClientId, ConditionId, Message};
use serde_json::Value as Json;
use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicU64};

/// Larger payloads are not parsed, so their JSON fields are NULL.
const JSON_BYTES_MAX: usize = 1_024 * 1_024;
/// The white space that is skipped to recognize an oversized payload as JSON.
const JSON_INDENT_MAX: usize = 64;

/// More user properties than this are sorted once instead of being scanned for each name.
const SCANNED_PROPERTIES_MAX: usize = 64;
/// The work that the conditions of one message may do on a thread that serves other clients: about half a millisecond.
const INLINE_WORK_BYTES_MAX: usize = 192 * 1_024;
/// The work of parsing one byte of JSON, and of evaluating one byte of a condition's text.
const JSON_BYTE_COST: usize = 4;
const CONDITION_BYTE_COST: usize = 2;
const BYTE_ORDER_MARK: &[u8] = "\u{FEFF}".as_bytes();

/// The number of evaluations in this process that exceeded the work limit.
static OVER_LIMIT_TOTAL: AtomicU64 = AtomicU64::new(0);

/// The results of conditions that were already evaluated for a message.
pub type ConditionResults = BTreeMap<ConditionId, bool>;

/// Limits the work of all conditions of one message, and collects the conditions beyond the limit.
struct InlineLimit<'a> {
    known: &'a ConditionResults,
    remaining: Cell<usize>,
    /// `None` while empty, because dropping even an empty map takes time for every message.
    postponed: RefCell<Option<BTreeMap<ConditionId, Arc<SubscriptionCondition>>>>,
}

impl InlineLimit<'_> {
    /// Returns false if the limit is reached.
    fn spend(&self, work_bytes: usize) -> bool {
        self.remaining.set(self.remaining.get().saturating_sub(work_bytes));
        self.remaining.get() > 0
    }
}

/// One message as conditions see it. Create it once per message and share it between subscribers: it parses the payload
/// only when a condition reads it, and only once.
pub struct MessageFields<'a> {
    message: &'a Arc<Message>,
    publisher: Option<&'a ClientId>,
    json: OnceCell<Json>,
    /// True once the payload is known not to be UTF-8.
    is_binary: Cell<bool>,
    /// True once the current evaluation has read a field of JSON that is too large to parse.
    has_read_oversized: Cell<bool>,
    /// The positions of the user properties, ordered by name and then by position.
    sorted_properties: OnceCell<Vec<usize>>,
    last_result: Cell<Option<(ConditionId, bool)>>,
    limit: Option<InlineLimit<'a>>,
}

impl<'a> MessageFields<'a> {
    #[must_use]
    pub fn new(message: &'a Arc<Message>, publisher: Option<&'a ClientId>) -> Self {
        MessageFields {
            message,
            publisher,
            json: OnceCell::new(),
            is_binary: Cell::new(false),
            has_read_oversized: Cell::new(false),
            sorted_properties: OnceCell::new(),
            last_result: Cell::new(None),
            limit: None,
        }
    }

    /// Like [`new`](Self::new), for a thread that must not block. Conditions beyond a small total of work are
    /// postponed: see [`ConditionCheck::is_incomplete`].
    #[must_use]
    pub fn inline(message: &'a Arc<Message>, publisher: Option<&'a ClientId>) -> Self {
        static NONE: ConditionResults = BTreeMap::new();
        MessageFields::with_results(message, publisher, &NONE, true)
    }

    /// Uses `known` instead of evaluating those conditions again. Others are postponed only if `may_postpone` is true.
    #[must_use]
    pub fn with_results(
        message: &'a Arc<Message>,
        publisher: Option<&'a ClientId>,
        known: &'a ConditionResults,
        may_postpone: bool,
    ) -> Self {
        let remaining = Cell::new(if may_postpone { INLINE_WORK_BYTES_MAX } else { usize::MAX });
        let limit = Some(InlineLimit { known, remaining, postponed: RefCell::default() });
        MessageFields { limit, ..MessageFields::new(message, publisher) }
    }

    #[must_use]
    pub fn into_postponed(self) -> Vec<Arc<SubscriptionCondition>> {
        self.limit.and_then(|limit| limit.postponed.into_inner()).unwrap_or_default().into_values().collect()
    }

    #[must_use]
    pub fn message(&self) -> &'a Arc<Message> {
        self.message
    }

    #[must_use]
    pub fn publisher(&self) -> Option<&'a ClientId> {
        self.publisher
    }

    /// Returns `None` if a limit on work or JSON size leaves it open whether the message satisfies the condition.
    #[must_use]
    pub fn satisfies(&self, condition: &Condition) -> Option<bool> {
        let Some(passes) = condition.evaluate(self) else {
            let total = OVER_LIMIT_TOTAL.fetch_add(1, atomic::Ordering::Relaxed) + 1;

            // Logged less and less often, because publishers decide how often this happens.
            if total.is_power_of_two() {
                tracing::warn!(
                    topic = ?self.message.topic,
                    condition = ?condition.text(),
                    total,
                    "a condition exceeded the work limit; simplify it"
                );
            }

            self.has_read_oversized.set(false);
            return None;
        };

        self.finish_evaluation(passes)
    }

    /// Returns true if the payload starts like JSON, but is too large to parse.
    #[must_use]
    pub fn is_oversized_json(&self) -> bool {
        let payload = self.message.payload.as_slice();
        let mut start = payload.strip_prefix(BYTE_ORDER_MARK).unwrap_or(payload).iter().take(JSON_INDENT_MAX);
        payload.len() > JSON_BYTES_MAX && matches!(start.find(|byte| !byte.is_ascii_whitespace()), Some(b'{' | b'['))
    }

    fn finish_evaluation(&self, passes: bool) -> Option<bool> {
        (!self.has_read_oversized.take() || passes).then_some(passes)
    }

    /// A subscriber gets a message that may satisfy its condition, because withholding it could lose it.
    fn may_satisfy(&self, condition: &Condition) -> bool {
        self.satisfies(condition).unwrap_or(true)
    }

    fn payload_text(&self) -> Option<&str> {
        if self.is_binary.get() {
            return None;
        }
        let text = std::str::from_utf8(&self.message.payload).ok();
        self.is_binary.set(text.is_none());
        text
    }

    pub fn payload_field(&self, path: &[Segment]) -> Option<&Json> {
        let payload = self.message.payload.as_slice();
        let is_affordable = |limit: &InlineLimit<'_>| limit.spend(payload.len() * JSON_BYTE_COST);
        if payload.len() > JSON_BYTES_MAX
            || (self.json.get().is_none() && !self.limit.as_ref().is_none_or(is_affordable))
        {
            self.has_read_oversized.set(self.is_oversized_json());
            return None;
        }

        let root = self.json.get_or_init(|| {
            // serde_json limits the nesting depth.
            serde_json::from_slice(payload.strip_prefix(BYTE_ORDER_MARK).unwrap_or(payload)).unwrap_or_default()
        });

        path.iter().try_fold(root, |json, segment| match segment {
            Segment::Key(key) => json.get(&**key),
            Segment::Index(index) => json.get(*index),
        })
    }

    /// Returns the value of the last user property with this name.
    pub fn user_property(&self, path: &[Segment]) -> Option<&str> {
        let properties = &self.message.properties.user;
        if path.iter().any(|segment| matches!(segment, Segment::Index(_))) {
            return None;
        }

        if properties.len() <= SCANNED_PROPERTIES_MAX {
            let found = properties.iter().rfind(|(name, _)| compare_name(name, path).is_eq());
            return found.map(|(_, value)| value.as_str());
        }

        let name_at = |position: &usize| properties.get(*position).map_or("", |(name, _)| name.as_str());
        let sorted = self.sorted_properties.get_or_init(|| {
            let mut positions: Vec<usize> = (0..properties.len()).collect();
            positions.sort_by_key(name_at);
            positions
        });

        let end = sorted.partition_point(|position| compare_name(name_at(position), path).is_le());
        let (name, value) = properties.get(*sorted.get(end.checked_sub(1)?)?)?;
        compare_name(name, path).is_eq().then_some(value.as_str())
    }

    /// Returns `None` if the condition does not fit into the limit. Then no later condition does either.
    fn evaluate_inline(&self, limit: &InlineLimit<'_>, condition: &Condition) -> Option<bool> {
        limit.spend(condition.text().len() * CONDITION_BYTE_COST).then_some(())?;
        let granted = limit.remaining.get();
        if granted > INLINE_WORK_BYTES_MAX {
            return Some(self.may_satisfy(condition));
        }

        let (result, unused) = condition.evaluate_within(self, granted).unwrap_or_default();
        // This also fails if the payload was too large to parse, which made its fields NULL.
        limit.spend(granted - unused).then(|| self.finish_evaluation(result).unwrap_or(true))
    }
}

impl ConditionCheck for MessageFields<'_> {
    fn passes(&self, condition: &Arc<SubscriptionCondition>) -> bool {
        self.try_evaluate(condition) == Some(true)
    }

    fn try_evaluate(&self, condition: &Arc<SubscriptionCondition>) -> Option<bool> {
        let (id, Ok(parsed)) = (condition.id, &condition.parsed) else { return Some(false) };
        let cached = self.last_result.get().filter(|(last, _)| *last == id).map(|(_, result)| result);
        let Some(limit) = &self.limit else {
            let result = cached.unwrap_or_else(|| self.may_satisfy(parsed));
            self.last_result.set(Some((id, result)));
            return Some(result);
        };

        let result = cached.or_else(|| limit.known.get(&id).copied()).or_else(|| self.evaluate_inline(limit, parsed));
        match result {
            Some(result) => self.last_result.set(Some((id, result))),
            None => drop(
                limit.postponed.borrow_mut().get_or_insert_default().entry(id).or_insert_with(|| condition.clone()),
            ),
        }

        result
    }

    fn evaluate_now(&self, condition: &Arc<SubscriptionCondition>) -> bool {
        let remaining = self.limit.as_ref().map(|limit| (limit, limit.remaining.replace(usize::MAX)));
        let result = self.passes(condition);
        remaining.into_iter().for_each(|(limit, before)| limit.remaining.set(before));
        result
    }

    fn is_incomplete(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| limit.postponed.borrow().is_some())
    }
}

impl Fields for MessageFields<'_> {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        let [Segment::Key(first), rest @ ..] = path else { return Value::Null };
        let text = match (&**first, rest) {
            ("topic", []) => Some(self.message.topic.as_str()),
            ("qos", []) => return Value::Integer(self.message.qos as i128),
            ("clientid", []) => self.publisher.map(ClientId::as_str),
            ("payload", []) => self.payload_text(),
            ("payload", _) => return self.payload_field(rest).map_or(Value::Null, value_of),
            _ => self.user_property(path),
        };

        text.map_or(Value::Null, |text| Value::Text(text.into()))
    }
}

/// Compares a name with the keys of a path joined by dots, without allocating.
fn compare_name(name: &str, path: &[Segment]) -> Ordering {
    let dotted = path.iter().flat_map(|segment| match segment {
        Segment::Key(key) => [".", &**key],
        Segment::Index(_) => ["", ""],
    });
    name.bytes().cmp(dotted.skip(1).flat_map(str::bytes))
}

/// Converts JSON to the value that an expression reads.
pub fn value_of(json: &Json) -> Value<'_> {
    match json {
        Json::Null => Value::Null,
        Json::Bool(truth) => Value::Bool(*truth),
        Json::Number(number) => {
            number.as_i128().map(Value::Integer).or_else(|| number.as_f64().map(Value::Float)).unwrap_or(Value::Null)
        }
        Json::String(text) => Value::Text(text.as_str().into()),
        Json::Array(_) | Json::Object(_) => Value::Composite,
    }
}
