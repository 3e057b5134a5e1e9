//! Replaces the prefix of a topic that passes between this cluster and another MQTT broker.

use crate::InvalidResource;
use rollcall_routing::filter_matches;
use rollcall_types::{check_topic_filter, is_disallowed_in_mqtt};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const MAPPINGS_MAX: usize = 500;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PrefixMapping {
    filter: String,
    #[serde(default)]
    remove: String,
    #[serde(default)]
    add: String,
}

/// The first mapping whose filter matches a topic applies.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
#[schema(max_items = 500)]
pub struct PrefixMappings(Vec<PrefixMapping>);

impl PrefixMappings {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn apply(&self, topic: &str) -> String {
        match self.0.iter().find(|mapping| filter_matches(&mapping.filter, topic)) {
            Some(PrefixMapping { remove, add, .. }) => {
                format!("{add}{}", topic.strip_prefix(remove.as_str()).unwrap_or(topic))
            }
            None => topic.to_owned(),
        }
    }

    /// Returns the other topics that are mapped to the same result as this one.
    pub(crate) fn merged_with(&self, topic: &str) -> Vec<String> {
        self.origins_of(&self.apply(topic)).into_iter().filter(|other| other != topic).collect()
    }

    /// Returns the topics that are mapped to this one.
    pub(crate) fn origins_of(&self, result: &str) -> Vec<String> {
        let reverse = |mapping: &PrefixMapping| {
            result.strip_prefix(mapping.add.as_str()).map(|rest| format!("{}{rest}", mapping.remove))
        };
        let candidates = self.0.iter().filter_map(reverse).chain([result.to_owned()]);
        candidates.filter(|other| self.apply(other) == result).collect()
    }

    pub(crate) fn mapped_filters(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|mapping| mapping.filter.as_str())
    }

    /// Returns true if an added prefix has the same first level as the topic.
    pub(crate) fn adds_root_of(&self, topic: &str) -> bool {
        self.0.iter().any(|mapping| mapping.add.split('/').next() == topic.split('/').next())
    }

    pub(super) fn validate(&self) -> Result<(), InvalidResource> {
        if self.0.len() > MAPPINGS_MAX {
            return Err(InvalidResource::new("prefixes", format_args!("must have at most {MAPPINGS_MAX} entries")));
        }

        for (index, PrefixMapping { filter, remove, add }) in self.0.iter().enumerate() {
            let field = |name: &str| format!("prefixes[{index}].{name}");
            check_topic_filter(filter).map_err(|error| InvalidResource::new(field("filter"), error))?;

            if !filter.starts_with(remove.as_str()) || remove.contains(['+', '#']) {
                return Err(InvalidResource::new(field("remove"), "must be the start of filter, without wildcards"));
            }
            if add.contains(['+', '#']) || add.contains("${") || add.contains(is_disallowed_in_mqtt) {
                return Err(InvalidResource::new(field("add"), "must have no wildcard, variable or control character"));
            }
        }

        Ok(())
    }
}
