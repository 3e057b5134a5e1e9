//! Limits that replace the configured ones for the sessions of certain users. These types are stored.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU64};
use std::ops::Bound::{Included, Unbounded};

use rollcall_types::QueuePolicy;
use serde::{Deserialize, Serialize};

/// The kind of resource that holds the limits.
pub const USER_LIMITS_KIND: &str = "user-limits";

/// The limits of each session of a user. `None` keeps the configured limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLimit {
    /// 0 means no limit.
    pub queue_messages: Option<u32>,
    pub queue_bytes: Option<NonZeroU64>,
    pub inflight: Option<NonZeroU16>,
    /// An inbox group stores this separately, as [`UserPolicies`].
    #[serde(skip)]
    pub queue_full: Option<QueuePolicy>,
}

pub type UserLimits = PerUser<UserLimit>;
pub type UserPolicies = PerUser<Option<QueuePolicy>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerUser<T> {
    pub by_username: BTreeMap<String, T>,
    pub by_prefix: BTreeMap<String, T>,
}

impl UserLimits {
    #[must_use]
    pub fn policies(&self) -> UserPolicies {
        if self.by_username.values().chain(self.by_prefix.values()).all(|limit| limit.queue_full.is_none()) {
            return UserPolicies::default();
        }

        // An entry without a policy still hides the entries for its prefixes.
        let policies = |limits: &BTreeMap<String, UserLimit>| {
            limits.iter().map(|(name, limit)| (name.clone(), limit.queue_full)).collect()
        };
        PerUser { by_username: policies(&self.by_username), by_prefix: policies(&self.by_prefix) }
    }
}

impl<T: Copy + Default> PerUser<T> {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_username.is_empty() && self.by_prefix.is_empty()
    }

    /// Returns the entry for the username, or else the one for its longest prefix.
    #[must_use]
    pub fn of(&self, username: &str) -> T {
        self.by_username.get(username).or_else(|| self.of_longest_prefix(username)).copied().unwrap_or_default()
    }

    fn of_longest_prefix(&self, mut name: &str) -> Option<&T> {
        loop {
            let (before, limit) = self.by_prefix.range::<str, _>((Unbounded, Included(name))).next_back()?;
            if name.starts_with(before) {
                return Some(limit);
            }
            // Any matching prefix is also a prefix of the key that sorts directly before the name.
            let common = name.chars().zip(before.chars()).take_while(|(one, other)| one == other);
            name = name.get(..common.map(|(one, _)| one.len_utf8()).sum())?;
        }
    }
}
