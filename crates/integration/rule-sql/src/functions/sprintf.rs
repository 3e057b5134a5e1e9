//! EMQX's `sprintf`, which has Erlang's control sequences: `~WIDTH.PRECISION.FILLER` and a letter.

use super::Call;
use crate::error::{Evaluated, invalid};
use crate::value::{Value, fixed_decimals};
use crate::work::STEP_COST;

const FLOAT_DECIMALS: u8 = 6;

struct Control {
    is_left_aligned: bool,
    width: Option<u16>,
    precision: Option<u8>,
    filler: char,
    letter: char,
}

pub(super) fn sprintf(call: &Call<'_>, values: &[Value]) -> Evaluated<Value> {
    let format = call.text(0)?;
    let mut values = values.iter();
    let mut text = String::new();

    let mismatch = || invalid("the number of arguments does not match the format");
    let mut rest = &*format;
    while let Some((before, after)) = rest.split_once('~') {
        rest = after;
        let control = parse_control(&mut rest).ok_or_else(|| invalid("the format has an invalid control sequence"))?;
        let field = match control.letter {
            '~' => "~".to_owned(),
            'n' => "\n".to_owned(),
            _ => render(&control, values.next().ok_or_else(mismatch)?)?,
        };

        let length = field.chars().count();
        let width = control.width.map_or(length, usize::from);
        call.context.work.spend_each(width.max(length), STEP_COST)?;
        text += before;

        match width.checked_sub(length).map(|count| control.filler.to_string().repeat(count)) {
            Some(padding) if control.is_left_aligned => text.extend([field, padding]),
            Some(padding) => text.extend([padding, field]),
            None if control.letter == 's' => text.extend(field.chars().take(width)),
            None => text += &"*".repeat(width),
        }
    }

    if values.next().is_some() { Err(mismatch()) } else { Ok((text + rest).into()) }
}

/// Rejects a format with which `sprintf` would fail for every message.
pub(super) fn check(mut format: &str) -> Result<(), String> {
    while let Some((_, after)) = format.split_once('~') {
        format = after;
        if !parse_control(&mut format).is_some_and(|control| "~nspwfcbB".contains(control.letter)) {
            return Err(format!("the control sequence ~{} is not supported", &after[..after.len() - format.len()]));
        }
    }
    Ok(())
}

fn parse_control(rest: &mut &str) -> Option<Control> {
    fn accept(rest: &mut &str, wanted: impl Fn(&char) -> bool) -> Option<char> {
        rest.chars().next().filter(wanted).inspect(|next| *rest = &rest[next.len_utf8()..])
    }

    fn number<T: std::str::FromStr>(rest: &mut &str) -> Option<Option<T>> {
        let digits: String = std::iter::from_fn(|| accept(rest, char::is_ascii_digit)).collect();
        if digits.is_empty() { Some(None) } else { digits.parse().ok().map(Some) }
    }

    let skip = |rest: &mut &str, symbol: char| accept(rest, |next| *next == symbol).is_some();
    let is_left_aligned = skip(rest, '-');
    let width = number(rest)?;
    let precision = if skip(rest, '.') { number(rest)? } else { None };
    let filler = if skip(rest, '.') { accept(rest, |_| true)? } else { ' ' };
    skip(rest, 't');

    let letter = accept(rest, |_| true)?;
    // The width of `~p` is a line length.
    Some(Control { is_left_aligned, width: width.filter(|_| letter != 'p'), precision, filler, letter })
}

fn render(control: &Control, value: &Value) -> Evaluated<String> {
    let unsupported =
        || invalid(format!("~{} is not supported for {}", control.letter.escape_debug(), value.type_name()));
    Ok(match (control.letter, value) {
        ('s', Value::Text(text)) => text.chars().take(control.precision.map_or(usize::MAX, usize::from)).collect(),
        ('s' | 'p' | 'w', Value::Bool(truth)) => truth.to_string(),
        ('p' | 'w', Value::Integer(integer)) => integer.to_string(),
        ('p' | 'w', Value::Float(float)) => format!("{float:?}"),
        ('p', Value::Text(text)) if text.is_ascii() => format!("<<{text:?}>>"),
        ('f', Value::Float(float)) => fixed_decimals(*float, control.precision.unwrap_or(FLOAT_DECIMALS).into()),
        ('c', Value::Integer(code @ 0..128)) => char::from(*code as u8).into(),
        ('b' | 'B', Value::Integer(integer)) => {
            let sign = if *integer < 0 { "-" } else { "" };
            let digits = integer.unsigned_abs();
            match (control.precision, control.letter) {
                (None | Some(10), _) => integer.to_string(),
                (Some(2), _) => format!("{sign}{digits:b}"),
                (Some(8), _) => format!("{sign}{digits:o}"),
                (Some(16), 'b') => format!("{sign}{digits:x}"),
                (Some(16), _) => format!("{sign}{digits:X}"),
                _ => return Err(invalid("the base must be 2, 8, 10 or 16")),
            }
        }
        _ => return Err(unsupported()),
    })
}
