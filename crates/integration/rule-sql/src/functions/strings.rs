//! String functions. Positions and lengths count characters.

use super::{ANY, Call, Function, define, sprintf::sprintf};
use crate::dialect::Dialect;
use crate::error::{Evaluated, invalid};
use crate::value::Value;
use crate::work::STEP_COST;
use std::collections::BTreeSet;

/// The spaces that AWS's `lpad` and `rpad` add at most.
const SPACES_MAX: usize = 1_000;
/// The further cost per byte of changing the case of non-ASCII text.
const UNICODE_CASE_COST: usize = 2;

pub(super) const FUNCTIONS: &[Function] = &[
    define("lower", 1..=1, |call| change_case(call, str::to_lowercase)),
    define("upper", 1..=1, |call| change_case(call, str::to_uppercase)),
    define("trim", 1..=2, |call| Ok(call.text(0)?.trim_matches(trimmed(call)?).into())),
    define("ltrim", 1..=2, |call| Ok(call.text(0)?.trim_start_matches(trimmed(call)?).into())),
    define("rtrim", 1..=2, |call| Ok(call.text(0)?.trim_end_matches(trimmed(call)?).into())),
    define("reverse", 1..=1, |call| Ok(call.text(0)?.chars().rev().collect::<String>().into())),
    define("strlen", 1..=1, |call| Ok(call.text(0)?.chars().count().into())),
    define("startswith", 2..=2, |call| Ok(call.text(0)?.starts_with(&*call.text(1)?).into())),
    define("endswith", 2..=2, |call| Ok(call.text(0)?.ends_with(&*call.text(1)?).into())),
    define("ascii", 1..=1, |call| call.found(call.bytes(0)?.first().map(|byte| i128::from(*byte)))),
    define("chr", 1..=1, |call| {
        let byte = u8::try_from(call.integer(0)?).ok().filter(u8::is_ascii);
        byte.map(|byte| Value::binary(&[byte])).ok_or_else(|| call.wrong(0, "an ASCII code"))
    }),
    define("rm_prefix", 2..=2, |call| {
        let text = call.text(0)?;
        Ok(text.strip_prefix(&*call.text(1)?).unwrap_or(&text).into())
    }),
    define("indexof", 2..=2, |call| {
        let text = call.text(0)?;
        Ok(text.find(&*call.text(1)?).map_or(Value::Integer(-1), |at| text[..at].chars().count().into()))
    }),
    define("find", 2..=3, |call| {
        let text = call.text(0)?;
        let part = call.text(1)?;
        let is_leading = call.option(2)? == "leading";
        Ok(if is_leading { text.find(&*part) } else { text.rfind(&*part) }.map_or("", |at| &text[at..]).into())
    }),
    define("substr", 2..=3, |call| {
        let length = if call.has(2) { call.count(2)? } else { usize::MAX };
        Ok(call.text(0)?.chars().skip(call.count(1)?).take(length).collect::<String>().into())
    }),
    define("substring", 2..=3, |call| {
        let end = if call.has(2) { call.clamped(2, usize::MAX)? } else { usize::MAX };
        Ok(call.text(0)?.chars().take(end).skip(call.clamped(1, usize::MAX)?).collect::<String>().into())
    }),
    define("tokens", 2..=3, |call| {
        let line_breaks = if call.has(2) { call.option(2).map(|_| "\r\n")? } else { "" };
        let mut separators = character_set(call)?;
        separators.extend(line_breaks.chars());
        call.collect(call.text(0)?.split(|next| separators.contains(&next)).filter(|part| !part.is_empty()))
    }),
    define("split", 2..=3, |call| {
        let option = call.option(2)?;
        let text = call.text(0)?;
        let separator = call.text(1)?;
        call.collect(split(&text, &separator, option).filter(|part| !part.is_empty() || option.ends_with("notrim")))
    }),
    define("replace", 3..=4, |call| {
        let text = call.text(0)?;
        let part = call.text(1)?;
        let option = call.option(3)?;
        join(call, split(&text, &part, option).map(Ok), &call.text(2)?)
    }),
    define("join_to_string", 1..=2, |call| {
        let (separator, items) =
            if call.has(1) { (call.text(0)?, call.array(1)?) } else { (", ".into(), call.array(0)?) };
        join(call, items.iter().map(|item| item.to_text(call.dialect())), &separator)
    }),
    define("concat", 0..=ANY, concat),
    define("lpad", 2..=2, |call| padded(call, " ", call.clamped(1, SPACES_MAX)?, 0)),
    define("rpad", 2..=2, |call| padded(call, " ", 0, call.clamped(1, SPACES_MAX)?)),
    define("pad", 2..=4, |call| {
        let count = call.count(1)?.saturating_sub(call.text(0)?.chars().count());
        let before = match call.option(2)? {
            "leading" => count,
            "both" => count / 2,
            _ => 0,
        };
        padded(call, &if call.has(3) { call.text(3)? } else { " ".into() }, before, count - before)
    }),
    define("sprintf", 1..=ANY, |call| sprintf(call, &call.arguments[1..])),
    define("sprintf_s", 2..=2, |call| sprintf(call, call.array(1)?)),
    define("unescape", 1..=1, |call| {
        unescape(&call.text(0)?).map(Value::from).ok_or_else(|| invalid("the string has an invalid escape sequence"))
    }),
];

