//! The values of expressions, and their conversions to and from JSON and text.

use crate::dialect::Dialect;
use crate::error::{Evaluated, invalid};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_expression::{Number, Segment};
use serde_json::{Map, Value as Json};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// The decimals of a float that EMQX converts to text.
const EMQX_DECIMALS: usize = 10;
/// Every whole float below this is an exact integer.
const EXACT_FLOAT_MAX: f64 = (1_u64 << 53) as f64;

pub(crate) type Object = BTreeMap<String, Value>;

/// Cloning takes constant time.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Undefined,
    Null,
    Bool(bool),
    Integer(i128),
    /// Always finite.
    Float(f64),
    Text(Arc<str>),
    /// Never valid UTF-8.
    Bytes(Arc<[u8]>),
    Array(Arc<Vec<Value>>),
    Object(Arc<Object>),
}

impl Value {
    pub(crate) fn binary(bytes: &[u8]) -> Self {
        str::from_utf8(bytes).map_or_else(|_| Value::Bytes(bytes.into()), Value::from)
    }

    pub(crate) fn float(float: f64) -> Evaluated<Self> {
        if float.is_finite() { Ok(Value::Float(float)) } else { Err(invalid("the result is not a finite number")) }
    }

    pub(crate) fn array(items: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        Value::Array(Arc::new(items.into_iter().map(Into::into).collect()))
    }

    pub(crate) fn object<'k>(fields: impl IntoIterator<Item = (&'k str, Value)>) -> Self {
        fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect::<Object>().into()
    }

    /// Parses as format 7 does, which rounds some numbers.
    pub(crate) fn parse_basic_json(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.strip_prefix("\u{FEFF}".as_bytes()).unwrap_or(bytes);
        serde_json::from_slice::<Json>(bytes).ok().map(Value::from)
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Value::Undefined | Value::Null)
    }

    pub(crate) fn is_undefined(&self) -> bool {
        matches!(self, Value::Undefined)
    }

    pub(crate) fn is_composite(&self) -> bool {
        matches!(self, Value::Array(_) | Value::Object(_))
    }

    pub(crate) fn or_else(self, other: impl FnOnce() -> Value) -> Value {
        if self.is_missing() { other() } else { self }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_bytes(&self) -> Option<&[u8]> {
        if let Value::Bytes(bytes) = self { Some(bytes) } else { self.as_str().map(str::as_bytes) }
    }

    pub(crate) fn as_number(&self) -> Option<Number> {
        match self {
            Value::Integer(integer) => Some(Number::Integer(*integer)),
            Value::Float(float) => Some(Number::Float(*float)),
            _ => None,
        }
    }

    /// Also converts text that is a number.
    pub(crate) fn to_number(&self) -> Option<Number> {
        self.as_number().or_else(|| Number::parse(self.as_str()?))
    }

    pub(crate) fn truth(&self) -> Option<bool> {
        match self {
            Value::Bool(truth) => Some(*truth),
            Value::Text(text) if text.eq_ignore_ascii_case("true") => Some(true),
            Value::Text(text) if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        }
    }

    pub(crate) fn field(&self, key: &str) -> Value {
        if let Value::Object(fields) = self { fields.get(key).cloned().unwrap_or_default() } else { Value::Undefined }
    }

    pub(crate) fn element(&self, index: usize) -> Value {
        if let Value::Array(items) = self { items.get(index).cloned().unwrap_or_default() } else { Value::Undefined }
    }

    /// Follows a path whose indexes start at 0.
    pub(crate) fn at(&self, path: &[Segment]) -> Value {
        path.iter().fold(self.clone(), |value, segment| match segment {
            Segment::Key(key) => value.field(key),
            Segment::Index(index) => value.element(*index),
        })
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::Undefined => "a missing value",
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Integer(_) => "an integer",
            Value::Float(_) => "a decimal number",
            Value::Text(_) => "a string",
            Value::Bytes(_) => "binary data",
            Value::Array(_) => "an array",
            Value::Object(_) => "an object",
        }
    }

    pub(crate) fn to_text(&self, dialect: Dialect) -> Evaluated<Cow<'_, str>> {
        Ok(match (self, dialect) {
            (Value::Text(text), _) => Cow::Borrowed(text),
            (Value::Integer(integer), _) => integer.to_string().into(),
            (Value::Undefined, Dialect::Emqx) => "undefined".into(),
            (Value::Null, Dialect::Emqx) => "null".into(),
            (Value::Float(float), Dialect::Emqx) => compact_decimals(*float, EMQX_DECIMALS).into(),
            (Value::Undefined | Value::Null | Value::Bytes(_), _) => {
                return Err(invalid(format!("{} cannot be converted to a string", self.type_name())));
            }
            _ => self.to_json(dialect).to_string().into(),
        })
    }

    /// Binary data becomes Base64. In an object, the field `NAME_encoding` says so. An integer above 64 bits becomes a
    /// string, because most readers would round it.
    pub(crate) fn to_json(&self, dialect: Dialect) -> Json {
        match self {
            Value::Undefined | Value::Null => Json::Null,
            Value::Bool(truth) => (*truth).into(),
            Value::Integer(integer) => {
                serde_json::Number::from_i128(*integer).map_or_else(|| integer.to_string().into(), Json::Number)
            }
            Value::Float(float) if dialect == Dialect::Aws && float.fract() == 0.0 && float.abs() < EXACT_FLOAT_MAX => {
                (*float as i64).into()
            }
            Value::Float(float) => (*float).into(),
            Value::Text(text) => (**text).into(),
            Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Value::Array(items) => {
                let kept = items.iter().filter(|item| dialect != Dialect::Aws || !item.is_undefined());
                kept.map(|item| item.to_json(dialect)).collect()
            }
            Value::Object(fields) => {
                let mut json = Map::new();
                for (key, value) in fields.iter().filter(|(_, one)| dialect == Dialect::Rollcall || !one.is_undefined())
                {
                    json.insert(key.clone(), value.to_json(dialect));
                    if matches!(value, Value::Bytes(_)) {
                        json.insert(format!("{key}_encoding"), "base64".into());
                    }
                }

                json.into()
            }
        }
    }
}

