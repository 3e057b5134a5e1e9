//! The built-in functions. All dialects share them, and differ in how they convert arguments.

mod binary;
mod call;
mod collections;
mod context;
mod jq;
mod message;
mod numbers;
mod options;
mod read_ahead;
mod regex;
mod sprintf;
mod strings;
mod time;
mod time_format;
mod types;

pub(crate) use context::Context;

use crate::dialect::Dialect;
use crate::error::Evaluated;
use crate::value::Value;
use call::Call;
use std::ops::RangeInclusive;

const ANY: usize = usize::MAX;
/// The cost of a call, apart from the size of its arguments.
const CALL_COST: usize = 32;
const TABLES: [&[Function]; 9] = [
    binary::FUNCTIONS,
    collections::FUNCTIONS,
    jq::FUNCTIONS,
    message::FUNCTIONS,
    numbers::FUNCTIONS,
    regex::FUNCTIONS,
    strings::FUNCTIONS,
    time::FUNCTIONS,
    types::FUNCTIONS,
];
/// Further names of functions.
const SYNONYMS: [(&str, &str); 13] = [
    ("clientip", "peerhost"),
    ("sourceip", "peerhost"),
    ("newuuid", "uuid_v4"),
    ("rand", "random"),
    ("sha", "sha1"),
    ("numbytes", "bytesize"),
    ("remainder", "mod"),
    ("regexp_matches", "regex_match"),
    ("str_utf8", "str"),
    ("timezone_to_second", "timezone_to_offset_seconds"),
    ("get_user_property", "get_user_properties"),
    ("pow", "power"),
    ("char_length", "strlen"),
];
/// The prefixes of functions that the other products have, and why Rollcall does not.
const UNSUPPORTED: [(&str, &str); 6] = [
    (
        "aws_lambda get_dynamodb get_secret get_thing_shadow get_registry_data machinelearning_ accountid",
        "it needs an AWS service",
    ),
    ("schema_ sparkplug_ spb_", "Rollcall has no schema registry"),
    ("kv_store_ proc_dict_ count sum avg", "a rule keeps no state between messages"),
    ("term_ mongo_date map_to_redis_", "its result is specific to EMQX"),
    ("join_to_sql_values_string", "values reach a database only as parameters"),
    ("getenv ai_completion", "a rule reads only its message"),
];

pub(crate) struct Function {
    pub(crate) name: &'static str,
    arity: RangeInclusive<usize>,
    run: fn(&Call<'_>) -> Evaluated<Value>,
}

/// What a call compiles once from its literal arguments.
pub(crate) enum Prepared {
    Nothing,
    Regex(Box<regex::Pattern>),
    Jq(Box<jq::Program>),
}

const fn define(name: &'static str, arity: RangeInclusive<usize>, run: fn(&Call<'_>) -> Evaluated<Value>) -> Function {
    Function { name, arity, run }
}

pub(crate) fn find(written: &str, dialect: Dialect) -> Result<&'static Function, String> {
    let lower = written.to_ascii_lowercase();
    let name = match (lower.as_str(), dialect) {
        ("log", Dialect::Emqx) => "ln",
        ("log", Dialect::Aws) => "log10",
        ("log", Dialect::Rollcall) => return Err("log() has base e in EMQX and 10 in AWS; use ln() or log10()".into()),
        (name, _) => SYNONYMS.into_iter().find(|(other, _)| *other == name).map_or(name, |(_, name)| name),
    };

    TABLES.into_iter().flatten().find(|function| function.name == name).ok_or_else(|| {
        let known = UNSUPPORTED.into_iter().find(|(prefixes, _)| prefixes.split(' ').any(|one| name.starts_with(one)));
        let reason = known.map(|(_, reason)| format!(": {reason}")).unwrap_or_default();
        format!("the function {written}() is not supported{reason}")
    })
}

impl Function {
    /// Returns true for the functions of format 7.
    pub(crate) fn is_basic(&self) -> bool {
        matches!(self.name, "upper" | "lower" | "length" | "abs")
    }

    pub(crate) fn is_expensive(&self) -> bool {
        self.name.starts_with("regex") || self.name.contains("zip") || matches!(self.name, "jq" | "pad" | "transform")
    }

    pub(crate) fn depends_on_dialect(&self) -> bool {
        matches!(self.name, "length" | "is_null" | "is_not_null" | "principal" | "now_rfc3339" | "unix_ts_to_rfc3339")
    }

    /// Returns true if AWS's `*` is JSON as an argument, and not the bytes of the payload.
    pub(crate) fn takes_containers(&self) -> bool {
        self.is_lookup() || matches!(self.name, "transform" | "concat")
    }

