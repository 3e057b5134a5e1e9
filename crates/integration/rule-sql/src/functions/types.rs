//! Functions that test and convert types.

use super::{ANY, Call, Function, define, numbers::whole};
use crate::dialect::Dialect;
use crate::error::Evaluated;
use crate::operators::total_order;
use crate::value::{Value, compact_decimals, fixed_decimals, to_float};
use rollcall_expression::Number;

const DECIMALS_MAX: usize = 253;

pub(super) const FUNCTIONS: &[Function] = &[
    define("is_null", 1..=1, |call| Ok(is_null(call, call.value(0)).into())),
    define("is_not_null", 1..=1, |call| Ok((!is_null(call, call.value(0))).into())),
    define("is_null_var", 1..=1, |call| Ok(call.value(0).is_missing().into())),
    define("is_not_null_var", 1..=1, |call| Ok((!call.value(0).is_missing()).into())),
    define("isnull", 1..=1, |call| Ok(matches!(call.value(0), Value::Null).into())),
    define("isundefined", 1..=1, |call| Ok(call.value(0).is_undefined().into())),
    define("is_str", 1..=1, |call| Ok(call.value(0).as_bytes().is_some().into())),
    define("is_num", 1..=1, |call| Ok(call.value(0).as_number().is_some().into())),
    define("is_bool", 1..=1, |call| Ok(matches!(call.value(0), Value::Bool(_)).into())),
    define("is_int", 1..=1, |call| Ok(matches!(call.value(0), Value::Integer(_)).into())),
    define("is_float", 1..=1, |call| Ok(matches!(call.value(0), Value::Float(_)).into())),
    define("is_map", 1..=1, |call| Ok(matches!(call.value(0), Value::Object(_)).into())),
    define("is_array", 1..=1, |call| Ok(matches!(call.value(0), Value::Array(_)).into())),
    define("is_empty", 1..=1, |call| match call.value(0) {
        Value::Array(items) => Ok(items.is_empty().into()),
        value => Ok((value.as_str() == Some("") || call.object(0)?.is_empty()).into()),
    }),
    define("eq", 2..=2, |call| Ok(total_order(call.value(0), call.value(1)).is_eq().into())),
    define("coalesce_ne", 1..=ANY, |call| {
        let values = if call.has(1) { call.arguments } else { call.array(0)? };
        Ok(values.iter().find(|value| !is_null(call, value) && value.as_str() != Some("")).cloned().into())
    }),
    define("str", 1..=1, |call| match call.value(0) {
        bytes @ Value::Bytes(_) => Ok(bytes.clone()),
        value => Ok((*value.to_text(call.dialect())?).into()),
    }),
    define("int", 1..=1, |call| Ok(whole(cast_to_number(call)?, f64::floor))),
    define("float", 1..=2, |call| {
        let float = to_float(cast_to_number(call)?);
        Value::float(if call.has(1) { fixed_decimals(float, decimals(call)?).parse().unwrap_or(float) } else { float })
    }),
    define("float2str", 2..=2, |call| Ok(compact_decimals(call.float(0)?, decimals(call)?).into())),
    define("bool", 1..=1, |call| {
        let is_allowed = |float: &f64| call.dialect() != Dialect::Emqx || [0.0, 1.0].contains(float);
        let numeric = call.value(0).as_number().map(to_float).filter(is_allowed).map(|float| float != 0.0);
        numeric.or(call.value(0).truth()).map(Value::Bool).ok_or_else(|| call.wrong(0, "true, false, 0 or 1"))
    }),
    define("json_encode", 1..=1, |call| Ok(call.value(0).to_json(call.dialect()).to_string().into())),
    define("json_decode", 1..=1, |call| match call.context.decoded(call.value(0))? {
        Value::Undefined => Err(call.wrong(0, "valid JSON")),
        json => Ok(json),
    }),
];

/// In EMQX, JSON's null is a value.
fn is_null(call: &Call<'_>, value: &Value) -> bool {
    if call.dialect() == Dialect::Emqx { value.is_undefined() } else { value.is_missing() }
}

fn decimals(call: &Call<'_>) -> Evaluated<usize> {
    call.context.work.spend(DECIMALS_MAX)?;
    call.clamped(1, DECIMALS_MAX)
}

fn cast_to_number(call: &Call<'_>) -> Evaluated<Number> {
    match call.value(0) {
        Value::Bool(truth) => Ok(Number::Integer((*truth).into())),
        value => value.to_number().ok_or_else(|| call.wrong(0, "a number, or a string with one")),
    }
}
