//! Finds unreachable policies: those for which earlier policies already decide every client, action and topic.
//!
//! One pattern includes another if it matches the other's text, in which a variable stands for itself. The analysis
//! misses a pattern that only several earlier patterns cover together. It considers topics that start with `$` only
//! where a policy names them.

use super::{Action, Effect, Policy, RetainCondition, rule::Rule};
use rollcall_expression::{ClientInfo, TextPattern, TopicPattern};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the pattern comparisons, which can grow quadratically. Policies beyond the limit are not reported.
const COMPARISONS_MAX: usize = 2_000_000;
/// The variables as [`as_text`] writes them.
const VARIABLES: ClientInfo<'static> =
    ClientInfo { client_id: "\0ClientId}", username: "\0Username}", certificate: None };

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnreachablePolicy {
    pub name: String,
    /// The earlier policies that decide instead, in evaluation order.
    pub shadowed_by: Vec<String>,
}

struct Entry<'a> {
    policy: &'a Policy,
    rule: Rule,
    username: String,
    client_id: String,
}

/// Returns the unreachable policies in evaluation order.
#[must_use]
pub fn unreachable_policies(policies: &[Policy]) -> Vec<UnreachablePolicy> {
    let entries: Vec<_> = policies.iter().filter(|policy| !policy.keeps_slashed_ids()).filter_map(Entry::new).collect();
    let last_anonymous = entries.iter().rposition(|entry| entry.rule.is_for_anonymous);

    // Long lists have a policy per user or client id, and such policies need not be compared with each other.
    let mut reachable = BTreeMap::<_, Vec<usize>>::new();
    let mut unreachable = Vec::new();
    let mut budget = COMPARISONS_MAX;
    for (position, later) in entries.iter().enumerate() {
        let [user, id] = [&later.rule.username, &later.rule.client_id].map(|pattern| pattern.as_ref()?.as_literal());
        let keys = BTreeSet::from([(None, None), (user, None), (None, id), (user, id)]);
        let mut earlier: Vec<usize> = keys.iter().filter_map(|key| reachable.get(key)).flatten().copied().collect();
        let Some(left) = budget.checked_sub(earlier.len()) else { break };
        budget = left;

        // Under `AnonymousAccess::ExplicitOnly`, anonymous clients skip the ordinary allow policies.
        let serves_anonymous = later.rule.is_for_anonymous
            || (later.rule.effect == Effect::Deny && later.username == "*" && Some(position) < last_anonymous);
        earlier.retain(|at| entries[*at].includes_clients(later, serves_anonymous));

        // The clients of an allow policy skip the default policy.
        earlier.retain(|at| !(entries[*at].rule.is_default && later.policy.confines()));
        earlier.sort_unstable();

        match deciders(&entries, &earlier, later.policy, &mut budget) {
            Some(deciders) => unreachable.push(UnreachablePolicy {
                name: later.policy.name.clone(),
                shadowed_by: deciders.into_iter().map(|at| entries[at].policy.name.clone()).collect(),
            }),
            None => reachable.entry((user, id)).or_default().push(position),
        }
    }

    unreachable
}

