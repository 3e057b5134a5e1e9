//! Converts JSON to a typed body. Unlike `serde_json::from_value`, an error names the field and never quotes the value,
//! which may be a secret.

use super::InvalidResource;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Unexpected, Visitor,
    value::{MapAccessDeserializer, StrDeserializer},
};
use serde_json::{Map, Value, map};
use std::{fmt, iter::Enumerate, slice};

pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, InvalidResource> {
    T::deserialize(Json(value))
}

impl InvalidResource {
    /// Prepends the field name or `[index]` of the enclosing value to the path.
    fn within(self, parent: &str) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        InvalidResource { field: format!("{parent}{separator}{}", self.field), ..self }
    }
}

impl de::Error for InvalidResource {
    fn custom<T: fmt::Display>(problem: T) -> Self {
        InvalidResource::new("", problem)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Unit => "null",
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Unsigned(_) | Unexpected::Signed(_) => "an integer",
            Unexpected::Float(_) => "a floating-point number",
            Unexpected::Str(_) => "a string",
            Unexpected::Seq => "an array",
            Unexpected::Map => "an object",
            _ => "another type",
        };

        Self::custom(format_args!("expected {}, found {found}", in_json_terms(expected)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        match found {
            Unexpected::Unsigned(_) => Self::custom("the number is too large"),
            _ => Self::custom(format_args!("expected {}", in_json_terms(expected))),
        }
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::custom(format_args!("expected one of: {}", expected.join(", ")))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        InvalidResource::new(field, format_args!("unknown field; expected one of: {}", expected.join(", ")))
    }

    fn missing_field(field: &'static str) -> Self {
        InvalidResource::new(field, "this field is required")
    }
}

/// Replaces the Rust type names in serde's description of what it expected.
fn in_json_terms(expected: &dyn Expected) -> String {
    // The range of the Rust type is left out, because a field's own range is usually smaller.
    match expected.to_string().as_str() {
        "u8" | "u16" | "u32" | "u64" | "usize" => "a non-negative integer".to_owned(),
        "i32" | "i64" => "an integer".to_owned(),
        "a sequence" => "an array".to_owned(),
        other if other == "a map" || other.starts_with("struct ") => "an object".to_owned(),
        other => other.to_owned(),
    }
}

struct Json<'v>(&'v Value);

impl<'v> Deserializer<'v> for Json<'v> {
    type Error = InvalidResource;

    fn deserialize_any<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, InvalidResource> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(unsigned), _) => visitor.visit_u64(unsigned),
                (None, Some(signed)) => visitor.visit_i64(signed),
                (None, None) => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(items) => visitor.visit_seq(Items(items.iter().enumerate())),
            Value::Object(fields) => visitor.visit_map(Fields::new(fields)),
        }
    }

    fn deserialize_option<V: Visitor<'v>>(self, visitor: V) -> Result<V::Value, InvalidResource> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'v>>(self, _: &str, visitor: V) -> Result<V::Value, InvalidResource> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'v>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, InvalidResource> {
        match self.0 {
            // serde would assign the items to the fields by position.
            Value::Array(_) => Err(de::Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'v>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, InvalidResource> {
        match self.0 {
            Value::String(variant) => visitor.visit_enum(StrDeserializer::new(variant)),
            Value::Object(fields) if fields.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(Fields::new(fields)))
            }
            _ => Err(de::Error::unknown_variant("", variants)),
        }
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'v>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map identifier ignored_any
    }
}

struct Items<'v>(Enumerate<slice::Iter<'v, Value>>);

impl<'v> SeqAccess<'v> for Items<'v> {
    type Error = InvalidResource;

    fn next_element_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<Option<S::Value>, InvalidResource> {
        let Some((index, item)) = self.0.next() else { return Ok(None) };
        seed.deserialize(Json(item)).map(Some).map_err(|error| error.within(&format!("[{index}]")))
    }
}

struct Fields<'v> {
    remaining: map::Iter<'v>,
    current: Option<(&'v String, &'v Value)>,
}

impl<'v> Fields<'v> {
    fn new(fields: &'v Map<String, Value>) -> Self {
        Fields { remaining: fields.iter(), current: None }
    }
}

impl<'v> MapAccess<'v> for Fields<'v> {
    type Error = InvalidResource;

    fn next_key_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<Option<S::Value>, InvalidResource> {
        self.current = self.remaining.next();
        self.current.map(|(name, _)| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'v>>(&mut self, seed: S) -> Result<S::Value, InvalidResource> {
        let (name, value) = self.current.take().ok_or_else(|| InvalidResource::new("", "a value has no field name"))?;
        seed.deserialize(Json(value)).map_err(|error| error.within(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;

    #[derive(Deserialize, PartialEq, Debug)]
    #[serde(deny_unknown_fields)]
    struct Outer {
        items: Vec<Inner>,
    }

    #[derive(Deserialize, PartialEq, Debug)]
    #[serde(deny_unknown_fields)]
    struct Inner {
        qos: u8,
        mode: Option<Mode>,
    }

    #[derive(Deserialize, PartialEq, Debug)]
    #[serde(rename_all = "lowercase")]
    enum Mode {
        Drop,
        Wait(u16),
    }

    #[test]
    fn a_valid_body_is_decoded_as_serde_json_decodes_it() {
        let items =
            json!([{"qos": 0}, {"qos": 1, "mode": null}, {"qos": 2, "mode": "drop"}, {"qos": 2, "mode": {"wait": 3}}]);
        let body = json!({ "items": items });
        assert_eq!(decode::<Outer>(&body).unwrap(), serde_json::from_value(body).unwrap());
    }

    #[test]
    fn an_error_names_the_field_and_does_not_quote_the_value() {
        for (item, error) in [
            (json!({"qos": "hunter2"}), "items[1].qos: expected a non-negative integer, found a string"),
            (json!({"qos": 256}), "items[1].qos: the number is too large"),
            (json!({"qos": -1}), "items[1].qos: expected a non-negative integer"),
            (json!({"qos": 1, "mode": "hunter2"}), "items[1].mode: expected one of: drop, wait"),
            (json!({"qos": 1, "mod": 1}), "items[1].mod: unknown field; expected one of: qos, mode"),
            (json!({}), "items[1].qos: this field is required"),
            (json!([1, null]), "items[1]: expected an object, found an array"),
        ] {
            assert_eq!(decode::<Outer>(&json!({"items": [{"qos": 0}, item]})).unwrap_err().to_string(), error);
        }
    }
}