pub(crate) fn to_float(number: Number) -> f64 {
    match number {
        Number::Integer(integer) => integer as f64,
        Number::Float(float) => float,
    }
}

/// Rounds halves away from zero, as Erlang does. Rust's formatting rounds them to even.
pub(crate) fn fixed_decimals(float: f64, decimals: usize) -> String {
    // The exact digits of such a number take a hundred times longer than the shortest ones.
    if float.abs() > u128::MAX as f64 {
        return format!("{float}{}", &format!("{:.decimals$}", 0.0)[1..]);
    }

    if decimals > f64::DIGITS as usize {
        return format!("{float:.decimals$}");
    }

    let scale = 10_f64.powi(decimals as i32);
    format!("{:.decimals$}", float.trunc() + (float.fract() * scale).round() / scale)
}

/// Omits trailing zeros after the first decimal.
pub(crate) fn compact_decimals(float: f64, decimals: usize) -> String {
    let mut text = fixed_decimals(float, decimals);
    if let Some(point) = text.find('.') {
        text.truncate(text.trim_end_matches('0').len().max(point + 2));
    }
    text
}

macro_rules! conversions {
    ($($name:ident: $type:ty => $value:expr,)*) => {
        $(impl From<$type> for Value {
            fn from($name: $type) -> Self {
                $value
            }
        })*
    };
}

conversions! {
    truth: bool => Value::Bool(truth),
    integer: i128 => Value::Integer(integer),
    count: usize => Value::Integer(count as i128),
    text: &str => Value::Text(text.into()),
    text: String => Value::Text(text.into()),
    fields: Object => Value::Object(Arc::new(fields)),
    number: Number => match number {
        Number::Integer(integer) => Value::Integer(integer),
        Number::Float(float) => Value::Float(float),
    },
    json: Json => match json {
        Json::Null => Value::Null,
        Json::Bool(truth) => truth.into(),
        Json::Number(one) => one.as_i128().map(Value::Integer).or_else(|| one.as_f64().map(Value::Float)).into(),
        Json::String(text) => text.into(),
        Json::Array(items) => Value::array(items),
        Json::Object(fields) => fields.into_iter().map(|(key, one)| (key, one.into())).collect::<Object>().into(),
    },
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value::Undefined, Into::into)
    }
}
