//! Reads the parameters of an action from its JSON body.

use super::error::ApiError;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

const PAGE_SIZE_DEFAULT: usize = 20;
const PAGE_SIZE_MAX: usize = 100;

/// The parameters of one request. A null value counts as omitted.
pub(super) struct Parameters(Map<String, Value>);

/// The parameters `Offset` and `Limit`.
#[derive(Clone, Copy)]
pub(super) struct Paging {
    pub(super) offset: usize,
    pub(super) limit: usize,
}

/// An entry of the parameter `Filters`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Filter {
    name: String,
    values: Vec<String>,
}

/// An item must pass every filter, and passes one if it matches any of its values.
pub(super) struct Filters(Vec<Filter>);

impl Parameters {
    pub(super) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        let not_an_object = |_| ApiError::new("InvalidParameter", "the body must be a JSON object");
        let mut fields: Map<String, Value> = serde_json::from_slice(body).map_err(not_an_object)?;
        fields.retain(|_, value| !value.is_null());
        Ok(Parameters(fields))
    }

    /// Rejects all parameters that are not in this space-separated list, because ignoring one could change the result.
    pub(super) fn allow_only(&self, known: &str) -> Result<(), ApiError> {
        match self.0.keys().find(|name| *name != "InstanceId" && !known.split(' ').any(|one| one == *name)) {
            Some(name) => Err(ApiError::new("UnknownParameter", format!("this action has no parameter {name:?}"))),
            None => Ok(()),
        }
    }

    /// The error does not quote the value, which may be a secret.
    pub(super) fn optional<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let wrong_type = |_| ApiError::new("InvalidParameter", format!("{name} has the wrong type or is out of range"));
        self.0.get(name).map(|value| T::deserialize(value).map_err(wrong_type)).transpose()
    }

    pub(super) fn required<T: DeserializeOwned>(&self, name: &str) -> Result<T, ApiError> {
        self.optional(name)?.ok_or_else(|| ApiError::missing(name))
    }

    /// Like [`Self::optional`], but an empty string counts as omitted.
    pub(super) fn optional_text(&self, name: &str) -> Result<Option<String>, ApiError> {
        Ok(self.optional::<String>(name)?.filter(|text| !text.is_empty()))
    }

    pub(super) fn text(&self, name: &str) -> Result<String, ApiError> {
        self.optional_text(name)?.ok_or_else(|| ApiError::missing(name))
    }

    /// Reads a number that the SDKs send as a string.
    pub(super) fn numeric_text(&self, name: &str) -> Result<Option<u32>, ApiError> {
        let Some(Value::String(text)) = self.0.get(name) else { return self.optional(name) };
        let number = (!text.is_empty()).then(|| text.parse());
        number.transpose().map_err(|_| ApiError::invalid(format!("{name} must be a number")))
    }

    pub(super) fn paging(&self) -> Result<Paging, ApiError> {
        match self.optional("Limit")?.unwrap_or(PAGE_SIZE_DEFAULT) {
            limit @ ..=PAGE_SIZE_MAX => {
                Ok(Paging { offset: self.optional::<u32>("Offset")?.unwrap_or(0) as usize, limit })
            }
            _ => Err(ApiError::invalid(format!("Limit must be at most {PAGE_SIZE_MAX}"))),
        }
    }

    pub(super) fn filters(&self, known: &[&str]) -> Result<Filters, ApiError> {
        let filters: Vec<Filter> = self.optional("Filters")?.unwrap_or_default();
        match filters.iter().find(|filter| !known.contains(&filter.name.as_str())) {
            Some(Filter { name, .. }) => {
                Err(ApiError::invalid(format!("unknown filter {name:?}; use {}", known.join(", "))))
            }
            None => Ok(Filters(filters)),
        }
    }
}

impl Paging {
    /// Returns the output of a list action: `TotalCount`, and one page as `Data`.
    pub(super) fn page<T>(self, items: Vec<T>, show: impl FnMut(T) -> Value) -> Value {
        let total = items.len();
        let data: Vec<_> = items.into_iter().skip(self.offset).take(self.limit).map(show).collect();
        serde_json::json!({"TotalCount": total, "Data": data})
    }
}

impl Filters {
    /// `matches` receives a filter's name and one of its values.
    pub(super) fn accept(&self, matches: impl Fn(&str, &str) -> bool) -> bool {
        let passes =
            |Filter { name, values }: &Filter| values.is_empty() || values.iter().any(|one| matches(name, one));
        self.0.iter().all(passes)
    }
}
