//! A typed request body that is filled from parameters that have not been validated.

use rollcall_resources::decode_json;
use serde::{Serialize, Serializer, de::DeserializeOwned, ser::Error as _};
use serde_json::{Map, Value};

/// A value that does not fit its field is sent unchanged, so that the handler reports it, after the role check.
pub(super) struct Draft<T> {
    pub(super) body: T,
    invalid: Map<String, Value>,
}

/// Sets a field of a draft's body from an optional JSON value. The field must have the same name in JSON.
macro_rules! set_field {
    ($draft:ident.$field:ident, $value:expr) => {
        $draft.set(stringify!($field), |body| &mut body.$field, $value)
    };
}
pub(super) use set_field;

impl<T> Draft<T> {
    pub(super) fn new(body: T) -> Self {
        Draft { body, invalid: Map::new() }
    }

    pub(super) fn set<F: DeserializeOwned>(&mut self, name: &str, field: fn(&mut T) -> &mut F, value: Option<Value>) {
        let Some(value) = value else { return };
        if let Ok(typed) = decode_json::<F>(&value) {
            *field(&mut self.body) = typed;
        } else {
            self.invalid.insert(name.to_owned(), value);
        }
    }
}

impl<T: Serialize> Serialize for Draft<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = serde_json::to_value(&self.body).map_err(S::Error::custom)?;
        if let Some(fields) = json.as_object_mut() {
            fields.extend(self.invalid.clone());
        }
        json.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::Draft;
    use rollcall_api_model::GivenPlace;
    use serde_json::json;

    #[test]
    fn a_valid_value_sets_the_field_and_an_omitted_value_keeps_it() {
        let mut draft = Draft::new(GivenPlace { place: 1 });
        set_field!(draft.place, Some(json!(2)));
        set_field!(draft.place, None);
        assert_eq!(draft.body.place, 2);
    }

    #[test]
    fn an_invalid_value_is_serialized_unchanged() {
        let mut draft = Draft::new(GivenPlace { place: 1 });
        set_field!(draft.place, Some(json!("first")));
        assert_eq!(json!(draft), json!({"place": "first"}));
    }
}
