//! The recipients of a message within one inbox group, and their stored form.

use std::borrow::Cow;
use std::sync::Arc;

use rollcall_types::{ClientId, ConditionId, LogIndex};
use serde::{Deserialize, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::missed::FeedRange;

/// Selects the subscriptions of one group that receive a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "StoredRecipients<'_>")]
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
    /// The log index up to which the proposer knew this group's routes, or 0 if it knew no condition and no
    /// QoS 0 route for the topic. A subscription whose condition has changed since then uses its previous one,
    /// which the proposer did evaluate.
    pub routes_index: LogIndex,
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
    /// Like `Overflow`, for the will at this place in a feed. It has no publisher that waits, so at the end of the storage
    /// it is repeated later. Added in storage format 11.
    OverflowOfWill(FeedRange),
}

impl MemberChoice {
    pub(crate) fn is_overflow(self) -> bool {
        matches!(self, MemberChoice::Overflow | MemberChoice::OverflowOfWill(_))
    }

    /// [`Self::ByHash`] selects the member with the highest score.
    #[must_use]
    pub fn score(hash: u64, member: &ClientId) -> u64 {
        xxh3_64_with_seed(member.as_str().as_bytes(), hash)
    }
}

#[derive(Serialize, Deserialize)]
struct StoredRecipients<'a> {
    plain: bool,
    #[serde(deserialize_with = "crate::decoding::texts")]
    shared: Cow<'a, [Arc<str>]>,
    choice: StoredChoice,
}

/// Add variants only at the end.
#[derive(Serialize, Deserialize)]
enum StoredChoice {
    RoundRobin,
    ByHash(u64),
    Transferred,
    Overflow,
    /// The conditions are a variant because a new field would change the layout of existing data. `Transferred` and
    /// `Overflow` never occur with conditions.
    WithConditions {
        /// The hash of [`MemberChoice::ByHash`], or `None` for round robin.
        hash: Option<u64>,
        conditions: Vec<ConditionId>,
        routes_index: LogIndex,
    },
    OverflowOfWill(FeedRange),
}

impl Recipients {
    /// Returns true if the stored form needs the `WithConditions` variant.
    fn has_conditions(&self) -> bool {
        !self.conditions.is_empty() || self.routes_index != LogIndex(0)
    }
}

impl From<StoredRecipients<'_>> for Recipients {
    fn from(StoredRecipients { plain, shared, choice }: StoredRecipients<'_>) -> Self {
        let shared = shared.into_owned();
        let choice = match choice {
            StoredChoice::RoundRobin => MemberChoice::RoundRobin,
            StoredChoice::ByHash(hash) => MemberChoice::ByHash(hash),
            StoredChoice::Transferred => MemberChoice::Transferred,
            StoredChoice::Overflow => MemberChoice::Overflow,
            StoredChoice::OverflowOfWill(range) => MemberChoice::OverflowOfWill(range),
            // Only this variant stores `conditions` and `routes_index`. With the others, both keep their defaults.
            StoredChoice::WithConditions { hash, conditions, routes_index } => {
                let choice = hash.map_or(MemberChoice::RoundRobin, MemberChoice::ByHash);
                return Recipients { plain, shared, choice, conditions, routes_index };
            }
        };

        Recipients { plain, shared, choice, ..Recipients::default() }
    }
}

impl Serialize for Recipients {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_conditions = self.has_conditions();
        let Recipients { plain, ref shared, choice, ref conditions, routes_index } = *self;

        // The stored layout has no fields for `conditions` and `routes_index`, so they are stored inside the choice.
        let with_conditions =
            |hash| StoredChoice::WithConditions { hash, conditions: conditions.clone(), routes_index };
        let choice = match choice {
            MemberChoice::RoundRobin if has_conditions => with_conditions(None),
            MemberChoice::ByHash(hash) if has_conditions => with_conditions(Some(hash)),
            MemberChoice::RoundRobin => StoredChoice::RoundRobin,
            MemberChoice::ByHash(hash) => StoredChoice::ByHash(hash),
            MemberChoice::Transferred => StoredChoice::Transferred,
            MemberChoice::Overflow => StoredChoice::Overflow,
            MemberChoice::OverflowOfWill(range) => StoredChoice::OverflowOfWill(range),
        };

        StoredRecipients { plain, shared: Cow::Borrowed(shared), choice }.serialize(serializer)
    }
}
