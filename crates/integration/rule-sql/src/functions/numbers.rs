//! Mathematical and bitwise functions.

use super::{Call, Function, define};
use crate::dialect::Dialect;
use crate::error::{Evaluated, invalid};
use crate::operators::{Operator, decimal};
use crate::value::Value;
use rollcall_expression::Number;

const DECIMALS_MAX: i128 = 34;

pub(super) const FUNCTIONS: &[Function] = &[
    define("abs", 1..=1, |call| Ok(call.number(0)?.abs().into())),
    define("acos", 1..=1, |call| Value::float(call.float(0)?.acos())),
    define("acosh", 1..=1, |call| Value::float(call.float(0)?.acosh())),
    define("asin", 1..=1, |call| Value::float(call.float(0)?.asin())),
    define("asinh", 1..=1, |call| Value::float(call.float(0)?.asinh())),
    define("atan", 1..=1, |call| Value::float(call.float(0)?.atan())),
    define("atanh", 1..=1, |call| Value::float(call.float(0)?.atanh())),
    define("cos", 1..=1, |call| Value::float(call.float(0)?.cos())),
    define("cosh", 1..=1, |call| Value::float(call.float(0)?.cosh())),
    define("exp", 1..=1, |call| Value::float(call.float(0)?.exp())),
    define("ln", 1..=1, |call| Value::float(call.float(0)?.ln())),
    define("log10", 1..=1, |call| Value::float(call.float(0)?.log10())),
    define("log2", 1..=1, |call| Value::float(call.float(0)?.log2())),
    define("sin", 1..=1, |call| Value::float(call.float(0)?.sin())),
    define("sinh", 1..=1, |call| Value::float(call.float(0)?.sinh())),
    define("sqrt", 1..=1, |call| Value::float(call.float(0)?.sqrt())),
    define("tan", 1..=1, |call| Value::float(call.float(0)?.tan())),
    define("tanh", 1..=1, |call| Value::float(call.float(0)?.tanh())),
    define("atan2", 2..=2, |call| Value::float(call.float(0)?.atan2(call.float(1)?))),
    define("power", 2..=2, |call| Value::float(call.float(0)?.powf(call.float(1)?))),
    define("fmod", 2..=2, |call| Value::float(call.float(0)? % call.float(1)?)),
    define("mod", 2..=2, |call| operate(call, Operator::Remainder)),
    define("div", 2..=2, |call| operate(call, Operator::IntegerDivide)),
    define("sign", 1..=1, |call| Ok(call.float(0)?.partial_cmp(&0.0).map(|sign| sign as i128).into())),
    define("ceil", 1..=1, |call| Ok(whole(call.number(0)?, f64::ceil))),
    define("floor", 1..=1, |call| Ok(whole(call.number(0)?, f64::floor))),
    define(
        "round",
        1..=2,
        |call| if call.has(1) { shorten(call, true) } else { Ok(whole(call.number(0)?, f64::round)) },
    ),
    define(
        "trunc",
        1..=2,
        |call| if call.has(1) { shorten(call, false) } else { Ok(whole(call.number(0)?, f64::trunc)) },
    ),
    define("random", 0..=0, |call| Value::float((call.context.random()? >> 75) as f64 / (1_u64 << 53) as f64)),
    define("bitand", 2..=2, |call| Ok((call.integer(0)? & call.integer(1)?).into())),
    define("bitor", 2..=2, |call| Ok((call.integer(0)? | call.integer(1)?).into())),
    define("bitxor", 2..=2, |call| Ok((call.integer(0)? ^ call.integer(1)?).into())),
    define("bitnot", 1..=1, |call| Ok((!call.integer(0)?).into())),
    define("bitsl", 2..=2, |call| shift_left(call.integer(0)?, call.integer(1)?)),
    define("bitsr", 2..=2, |call| shift_left(call.integer(0)?, call.integer(1)?.saturating_neg())),
];

fn operate(call: &Call<'_>, operator: Operator) -> Evaluated<Value> {
    operator.apply(call.value(0), call.value(1), call.dialect(), &call.context.work)
}

pub(super) fn whole(number: Number, round: fn(f64) -> f64) -> Value {
    match number {
        Number::Float(float) if float.abs() < i128::MAX as f64 => Value::Integer(round(float) as i128),
        _ => number.into(),
    }
}

/// Removes decimals in base 10, because 1.15 is slightly less than that in binary.
fn shorten(call: &Call<'_>, rounds: bool) -> Evaluated<Value> {
    // AWS documents that a negative count is 0. In other SQL, it rounds to tens or hundreds.
    let min = if call.dialect() == Dialect::Aws { 0 } else { -DECIMALS_MAX };
    let number = call.number(0)?;
    let decimals = call.integer(1)?.clamp(min, DECIMALS_MAX) as i32;
    let Some((digits, exponent)) = decimal(number).filter(|(_, exponent)| -exponent > decimals) else {
        return Ok(number.into());
    };

    let divisor = 10_i128.saturating_pow((exponent + decimals).unsigned_abs());
    let kept = digits.saturating_add(if rounds { digits.signum() * (divisor / 2) } else { 0 }) / divisor;
    if decimals < 0 {
        return Ok(kept.checked_mul(10_i128.pow(decimals.unsigned_abs())).into());
    }

    Ok(Number::parse(&format!("{kept}e-{decimals}")).into())
}

fn shift_left(integer: i128, by: i128) -> Evaluated<Value> {
    let bits = by.unsigned_abs().min(127) as u32;
    if by < 0 {
        return Ok((integer >> bits).into());
    }
    let shifted = 2_i128.checked_pow(bits).and_then(|factor| integer.checked_mul(factor));
    shifted.map(Value::Integer).ok_or_else(|| invalid("the result exceeds 128 bits"))
}