fn change_case(call: &Call<'_>, convert: fn(&str) -> String) -> Evaluated<Value> {
    let text = call.text(0)?;
    call.context.work.spend_each(text.len(), if text.is_ascii() { 0 } else { UNICODE_CASE_COST })?;
    Ok(convert(&text).into())
}

fn character_set(call: &Call<'_>) -> Evaluated<BTreeSet<char>> {
    let characters = call.text(1)?;
    call.context.work.spend_each(characters.len(), STEP_COST).map(|()| characters.chars().collect())
}

fn trimmed(call: &Call<'_>) -> Evaluated<impl Fn(char) -> bool + use<>> {
    let given = if call.has(1) { Some(character_set(call)?) } else { None };
    Ok(move |next: char| given.as_ref().map_or(next.is_whitespace(), |given| given.contains(&next)))
}

fn split<'a>(text: &'a str, separator: &'a str, option: &str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
    match option.trim_end_matches("_notrim") {
        _ if separator.is_empty() => Box::new([text].into_iter()),
        "leading" => Box::new(text.splitn(2, separator)),
        "trailing" => Box::new(Vec::from_iter(text.rsplitn(2, separator)).into_iter().rev()),
        _ => Box::new(text.split(separator)),
    }
}

fn join(call: &Call<'_>, parts: impl Iterator<Item = Evaluated<impl AsRef<str>>>, separator: &str) -> Evaluated<Value> {
    let mut text = String::new();
    for (index, part) in parts.enumerate() {
        let part = part?;
        call.context.work.spend(separator.len() + part.as_ref().len() + 1)?;
        text.extend([if index == 0 { "" } else { separator }, part.as_ref()]);
    }
    Ok(text.into())
}

fn concat(call: &Call<'_>) -> Evaluated<Value> {
    let parts = match (call.arguments, call.dialect()) {
        ([], _) => return Ok(Value::Undefined),
        ([Value::Array(items)], Dialect::Emqx | Dialect::Rollcall) => items,
        (all, Dialect::Aws | Dialect::Rollcall) if all.iter().any(|one| matches!(one, Value::Array(_))) => {
            let items = all
                .iter()
                .flat_map(|one| if let Value::Array(items) = one { items } else { std::slice::from_ref(one) });
            return call.collect(items.cloned());
        }
        (all, _) => all,
    };

    join(call, parts.iter().map(|part| part.to_text(call.dialect())), "")
}

fn padded(call: &Call<'_>, filler: &str, before: usize, after: usize) -> Evaluated<Value> {
    call.context.work.spend_each(before + after, filler.len().max(1))?;
    Ok((filler.repeat(before) + &call.text(0)? + &filler.repeat(after)).into())
}

fn unescape(mut rest: &str) -> Option<String> {
    let mut text = String::new();
    while let Some((before, escape)) = rest.split_once('\\') {
        text += before;
        if let Some(hex) = escape.strip_prefix('x') {
            rest = hex.trim_start_matches(|next: char| next.is_ascii_hexdigit());
            text.push(char::from_u32(u32::from_str_radix(&hex[..hex.len() - rest.len()], 16).ok()?)?);
        } else {
            text.push(char::from(b"\n\t\r\x08\x0c\x0b\x07'\"\\?"["ntrbfva'\"\\?".find(escape.get(..1)?)?]));
            rest = &escape[1..];
        }
    }

    Some(text + rest)
}
