//! Functions on arrays and objects.

use super::{Call, Function, define};
use crate::dialect::Dialect;
use crate::error::{Evaluated, invalid};
use crate::value::{Object, Value};
use rollcall_expression::{DEPTH_MAX, Segment};
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    define("length", 1..=1, |call| match call.value(0) {
        Value::Array(items) if call.dialect() != Dialect::Aws => Ok(items.len().into()),
        value => {
            if value.is_composite() {
                call.context.work.copy(value)?;
            }
            Ok(call.text(0)?.chars().count().into())
        }
    }),
    define("nth", 2..=2, |call| call.found(call.array(1)?.get(call.position(0)?).cloned())),
    define("first", 1..=1, |call| call.found(call.array(0)?.first().cloned())),
    define("last", 1..=1, |call| call.found(call.array(0)?.last().cloned())),
    define("contains", 2..=2, |call| Ok(call.array(1)?.contains(call.value(0)).into())),
    define("sublist", 2..=3, |call| {
        let (start, next) = if call.has(2) { (call.position(0)?, 1) } else { (0, 0) };
        call.collect(call.array(next + 1)?.iter().skip(start).take(call.count(next)?).cloned())
    }),
    define("get", 2..=2, |call| match (call.value(0), call.value(1)) {
        (object @ Value::Object(_), Value::Text(key)) => Ok(object.field(key)),
        (array @ Value::Array(_), _) => Ok(array.element(call.count(1)?)),
        (Value::Text(text), _) => Ok(text.chars().nth(call.count(1)?).map(String::from).into()),
        _ => Ok(Value::Undefined),
    }),
    define("map", 1..=1, |call| call.object(0).map(Value::Object)),
    define("map_new", 0..=0, |_| Ok(Value::object([]))),
    define("map_get", 2..=3, |call| get(call, &dotted_path(call)?)),
    define("map_put", 3..=3, |call| put(call, &dotted_path(call)?)),
    define("mget", 2..=3, |call| get(call, &listed_path(call)?)),
    define("mput", 3..=3, |call| put(call, &listed_path(call)?)),
    define("map_size", 1..=1, |call| Ok(call.object(0)?.len().into())),
    define("map_keys", 1..=1, |call| call.collect(call.object(0)?.keys().map(String::as_str))),
    define("map_values", 1..=1, |call| call.collect(call.object(0)?.values().cloned())),
    define("map_to_entries", 1..=1, |call| call.collect(call.object(0)?.iter().map(entry))),
    define("transform", 3..=3, enrich_array),
];

fn entry((key, value): (&String, &Value)) -> Value {
    Value::object([("key", key.as_str().into()), ("value", value.clone())])
}

fn path_of(keys: impl Iterator<Item = Evaluated<impl Into<Box<str>>>>) -> Evaluated<Vec<Segment>> {
    let path = keys.take(DEPTH_MAX + 1).map(|key| Ok(Segment::Key(key?.into()))).collect::<Evaluated<Vec<_>>>()?;
    if path.len() > DEPTH_MAX { Err(invalid(format!("the key has more than {DEPTH_MAX} levels"))) } else { Ok(path) }
}

pub(super) fn dotted_path(call: &Call<'_>) -> Evaluated<Vec<Segment>> {
    path_of(call.value(0).as_str().ok_or_else(|| call.wrong(0, "a string"))?.split('.').map(Ok))
}

fn listed_path(call: &Call<'_>) -> Evaluated<Vec<Segment>> {
    let keys = if let Value::Array(keys) = call.value(0) { keys } else { &call.arguments[..1] };
    path_of(keys.iter().map(|key| key.to_text(call.dialect())))
}

fn get(call: &Call<'_>, path: &[Segment]) -> Evaluated<Value> {
    let value = call.context.follow(&call.context.decoded(call.value(1))?, path)?;
    Ok(if value.is_undefined() { call.value(2).clone() } else { value })
}

fn put(call: &Call<'_>, path: &[Segment]) -> Evaluated<Value> {
    let mut fields = if call.value(2).is_missing() { Arc::default() } else { call.object(2)? };
    call.context.put(Arc::make_mut(&mut fields), path, call.value(1).clone())?;
    Ok(Value::Object(fields))
}

fn enrich_array(call: &Call<'_>) -> Evaluated<Value> {
    call.option(0)?;
    let added = call.object(1)?;
    let enrich = |item: &Value| {
        let Value::Object(own) = item else { return Err(call.wrong(2, "an array of objects")) };
        call.context.work.copy(call.value(1))?;
        Ok(own.iter().chain(added.iter()).map(|(key, value)| (key.clone(), value.clone())).collect::<Object>())
    };

    call.array(2)?.iter().map(enrich).collect::<Evaluated<Vec<_>>>().map(Value::array)
}
