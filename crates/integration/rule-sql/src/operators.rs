//! Arithmetic and comparisons, with each dialect's conversions.

use crate::dialect::Dialect;
use crate::error::{Evaluated, invalid};
use crate::value::{Value, to_float};
use crate::work::{STEP_COST, Work};
use rollcall_expression::{Comparison, Number};
use std::cmp::Ordering;

/// The precision of AWS's decimal numbers.
const DECIMAL_DIGITS: u32 = 34;
const DECIMAL_COST: usize = 16 * STEP_COST;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    IntegerDivide,
    Remainder,
}

impl Operator {
    pub(crate) fn symbol(self) -> &'static str {
        ["+", "-", "*", "/", "div", "%"][self as usize]
    }

    pub(crate) fn apply(self, left: &Value, right: &Value, dialect: Dialect, work: &Work) -> Evaluated<Value> {
        work.copy(left)?;
        work.copy(right)?;

        // Devices often put numbers in quotes, and the other operators convert those.
        let is_sum = || {
            dialect == Dialect::Rollcall
                && left.as_number().or(right.as_number()).is_some()
                && left.to_number().and(right.to_number()).is_some()
        };
        if self == Operator::Add && (left.as_str().is_some() || right.as_str().is_some()) && !is_sum() {
            return Ok([left.to_text(dialect)?, right.to_text(dialect)?].concat().into());
        }

        let number = if dialect == Dialect::Emqx { Value::as_number } else { Value::to_number };
        let Some((a, b)) = number(left).zip(number(right)) else {
            return Err(invalid(format!("expected numbers, not {} and {}", left.type_name(), right.type_name())));
        };
        if matches!(self, Operator::Divide | Operator::IntegerDivide | Operator::Remainder) && to_float(b) == 0.0 {
            return Err(invalid("division by zero"));
        }

        let truncates = dialect == Dialect::Aws && matches!((left, right), (Value::Integer(_), Value::Integer(_)));
        if let (Number::Integer(a), Number::Integer(b)) = (a, b)
            && (self != Operator::Divide || truncates)
        {
            return self.on_integers(a, b).map(Value::Integer).ok_or_else(|| invalid("the result exceeds 128 bits"));
        }

        if dialect == Dialect::Aws {
            work.spend(DECIMAL_COST)?;
            if let Some(exact) = self.on_decimals(a, b) {
                return Value::float(exact);
            }
        }

        let a = to_float(a);
        let b = to_float(b);
        Value::float(match self {
            Operator::Add => a + b,
            Operator::Subtract => a - b,
            Operator::Multiply => a * b,
            Operator::Divide => a / b,
            Operator::Remainder => a % b,
            Operator::IntegerDivide => return Err(invalid("expected integers, not a decimal number")),
        })
    }

    fn on_integers(self, a: i128, b: i128) -> Option<i128> {
        match self {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::Divide | Operator::IntegerDivide => a.checked_div(b),
            Operator::Remainder => a.checked_rem(b),
        }
    }

    /// Calculates in base 10, so that 0.1 + 0.2 is 0.3. Returns `None` if the digits do not fit.
    fn on_decimals(self, a: Number, b: Number) -> Option<f64> {
        let (a, a_exponent) = decimal(a)?;
        let (b, b_exponent) = decimal(b)?;
        let shift = |digits: i128, by: i32| digits.checked_mul(10_i128.checked_pow(by.unsigned_abs())?);
        let (digits, exponent) = match self {
            Operator::IntegerDivide => return None,
            Operator::Multiply => (a.checked_mul(b)?, a_exponent + b_exponent),
            Operator::Divide => {
                let extra = DECIMAL_DIGITS.checked_sub(a.unsigned_abs().checked_ilog10()?)? as i32;
                (shift(a, extra)?.checked_div(i64::try_from(b).ok()?.into())?, a_exponent - b_exponent - extra)
            }
            _ => {
                let common = a_exponent.min(b_exponent);
                (self.on_integers(shift(a, a_exponent - common)?, shift(b, b_exponent - common)?)?, common)
            }
        };

        format!("{digits}e{exponent}").parse().ok()
    }
}