    /// Returns true if the work does not grow with the size of an array or object in the arguments.
    fn is_lookup(&self) -> bool {
        self.name.starts_with("is") || matches!(self.name, "get" | "nth" | "first" | "last" | "length" | "map_get")
    }

    /// Checks the number of arguments, and those that are string literals.
    pub(crate) fn prepare(&self, literals: &[Option<&str>]) -> Result<Prepared, String> {
        options::check(self.name, literals)?;
        match (self.name, literals) {
            ("encode" | "decode", [_, Some(scheme), ..]) if !scheme.eq_ignore_ascii_case("base64") => {
                Err(format!("the scheme '{scheme}' is not supported, only 'base64'"))
            }
            _ if !self.arity.contains(&literals.len()) => {
                let expected = match (*self.arity.start(), *self.arity.end()) {
                    (min, ANY) => format!("at least {min}"),
                    (min, max) if min == max => min.to_string(),
                    (min, max) => format!("{min} to {max}"),
                };
                Err(format!("the number of arguments must be {expected}, not {}", literals.len()))
            }
            (name, [_, Some(pattern), ..]) if name.starts_with("regex") => {
                regex::Pattern::compile(pattern).map(|pattern| Prepared::Regex(pattern.into()))
            }
            ("sprintf" | "sprintf_s", [Some(format), ..]) => sprintf::check(format).map(|()| Prepared::Nothing),
            ("jq", [Some(text), ..]) => jq::Program::compile(text).map(|program| Prepared::Jq(program.into())),
            ("jq", _) => Err("the program must be a string literal".to_owned()),
            (name, _) => time::check(name, literals).map(|()| Prepared::Nothing).map_err(|error| error.to_string()),
        }
    }

    /// A function whose result can be many times its arguments charges for it before it allocates.
    pub(crate) fn call(&self, context: &Context<'_>, prepared: &Prepared, arguments: &[Value]) -> Evaluated<Value> {
        context.work.spend(if self.is_basic() { 0 } else { CALL_COST })?;
        for (index, argument) in arguments.iter().enumerate() {
            // The payload is parsed once per message, however often a loop reads it.
            let is_parsed = matches!((self.name, index), ("json_decode", 0) | ("map_get" | "mget", 1))
                && argument.as_bytes().is_some_and(|bytes| context.input.is_payload(bytes));
            let is_lookup = self.is_lookup() || matches!((self.name, index), ("mget", 1) | ("map_size", 0));
            if !(is_parsed || (argument.is_composite() && is_lookup)) {
                context.work.copy(argument)?;
            }
        }

        (self.run)(&Call { name: self.name, context, prepared, arguments })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Input, work::Work};
    use rollcall_types::{ClientId, Message, MessageId, QoS, Record};

    /// The limit bounds memory only if no function makes much more than it pays for.
    #[test]
    fn no_function_makes_a_result_far_larger_than_its_work() {
        let topic = "t".into();
        let payload = Vec::new();
        let properties = Default::default();
        let message = Message { topic, payload, qos: QoS::AtMostOnce, retain: false, properties }.into();
        let id = MessageId::new(1, 1, 1);
        let client_id = ClientId::new("c").unwrap();
        let record = Record { id, client_id, username: "".into(), address: "".into(), message };
        let input = Input::new(&record);

        let floats = Value::array(vec![Value::Float(1e308); 50]);
        let values = ["a".into(), "a,".repeat(100).into(), Value::Integer(50_000), floats];
        let used = |work: &Work| Work::new().remaining() - work.remaining();
        for function in TABLES.into_iter().flatten() {
            for count in function.arity.clone().take_while(|count| *count <= 3).map(|count| count as u32) {
                for combination in 0..values.len().pow(count) {
                    let pick = |index| values[combination / values.len().pow(index) % values.len()].clone();
                    let arguments: Vec<_> = (0..count).map(pick).collect();
                    let context = Context::new(&input, "", Dialect::Emqx, 0);
                    let size = Work::new();
                    let result = function.call(&context, &Prepared::Nothing, &arguments).unwrap_or_default();

                    // An argument that is returned is shared, not made.
                    size.copy(if arguments.contains(&result) { &Value::Null } else { &result }).unwrap();
                    assert!(used(&size) <= 8 * used(&context.work), "{}({arguments:?})", function.name);
                }
            }
        }
    }

    #[test]
    fn the_manual_lists_every_function() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/rule-functions.md");
        let manual = std::fs::read_to_string(path).unwrap().to_lowercase();
        let names = TABLES.into_iter().flatten().map(|function| function.name).chain(SYNONYMS.map(|(name, _)| name));
        let is_listed = |name: &str| manual.contains(&format!("`{name}(")) || manual.contains(&format!("`{name}`"));
        assert_eq!(names.filter(|name| !is_listed(name)).collect::<Vec<_>>(), [""; 0]);
    }
}
