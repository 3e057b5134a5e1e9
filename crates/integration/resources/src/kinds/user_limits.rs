//! Defines the queue and window limits of a user's sessions as a kind of resource.

use crate::{InvalidResource, ResourceKind};
use rollcall_inbox::{USER_LIMITS_KIND, UserLimit, UserLimits};
use rollcall_types::{QueuePolicy, formats};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::num::{NonZeroU16, NonZeroU64};
use utoipa::ToSchema;

/// A session never has more messages in flight.
const INFLIGHT_MAX: u16 = 1024;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UserLimitBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    username: Option<String>,
    /// Selects all users whose name starts with this text, in place of `username`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    username_prefix: Option<String>,
    /// 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    queue_messages: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, minimum = 1)]
    queue_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, minimum = 1, maximum = 1024)]
    inflight: Option<u16>,
    /// Replaces `limits.queue_full`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, inline)]
    queue_full: Option<UserQueuePolicy>,
}

/// A publisher is rejected or not by the cluster's policy, because one message can be for several users.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum UserQueuePolicy {
    Wait,
    DropNewest,
    DropOldest,
}

pub struct UserLimitKind;

impl ResourceKind for UserLimitKind {
    const PATH: &'static str = USER_LIMITS_KIND;
    const SINGULAR: &'static str = "user limit";
    const DESCRIPTION: &'static str = "Replaces the queue and in-flight limits for each session of a user.";
    const COUNT_MAX: u32 = 1000;
    const BODY_BYTES_MAX: usize = 1 << 10;

    type Body = UserLimitBody;
    type Compiled = UserLimits;

    fn example() -> Value {
        json!({"username": "backend", "queue_bytes": 400_000_000, "inflight": 1000})
    }

    fn validate(body: &UserLimitBody) -> Result<(), InvalidResource> {
        if body.username.is_some() == body.username_prefix.is_some() {
            return Err(InvalidResource::new("", "must have either username or username_prefix"));
        }

        if body.queue_messages.is_none()
            && body.queue_bytes.is_none()
            && body.inflight.is_none()
            && body.queue_full.is_none()
        {
            return Err(InvalidResource::new("", "must set queue_messages, queue_bytes, queue_full or inflight"));
        }

        if body.queue_bytes == Some(0) {
            return Err(InvalidResource::new(
                "queue_bytes",
                "must be at least 1; omit it to keep the configured limit",
            ));
        }

        if let Some(size) = body.inflight.filter(|size| !(1..=INFLIGHT_MAX).contains(size)) {
            return Err(InvalidResource::new("inflight", format_args!("must be from 1 to {INFLIGHT_MAX}, not {size}")));
        }

        Ok(())
    }

    fn format_version(body: &UserLimitBody) -> u8 {
        if body.queue_full.is_some() { formats::WAITING_PUBLISHERS } else { formats::MIN_SERVING_FORMAT }
    }

    fn compile(entries: Vec<(String, UserLimitBody)>) -> UserLimits {
        let mut all = UserLimits::default();
        for (_, body) in entries {
            let limit = UserLimit {
                queue_messages: body.queue_messages,
                queue_bytes: body.queue_bytes.and_then(NonZeroU64::new),
                inflight: body.inflight.and_then(NonZeroU16::new),
                queue_full: body.queue_full.map(|policy| match policy {
                    UserQueuePolicy::Wait => QueuePolicy::Wait,
                    UserQueuePolicy::DropNewest => QueuePolicy::DropNewest,
                    UserQueuePolicy::DropOldest => QueuePolicy::DropOldest,
                }),
            };
            all.by_username.extend(body.username.map(|username| (username, limit)));
            all.by_prefix.extend(body.username_prefix.map(|prefix| (prefix, limit)));
        }

        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_needs_one_selector_and_a_usable_limit() {
        for (body, problem) in [
            (json!({"inflight": 1}), "either username or"),
            (json!({"username": "a", "username_prefix": "a", "inflight": 1}), "either username or"),
            (json!({"username": "a"}), "must set"),
            (json!({"username": "a", "queue_bytes": 0}), "queue_bytes: must be at least 1"),
            (json!({"username": "a", "inflight": 1025}), "inflight: must be from 1 to 1024, not 1025"),
        ] {
            let error = UserLimitKind::validate(&serde_json::from_value(body).unwrap()).unwrap_err();
            assert!(error.to_string().contains(problem), "{error}");
        }
    }
}
