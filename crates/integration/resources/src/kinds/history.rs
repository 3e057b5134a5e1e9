//! Defines the settings of the message and connection history as a kind of resource.

use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, resource::filter_warning};
use rollcall_routing::filter_matches;
use rollcall_types::{check_topic_filter, split_shared};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

const FILTERS_MAX: usize = 32;
const AGE_S_DEFAULT: u64 = 3 * 24 * 3_600;
const BYTES_DEFAULT: u64 = 256 << 20;
/// The history is trimmed in blocks of 1 MiB, in each inbox group.
const BYTES_MIN: u64 = 16 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HistorySettings {
    /// The topic filters of the messages to record.
    #[schema(max_items = 32)]
    pub filters: Vec<String>,
    /// Records connects and disconnects.
    pub connections: bool,
    #[schema(minimum = 1)]
    pub age_s: u64,
    // Applies to messages and to connections separately.
    #[schema(minimum = 16_777_216)]
    pub bytes_max: u64,
}

impl Default for HistorySettings {
    fn default() -> Self {
        HistorySettings { filters: Vec::new(), connections: true, age_s: AGE_S_DEFAULT, bytes_max: BYTES_DEFAULT }
    }
}

impl HistorySettings {
    #[must_use]
    pub fn records_topic(&self, topic: &str) -> bool {
        self.filters.iter().any(|filter| filter_matches(filter, topic))
    }
}

pub struct HistoryKind;

impl ResourceKind for HistoryKind {
    const PATH: &'static str = "history";
    const SINGULAR: &'static str = "history setting";
    const DESCRIPTION: &'static str = "Records messages and connections, so that they can be looked up later.";
    const COUNT_MAX: u32 = 1;
    const BODY_BYTES_MAX: usize = 32 << 10;

    type Body = HistorySettings;
    type Compiled = Option<HistorySettings>;

    fn example() -> Value {
        json!({"filters": ["sensors/#"]})
    }

    fn validate(history: &HistorySettings) -> Result<(), InvalidResource> {
        if history.filters.len() > FILTERS_MAX {
            return Err(InvalidResource::new("filters", format_args!("must have at most {FILTERS_MAX} entries")));
        }

        for (index, filter) in history.filters.iter().enumerate() {
            let field = format!("filters[{index}]");
            check_topic_filter(filter).map_err(|error| InvalidResource::new(&field, error))?;
            if split_shared(filter).is_some() {
                return Err(InvalidResource::new(field, "must not be a shared subscription"));
            }
        }

        if history.age_s == 0 {
            return Err(InvalidResource::new("age_s", "must be at least 1"));
        }

        if history.bytes_max < BYTES_MIN {
            return Err(InvalidResource::new("bytes_max", format_args!("must be at least {BYTES_MIN}")));
        }

        Ok(())
    }

    fn warnings(_: &str, history: &HistorySettings, _: &ResourceSnapshot) -> Vec<ResourceWarning> {
        history.filters.iter().filter_map(|filter| filter_warning("filters", filter)).collect()
    }

    fn compile(mut settings: Vec<(String, HistorySettings)>) -> Option<HistorySettings> {
        settings.pop().map(|(_, history)| history)
    }
}
