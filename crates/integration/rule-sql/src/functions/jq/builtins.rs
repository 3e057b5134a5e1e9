//! The jq operators and functions that are written in Rust.

use super::{to_json, unsupported};
use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError, invalid};
use crate::functions::{self, Context, Prepared, numbers::whole};
use crate::operators::{Operator, order_by_rank};
use crate::value::{Object, Value, to_float};
use rollcall_expression::DEPTH_MAX;
use std::{cmp::Ordering, sync::Arc};

/// Takes the input and the arguments. An operator's right operand comes first.
pub(super) type Builtin = fn(&Context<'_>, &Value, &[Value]) -> Evaluated<Value>;

pub(super) fn find(name: &str, arguments: usize) -> Option<Builtin> {
    Some(match (name, arguments) {
        ("+", 2) => |context, _, all| arithmetic(context, Operator::Add, &all[1], &all[0]),
        ("-", 2) => |context, _, all| arithmetic(context, Operator::Subtract, &all[1], &all[0]),
        ("*", 2) => |context, _, all| arithmetic(context, Operator::Multiply, &all[1], &all[0]),
        ("/", 2) => |context, _, all| arithmetic(context, Operator::Divide, &all[1], &all[0]),
        ("%", 2) => |context, _, all| arithmetic(context, Operator::Remainder, &integer(&all[1])?, &integer(&all[0])?),
        ("==", 2) => |context, _, all| compare(context, all, Ordering::is_eq),
        ("!=", 2) => |context, _, all| compare(context, all, Ordering::is_ne),
        ("<", 2) => |context, _, all| compare(context, all, Ordering::is_lt),
        ("<=", 2) => |context, _, all| compare(context, all, Ordering::is_le),
        (">", 2) => |context, _, all| compare(context, all, Ordering::is_gt),
        (">=", 2) => |context, _, all| compare(context, all, Ordering::is_ge),
        ("type", 0) => |_, input, _| Ok(["null", "boolean", "number", "string", "array", "object"][rank(input)].into()),
        ("length", 0) => |_, input, _| length(input),
        ("_add", 0) => |context, input, _| add(context, input),
        ("keys", 0) => |_, input, _| keys(input).map(Value::array),
        ("has", 1) => |_, input, all| Ok((!lookup(input, &all[0])?.is_undefined()).into()),
        ("reverse", 0) => |_, input, _| Ok(Value::array(array(input)?.iter().rev().cloned())),
        ("tojson", 0) => |_, input, _| Ok(to_json(input).to_string().into()),
        ("tonumber", 0) => |_, input, _| input.to_number().map(Value::from).ok_or_else(|| wrong(input, "a number")),
        ("ascii_downcase", 0) => |_, input, _| Ok(string(input)?.to_ascii_lowercase().into()),
        ("ascii_upcase", 0) => |_, input, _| Ok(string(input)?.to_ascii_uppercase().into()),
        ("setpath", 2) => |context, input, all| edit(context, input, array(&all[0])?, Some(&all[1])),
        ("_delpath", 1) => |context, input, all| edit(context, input, array(&all[0])?, None),
        ("_group_by", 1) => |context, input, all| group_by(context, input, &all[0]),
        ("_slice", 3) => |_, _, all| slice(&all[0], &all[1], &all[2]),
        ("_range", 3) => |context, _, all| range(context, float(&all[0])?, float(&all[1])?, float(&all[2])?),
        ("_object", _) => |_, _, all| {
            let (pairs, _) = all.as_chunks::<2>();
            let fields = pairs.iter().map(|[key, value]| Ok((string(key)?.to_owned(), value.clone())));
            fields.collect::<Evaluated<Object>>().map(Value::from)
        },
        ("_interpolate", _) => |context, _, all| {
            all.iter().try_for_each(|part| context.work.copy(part))?;
            let parts =
                all.iter().rev().map(|one| one.as_str().map_or_else(|| to_json(one).to_string(), str::to_owned));
            Ok(parts.collect::<String>().into())
        },
        ("_sql", 1..) => |context, _, all| {
            functions::find(string(&all[0])?, Dialect::Emqx).map_err(invalid)?.call(
                context,
                &Prepared::Nothing,
                &all[1..],
            )
        },
        _ => return None,
    })
}

fn wrong(value: &Value, expected: &str) -> RuleError {
    invalid(format!("expected {expected}, not {}", value.type_name()))
}

fn string(value: &Value) -> Evaluated<&str> {
    value.as_str().ok_or_else(|| wrong(value, "a string"))
}

fn float(value: &Value) -> Evaluated<f64> {
    value.as_number().map(to_float).ok_or_else(|| wrong(value, "a number"))
}

fn integer(value: &Value) -> Evaluated<Value> {
    value.as_number().map(|number| whole(number, f64::trunc)).ok_or_else(|| wrong(value, "a number"))
}

fn array(value: &Value) -> Evaluated<&[Value]> {
    if let Value::Array(items) = value { Ok(items) } else { Err(wrong(value, "an array")) }
}

fn rank(value: &Value) -> usize {
    match value {
        Value::Undefined | Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Integer(_) | Value::Float(_) => 2,
        Value::Text(_) | Value::Bytes(_) => 3,
        Value::Array(_) => 4,
        Value::Object(_) => 5,
    }
}

fn order(left: &Value, right: &Value) -> Ordering {
    order_by_rank(left, right, |value| 2 * rank(value) + usize::from(*value == Value::Bool(true)))
}

fn compare(context: &Context<'_>, operands: &[Value], holds: fn(Ordering) -> bool) -> Evaluated<Value> {
    context.work.copy(&operands[0])?;
    Ok(holds(order(&operands[1], &operands[0])).into())
}

fn length(value: &Value) -> Evaluated<Value> {
    Ok(match value {
        Value::Null => Value::Integer(0),
        Value::Text(text) => text.chars().count().into(),
        Value::Array(items) => items.len().into(),
        Value::Object(fields) => fields.len().into(),
        _ => Value::Float(float(value)?.abs()),
    })
}

pub(super) fn keys(value: &Value) -> Evaluated<Vec<Value>> {
    match value {
        Value::Object(fields) => Ok(fields.keys().map(|key| key.as_str().into()).collect()),
        _ => Ok((0..array(value)?.len()).map(Value::from).collect()),
    }
}

/// A negative index counts from the end.
fn offset(index: &Value, length: usize) -> Evaluated<f64> {
    float(index).map(|index| if index < 0.0 { index + length as f64 } else { index })
}

fn lookup(container: &Value, key: &Value) -> Evaluated<Value> {
    match container {
        Value::Null => Ok(Value::Undefined),
        Value::Object(_) => Ok(container.field(string(key)?)),
        Value::Array(items) => {
            offset(key, items.len()).map(|at| (at >= 0.0).then(|| container.element(at as usize)).into())
        }
        _ => Err(wrong(container, "an object or an array")),
    }
}

pub(super) fn index(container: &Value, key: &Value) -> Evaluated<Value> {
    Ok(lookup(container, key)?.or_else(|| Value::Null))
}

fn slice(value: &Value, from: &Value, to: &Value) -> Evaluated<Value> {
    let length = float(&length(value)?)? as usize;
    let from = if from.is_missing() { 0 } else { offset(from, length)? as usize };
    let to = if to.is_missing() { length } else { offset(to, length)?.ceil() as usize };
    Ok(match value {
        Value::Null => Value::Null,
        Value::Text(text) => text.chars().take(to).skip(from).collect::<String>().into(),
        _ => Value::array(array(value)?.iter().take(to).skip(from).cloned()),
    })
}

fn range(context: &Context<'_>, from: f64, to: f64, step: f64) -> Evaluated<Value> {
    let count = ((to - from) / step).ceil() as usize;
    context.work.spend_each(count, size_of::<Value>())?;
    Ok(Value::array((0..count).map(|index| Value::Float(from + index as f64 * step))))
}

fn arithmetic(context: &Context<'_>, operator: Operator, left: &Value, right: &Value) -> Evaluated<Value> {
    match (operator, left, right) {
        (Operator::Add, Value::Null, other) | (Operator::Add, other, Value::Null) => Ok(other.clone()),
        (Operator::Add, Value::Text(a), Value::Text(b)) => Ok(format!("{a}{b}").into()),
        (Operator::Add, Value::Array(a), Value::Array(b)) => Ok(Value::array(a.iter().chain(b.iter()).cloned())),
        (Operator::Add | Operator::Multiply, Value::Object(a), Value::Object(b)) => {
            let mut fields = Object::clone(a);
            for (key, new) in b.iter() {
                let merged = match (operator, fields.get(key), new) {
                    (Operator::Multiply, Some(old @ Value::Object(_)), Value::Object(_)) => {
                        arithmetic(context, operator, old, new)?
                    }
                    _ => new.clone(),
                };
                fields.insert(key.clone(), merged);
            }

            Ok(fields.into())
        }
        (Operator::Subtract, Value::Array(a), Value::Array(b)) => {
            a.iter().try_for_each(|_| context.work.copy(right))?;
            Ok(Value::array(a.iter().filter(|one| b.iter().all(|other| order(one, other).is_ne())).cloned()))
        }
        (Operator::Multiply, Value::Text(_), _) | (Operator::Divide, Value::Text(_), Value::Text(_)) => {
            Err(unsupported("multiplying or dividing a string"))
        }
        _ => float(left).and(float(right)).and_then(|_| operator.apply(left, right, Dialect::Emqx, &context.work)),
    }
}

/// Extends an object or array in place, because repeating `+` would copy it for every element.
fn add(context: &Context<'_>, items: &Value) -> Evaluated<Value> {
    context.work.copy(items)?;
    array(items)?.iter().try_fold(Value::Null, |mut sum, item| {
        match (&mut sum, item) {
            (Value::Object(all), Value::Object(more)) => Arc::make_mut(all).extend(Object::clone(more)),
            (Value::Array(all), Value::Array(more)) => Arc::make_mut(all).extend_from_slice(more),
            _ => return context.work.read(&sum).and_then(|()| arithmetic(context, Operator::Add, &sum, item)),
        }
        Ok(sum)
    })
}

/// Sets or removes the value at a path.
fn edit(context: &Context<'_>, container: &Value, path: &[Value], new: Option<&Value>) -> Evaluated<Value> {
    let [key, rest @ ..] = path else { return Ok(new.cloned().unwrap_or(Value::Null)) };
    let old = if path.len() > DEPTH_MAX { return Err(RuleError::OverWorkLimit) } else { lookup(container, key)? };
    let child = match new {
        None if old.is_undefined() => return Ok(container.clone()),
        None if rest.is_empty() => None,
        _ => Some(edit(context, &old.or_else(|| Value::Null), rest, new)?),
    };

    if let Value::Text(key) = key {
        let mut fields = if let Value::Object(fields) = container { Object::clone(fields) } else { Object::new() };
        fields.remove(&**key);
        fields.extend(child.map(|child| (key.to_string(), child)));
        return Ok(fields.into());
    }

    let items = array(container).unwrap_or_default();
    let at = Some(offset(key, items.len())?)
        .filter(|at| *at >= 0.0)
        .ok_or_else(|| invalid("the index is out of range"))? as usize;
    context.work.spend_each(at.saturating_sub(items.len()), size_of::<Value>())?;

    let mut items = items.to_vec();
    items.resize(items.len().max(at + 1), Value::Null);
    items.splice(at..=at, child);
    Ok(Value::Array(Arc::new(items)))
}

/// Sorts the items by their keys, and groups those with equal keys.
fn group_by(context: &Context<'_>, items: &Value, keys: &Value) -> Evaluated<Value> {
    let mut pairs: Vec<_> = array(keys)?.iter().zip(array(items)?).collect();
    (0..=pairs.len().max(1).ilog2()).try_for_each(|_| context.work.copy(keys))?;
    pairs.sort_by(|a, b| order(a.0, b.0));
    let groups = pairs.chunk_by(|a, b| order(a.0, b.0).is_eq());
    Ok(Value::array(groups.map(|group| Value::array(group.iter().map(|pair| pair.1.clone())))))
}