/// Returns the shortest digits and their power of ten.
pub(crate) fn decimal(number: Number) -> Option<(i128, i32)> {
    let text = match number {
        Number::Integer(integer) => return Some((integer, 0)),
        Number::Float(float) => format!("{float:e}"),
    };
    let (digits, exponent) = text.split_once('e')?;
    let decimals = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i32);
    Some((digits.replace('.', "").parse().ok()?, exponent.parse::<i32>().ok()? - decimals))
}

/// Returns `None` if the result is unknown.
pub(crate) fn compare(
    (left, operator, right): (&Value, Comparison, &Value),
    dialect: Dialect,
    work: &Work,
) -> Evaluated<Option<bool>> {
    let numeric = || -> Evaluated<_> {
        work.read(left)?;
        work.read(right)?;
        Ok(left.to_number().zip(right.to_number()).and_then(|(a, b)| a.compare(b)))
    };

    let ordering = match dialect {
        Dialect::Rollcall => match (left, right) {
            (Value::Text(_), Value::Text(_)) | (Value::Bytes(_), Value::Bytes(_)) => Some(order(left, right, work)?),
            (Value::Bool(_), _) | (_, Value::Bool(_)) => left.truth().zip(right.truth()).map(|(a, b)| a.cmp(&b)),
            _ if left.as_number().or(right.as_number()).is_none() => None,
            _ => numeric()?,
        },
        Dialect::Aws if left.is_undefined() || right.is_undefined() => None,
        Dialect::Aws if matches!(operator, Comparison::Equal | Comparison::NotEqual) => Some(order(left, right, work)?),
        Dialect::Aws => numeric()?,
        Dialect::Emqx if left.is_undefined() != right.is_undefined() => return Ok(Some(false)),
        Dialect::Emqx => Some(match (left, right) {
            (Value::Text(_), other) | (other, Value::Text(_)) if other.as_number().is_some() => {
                numeric()?.ok_or_else(|| invalid("a number is compared with a string that is not a number"))?
            }
            (Value::Text(_), Value::Bool(_) | Value::Null) | (Value::Bool(_) | Value::Null, Value::Text(_)) => {
                left.to_text(dialect)?.cmp(&right.to_text(dialect)?)
            }
            _ => order(left, right, work)?,
        }),
    };

    Ok(ordering.map(|ordering| operator.holds_for(ordering)))
}

/// Orders any two values without converting them. Types rank as in Erlang.
pub(crate) fn order(left: &Value, right: &Value, work: &Work) -> Evaluated<Ordering> {
    if let Some((a, b)) = left.as_bytes().zip(right.as_bytes()) {
        work.spend(a.len().min(b.len()))?;
    } else if left.is_composite() && right.is_composite() {
        work.copy(left)?;
    }
    Ok(total_order(left, right))
}

pub(crate) fn total_order(left: &Value, right: &Value) -> Ordering {
    let rank = |value: &Value| match value {
        Value::Integer(_) | Value::Float(_) => 0,
        Value::Bool(false) => 1,
        Value::Null => 2,
        Value::Bool(true) => 3,
        Value::Undefined => 4,
        Value::Object(_) => 5,
        Value::Array(_) => 6,
        Value::Text(_) | Value::Bytes(_) => 7,
    };

    order_by_rank(left, right, rank)
}

/// `rank` orders the types, and the two booleans.
pub(crate) fn order_by_rank(left: &Value, right: &Value, rank: fn(&Value) -> usize) -> Ordering {
    let difference = |(a, b)| Some(order_by_rank(a, b, rank)).filter(|ordering| ordering.is_ne());
    match (left, right) {
        (Value::Array(a), Value::Array(b)) => {
            a.iter().zip(b.iter()).find_map(difference).unwrap_or(a.len().cmp(&b.len()))
        }
        (Value::Object(a), Value::Object(b)) => a
            .keys()
            .cmp(b.keys())
            .then_with(|| a.values().zip(b.values()).find_map(difference).unwrap_or(Ordering::Equal)),
        _ => {
            let numeric = left.as_number().zip(right.as_number()).and_then(|(a, b)| a.compare(b));
            numeric.unwrap_or_else(|| (rank(left), left.as_bytes()).cmp(&(rank(right), right.as_bytes())))
        }
    }
}
