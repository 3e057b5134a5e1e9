//! The result of matching a message against the routes of other nodes and inbox groups.

use crate::{ConditionCheck, PatternMatch, SubscriptionCondition};
use rollcall_types::{ConditionId, InboxGroup, LogIndex, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The other nodes, inbox groups and shared subscriptions that match a message.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RouteMatches {
    /// Nodes that have a matching non-shared subscription or whose routes are unknown.
    pub nodes: BTreeSet<NodeId>,
    /// The subset of `nodes` whose routes are unknown.
    pub unannounced: BTreeSet<NodeId>,
    /// Inbox groups that have a matching non-shared subscription.
    pub inboxes: BTreeSet<InboxGroup>,
    /// The full filters of matching shared subscriptions that have members on other nodes or in inbox groups.
    pub groups: BTreeSet<Arc<str>>,
    /// The conditions of the matching non-shared subscriptions in inbox groups. `inboxes` does not cover them.
    pub inbox_conditions: BTreeMap<(InboxGroup, ConditionId), Arc<SubscriptionCondition>>,
    /// For each group with a matching condition or QoS 0 route, the log index up to which its routes are known.
    pub inbox_indexes: BTreeMap<InboxGroup, LogIndex>,
    /// The matching pattern routes that are not resolved yet. `nodes` and `inboxes` do not cover them.
    pub patterns: Vec<PatternMatch>,
    /// The entries of `groups` that have a condition.
    pub(crate) group_conditions: Vec<(Arc<str>, Arc<SubscriptionCondition>)>,
}

impl RouteMatches {
    /// Resolves the remaining pattern routes without a lookup, by adding every destination that announced them.
    pub fn include_all_announcers(&mut self) {
        for PatternMatch { nodes, inboxes, .. } in self.patterns.drain(..) {
            self.nodes.extend(nodes);
            self.inboxes.extend(inboxes);
        }
    }

    #[must_use]
    pub fn has_conditions(&self) -> bool {
        !self.inbox_conditions.is_empty() || !self.group_conditions.is_empty()
    }

    /// Removes the subscriptions whose condition the message does not pass.
    pub fn apply_conditions(&mut self, check: &dyn ConditionCheck) {
        self.inbox_conditions.retain(|_, condition| check.passes(condition));
        for (group, condition) in self.group_conditions.drain(..) {
            if !check.passes(&condition) {
                self.groups.remove(&group);
            }
        }
    }
}
