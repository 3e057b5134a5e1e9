//! Keeps the access of a cluster from before [`rollcall_types::formats::CONFINING_POLICIES`], in policies that an
//! operator can delete.
//!
//! Until that format, the default policy also applied to the clients that an allow policy names, and to the topics that
//! the ACL of an HTTP or PostgreSQL login did not match. A client id with slashes also filled several topic levels.

use super::{Action, Effect, Policy};
use rollcall_expression::TopicPattern;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Starts the name of each policy that the upgrade writes.
pub const UNCONFINED_PREFIX: &str = "unconfined-0.6";
/// Starts the name of a policy that [keeps the access of client ids with slashes](Policy::keeps_slashed_ids).
const SLASHED_IDS_PREFIX: &str = "unconfined-0.6-slashes-";
/// An operator cannot review more, so one policy for all clients replaces them. All replicas must use the same value.
const UNCONFINED_POLICIES_MAX: usize = 20;
/// Of the name of the policy whose clients keep their access.
const NAME_BYTES_MAX: usize = 64;

/// The clients that would lose the default policy in an upgrade. This type is stored: add variants only at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeptAccess {
    NamedClients,
    /// Logins can bring an ACL that relies on the default policy. No policy can select only those.
    AllClients,
}

impl Policy {
    /// Returns true if this policy gives its clients the default policy although another policy or an ACL confines them.
    #[must_use]
    pub fn is_unconfined(&self) -> bool {
        self.name.starts_with(UNCONFINED_PREFIX) && self.effect == Effect::Allow && self.resources.is_empty()
    }

    /// Returns true if this policy applies to, and only to, client ids that fill several levels of its topics.
    pub(super) fn keeps_slashed_ids(&self) -> bool {
        self.name.starts_with(SLASHED_IDS_PREFIX) && self.effect == Effect::Allow && !self.resources.is_empty()
    }

    /// Returns true for the policies that allow whatever the others leave undecided.
    #[must_use]
    pub fn is_fallback(&self) -> bool {
        self.is_unconfined() || *self == Policy::default_policy()
    }

    /// Returns the position for a new policy. After the fallbacks that end the list, a deny policy would have no effect.
    #[must_use]
    pub fn position_for_new(listed: &[Policy]) -> usize {
        listed.iter().rposition(|policy| !policy.is_fallback()).map_or(0, |last| last + 1)
    }
}

/// Inserts the policies with which every client keeps its access.
pub(crate) fn keep_access(stored: &mut Vec<Policy>, kept: KeptAccess) {
    if stored.is_empty() && kept == KeptAccess::AllClients {
        *stored = Policy::initial_list(Vec::new());
    }

    if !stored.iter().any(|policy| policy.name.starts_with(UNCONFINED_PREFIX)) {
        keep_default_policy(stored, kept);
        keep_slashed_ids(stored);
    }
}

/// Names a policy after the one whose clients it is for. `number` keeps shortened names apart.
fn derived_name(prefix: &str, source: &str, number: usize) -> String {
    match source.len() > NAME_BYTES_MAX {
        true => format!("{prefix}{}-{number}", &source[..source.floor_char_boundary(NAME_BYTES_MAX)]),
        false => format!("{prefix}{source}"),
    }
}

fn keep_slashed_ids(stored: &mut Vec<Policy>) {
    let needs_client_id = |topic: &String| TopicPattern::parse(topic).is_ok_and(|topic| topic.needs_client_id());
    let has_wildcard = |pattern: &String| pattern.contains('*');

    for (number, policy) in (1..).zip(std::mem::take(stored)) {
        let mut copy = Policy { name: derived_name(SLASHED_IDS_PREFIX, &policy.name, number), ..policy.clone() };
        copy.actions.retain(|action| *action != Action::Connect);
        copy.resources.retain(needs_client_id);

        let is_needed = copy.keeps_slashed_ids() && !copy.actions.is_empty();
        stored.push(policy);
        stored.extend((is_needed && copy.client_id.as_ref().is_none_or(has_wildcard)).then_some(copy));
    }
}

fn keep_default_policy(stored: &mut Vec<Policy>, kept: KeptAccess) {
    let Some(default) = stored.iter().position(|policy| *policy == Policy::default_policy()) else { return };

    let mut seen = BTreeSet::new();
    let named = stored.iter().filter(|policy| policy.confines()).map(Policy::for_named_clients);
    let mut added: Vec<Policy> = named.filter(|policy| seen.insert(policy.clone().into_client_patterns())).collect();
    for (number, policy) in (1..).zip(&mut added) {
        policy.name = derived_name(&format!("{UNCONFINED_PREFIX}-"), &policy.name, number);
    }

    if kept == KeptAccess::AllClients || added.len() > UNCONFINED_POLICIES_MAX {
        added = vec![Policy { name: UNCONFINED_PREFIX.to_owned(), ..Policy::default_policy() }];
    }

    stored.splice(default..default, added);
}