/// Returns the positions of the policies that decide the requests of `later`, or `None` if a request can reach it.
fn deciders(entries: &[Entry<'_>], earlier: &[usize], later: &Policy, budget: &mut usize) -> Option<BTreeSet<usize>> {
    let mut found = BTreeSet::new();
    for action in &later.actions {
        let for_action = || earlier.iter().copied().filter(|at| entries[*at].rule.actions[*action as usize]);
        if *action == Action::Connect {
            found.insert(for_action().next()?);
            continue;
        }

        for pattern in later.topic_patterns() {
            *budget = budget.checked_sub(for_action().map(|at| entries[at].rule.resources.len().max(1)).sum())?;

            let filter = as_text(pattern).replace('*', "#");
            let for_topic: Vec<_> = for_action().filter(|at| entries[*at].includes_topics(pattern, &filter)).collect();
            let accepts = |condition: RetainCondition, retain| *action == Action::Sub || condition.matches(retain);
            for retain in [false, true].into_iter().filter(|retain| accepts(later.retain, *retain)) {
                for qos in &later.qos {
                    let decides = |policy: &Policy| policy.qos.contains(qos) && accepts(policy.retain, retain);
                    found.insert(*for_topic.iter().find(|at| decides(entries[**at].policy))?);
                }
            }
        }
    }

    Some(found)
}

/// Hides the `$` of variables, which would mark a topic as reserved.
fn as_text(pattern: &str) -> String {
    pattern.replace("${", "\0")
}

impl<'a> Entry<'a> {
    fn new(policy: &'a Policy) -> Option<Self> {
        let [username, client_id] =
            [&policy.username, &policy.client_id].map(|one| as_text(one.as_deref().unwrap_or("*")));
        Some(Entry { policy, rule: Rule::compile(policy).ok()?, username, client_id })
    }

    fn includes_clients(&self, later: &Entry<'_>, serves_anonymous: bool) -> bool {
        let includes = |own: &Option<TextPattern>, other: &Option<TextPattern>, text: &str| {
            own == other || own.as_ref().is_none_or(|own| own.matches(text, VARIABLES))
        };
        let applies = match self.rule.is_for_anonymous {
            true => later.rule.is_for_anonymous,
            false => !serves_anonymous || self.rule.effect == Effect::Deny,
        };

        // A policy that spells out the slashes of client ids allows what a wider one does not.
        let adds_levels = later.client_id.contains(['/', '\0']) && later.client_id != self.client_id;
        let withholds_levels =
            self.rule.effect == Effect::Allow && self.rule.resources.iter().any(TopicPattern::needs_client_id);

        applies
            && !(adds_levels && withholds_levels && later.rule.effect == Effect::Allow)
            && includes(&self.rule.username, &later.rule.username, &later.username)
            && includes(&self.rule.client_id, &later.rule.client_id, &later.client_id)
            && self.rule.network.is_none_or(|own| later.rule.network.is_some_and(|other| own.includes(other)))
    }

    fn includes_topics(&self, pattern: &str, filter: &str) -> bool {
        if self.policy.topic_patterns().any(|own| own == "#")
            && (self.rule.is_default || self.rule.effect == Effect::Deny)
        {
            return true;
        }

        (self.rule.resources.is_empty() && !filter.starts_with('$'))
            || self.policy.resources.iter().any(|own| own == pattern)
            || self.rule.resources.iter().any(|own| own.covers(filter, VARIABLES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an allow policy for all actions, narrowed by words such as `deny`, `user=ada` or a topic pattern.
    fn policy((position, words): (usize, &str)) -> Policy {
        let mut policy = Policy { name: position.to_string(), ..Policy::default_policy() };
        for word in words.split_whitespace() {
            match word.split_once('=').unwrap_or((word, "")) {
                ("deny", _) => policy.effect = Effect::Deny,
                ("pub", _) => policy.actions = vec![Action::Pub],
                ("retained", _) => policy.retain = RetainCondition::Retained,
                ("qos", levels) => policy.qos = levels.bytes().map(|digit| digit - b'0').collect(),
                ("user", name) => policy.username = Some(name.into()),
                ("id", id) => policy.client_id = Some(id.into()),
                ("ip", block) => policy.ip = Some(block.into()),
                _ => policy.resources.push(word.into()),
            }
        }

        policy
    }

    fn unreachable(list: &[&str]) -> Vec<String> {
        let policies: Vec<_> = list.iter().copied().enumerate().map(policy).collect();
        unreachable_policies(&policies)
            .iter()
            .map(|one| format!("{} by {}", one.name, one.shadowed_by.join(" ")))
            .collect()
    }

    #[test]
    fn a_wider_policy_shadows_a_narrower_one_but_not_the_reverse() {
        for [wide, narrow] in [
            ["deny", "$SYS/#"],
            ["devices/#", "deny devices/+/firmware"],
            ["a/#", "a/+"],
            ["a/*/c", "a/+/c"],
            ["", "${ClientId}/#"],
            ["a/${ClientId}/#", "a/${ClientId}/b"],
            ["", "pub"],
            ["pub", "pub retained"],
            ["qos=01", "qos=1"],
            ["user=a*", "user=ab*"],
            ["user=ada", "user=ada id=car"],
            ["ip=10.0.0.0/8", "ip=10.0.0.0/16"],
            ["deny", "user=${Anonymous}"],
        ] {
            assert_eq!(unreachable(&[wide, narrow]), ["1 by 0"], "{wide} before {narrow}");
            assert!(unreachable(&[narrow, wide]).is_empty(), "{narrow} before {wide}");
        }
    }

    #[test]
    fn a_policy_for_client_ids_with_slashes_is_reachable_after_one_for_all_ids() {
        assert!(unreachable(&["a/${ClientId}/#", "id=*/* a/${ClientId}/#"]).is_empty());
    }

    #[test]
    fn several_policies_can_shadow_one_together() {
        assert_eq!(unreachable(&["a", "x", "b qos=0", "b qos=12", "a b", "a c"]), ["4 by 0 2 3"]);
    }

    #[test]
    fn an_allow_all_leaves_reserved_topics_and_anonymous_clients_to_later_policies() {
        assert!(unreachable(&["", "$events/#", "deny secret", "user=${Anonymous}"]).is_empty());
    }

    #[test]
    fn the_longest_list_of_per_user_policies_is_analyzed_to_its_end() {
        let list: Vec<_> = (0..9_999).chain([7]).map(|number| format!("user=u{number} a/#")).collect();
        assert_eq!(unreachable(&list.iter().map(String::as_str).collect::<Vec<_>>()), ["9999 by 7"]);
    }
}
