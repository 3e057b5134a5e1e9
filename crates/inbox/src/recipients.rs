//! The recipients of a message within one inbox group, and their stored form.

use std::sync::Arc;

use rollcall_types::ConditionId;
use serde::{Deserialize, Serialize};

/// Selects the subscriptions of one group that receive a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRecipients", into = "StoredRecipients")]
pub struct Recipients {
    /// Whether the matching non-shared subscriptions receive the message. One with a condition receives it only if
    /// `conditions` lists that condition.
    pub plain: bool,
    /// One member of each of these shared subscriptions receives the message. The member must have capacity, and
    /// connected members are preferred.
    pub shared: Vec<Arc<str>>,
    pub choice: MemberChoice,
    /// The sorted ids of the `$where` conditions that the message passed. The proposer evaluates them, because replicas
    /// with different evaluators would diverge. Added in storage format 7.
    pub conditions: Vec<ConditionId>,
}

/// How a member of a shared subscription is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberChoice {
    #[default]
    RoundRobin,
    /// The same hash selects the same member as long as that member remains subscribed.
    ByHash(u64),
    /// Chooses a member for a message that a [`crate::Transfer`] moves. The message is never dropped: if no member can
    /// accept it, it is parked. Added in storage format 7.
    Transferred,
    /// Chooses a member even if its inbox is full, and applies the queue policy. Used when no member in the cluster had
    /// capacity. Added in storage format 7.
    Overflow,
}

#[derive(Serialize, Deserialize)]
struct StoredRecipients {
    plain: bool,
    shared: Vec<Arc<str>>,
    choice: StoredChoice,
}

/// Add variants only at the end.
#[derive(Serialize, Deserialize)]
enum StoredChoice {
    RoundRobin,
    ByHash(u64),
    Transferred,
    Overflow,
    /// The conditions are a variant because a new field would change the layout of existing data. The number is the
    /// hash of [`MemberChoice::ByHash`]; the choices for redirected messages never occur with conditions.
    WithConditions(Option<u64>, Vec<ConditionId>),
}

impl Recipients {
    pub(crate) fn needs_format_7(&self) -> bool {
        matches!(self.choice, MemberChoice::Transferred | MemberChoice::Overflow) || !self.conditions.is_empty()
    }
}

impl From<StoredRecipients> for Recipients {
    fn from(StoredRecipients { plain, shared, choice }: StoredRecipients) -> Self {
        let (choice, conditions) = match choice {
            StoredChoice::RoundRobin => (MemberChoice::RoundRobin, Vec::new()),
            StoredChoice::ByHash(hash) => (MemberChoice::ByHash(hash), Vec::new()),
            StoredChoice::Transferred => (MemberChoice::Transferred, Vec::new()),
            StoredChoice::Overflow => (MemberChoice::Overflow, Vec::new()),
            StoredChoice::WithConditions(hash, ids) => {
                (hash.map_or(MemberChoice::RoundRobin, MemberChoice::ByHash), ids)
            }
        };
        Recipients { plain, shared, choice, conditions }
    }
}

impl From<Recipients> for StoredRecipients {
    fn from(Recipients { plain, shared, choice, conditions }: Recipients) -> Self {
        let choice = match (choice, conditions.is_empty()) {
            (MemberChoice::RoundRobin, true) => StoredChoice::RoundRobin,
            (MemberChoice::RoundRobin, false) => StoredChoice::WithConditions(None, conditions),
            (MemberChoice::ByHash(hash), true) => StoredChoice::ByHash(hash),
            (MemberChoice::ByHash(hash), false) => StoredChoice::WithConditions(Some(hash), conditions),
            (MemberChoice::Transferred, _) => StoredChoice::Transferred,
            (MemberChoice::Overflow, _) => StoredChoice::Overflow,
        };
        StoredRecipients { plain, shared, choice }
    }
}
