//! Defines the topic filters whose messages are counted, as a kind of resource.

use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, resource::filter_warning};
use rollcall_types::{SHARE_PREFIX, check_topic_filter};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicMetricBody {
    /// A topic, or a topic filter with wildcards. Changing it resets the counters.
    filter: String,
}

pub struct TopicMetricKind;

impl ResourceKind for TopicMetricKind {
    const PATH: &'static str = "topic-metrics";
    const SINGULAR: &'static str = "topic metric";
    const DESCRIPTION: &'static str = "Counts the messages and bytes on the topics that match a filter.";
    const COUNT_MAX: u32 = 100;
    const BODY_BYTES_MAX: usize = 1 << 10;

    type Body = TopicMetricBody;
    /// The filters by name.
    type Compiled = BTreeMap<String, String>;

    fn example() -> Value {
        json!({"filter": "sensors/#"})
    }

    fn validate(body: &TopicMetricBody) -> Result<(), InvalidResource> {
        if body.filter.starts_with(SHARE_PREFIX) {
            return Err(InvalidResource::new("filter", "must not be a shared subscription; remove $share/GROUP/"));
        }
        check_topic_filter(&body.filter).map_err(|error| InvalidResource::new("filter", error))
    }

    fn warnings(_name: &str, body: &TopicMetricBody, _stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        filter_warning("filter", &body.filter).into_iter().collect()
    }

    fn compile(entries: Vec<(String, TopicMetricBody)>) -> Self::Compiled {
        entries.into_iter().map(|(name, body)| (name, body.filter)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_must_be_valid_and_not_shared() {
        for (filter, is_valid) in
            [("a/+/b", true), ("$events/#", true), ("", false), ("a#", false), ("$share/g/a", false)]
        {
            assert_eq!(
                TopicMetricKind::validate(&TopicMetricBody { filter: filter.into() }).is_ok(),
                is_valid,
                "{filter}"
            );
        }
    }
}
