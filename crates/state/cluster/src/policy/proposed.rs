//! A policy list that is not stored yet, and the sample publishes with which a dry run tests it.

use super::{Action, Policy, RetainCondition};
use rollcall_types::QoS;
use serde::{Deserialize, Serialize};

/// Every client is checked against each probe.
const PROBES_MAX: usize = 16;
/// Replaces the wildcards of a pattern.
const SAMPLE_LEVEL: &str = "~";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProposedPolicies {
    /// See [`crate::ClusterState::stored_policies`].
    pub stored: Vec<Policy>,
    pub probes: Vec<PublishProbe>,
}

/// A publish that a policy matches. The broker does not know where a client will publish, so it tries these.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PublishProbe {
    topic: String,
    pub qos: QoS,
    pub retain: bool,
}

impl ProposedPolicies {
    /// Takes probes from the default policy, from the part of the list that differs, and then from the policies after it.
    #[must_use]
    pub fn new(current: &[Policy], stored: Vec<Policy>) -> Self {
        let [old, new] = [current, &stored]
            .map(|list| list.iter().filter(|policy| policy.actions.contains(&Action::Pub)).collect::<Vec<_>>());
        let same_start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
        let old = &old[same_start..];
        let new = &new[same_start..];
        let same_end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
        let old = old.split_at(old.len() - same_end);
        let new = &new[..new.len() - same_end];

        // A moved policy is at one end of the part that differs.
        let ends = [new.first(), new.last()].into_iter().flatten();

        // Any allow policy can take the default policy from a client, wherever it is in the list.
        let has_default = current.is_empty() || current.contains(&Policy::default_policy());
        let default = (has_default && current != stored).then(Policy::default_policy);

        let mut probes = Vec::new();
        let changed = ends.chain(old.0).chain(new).chain(old.1).copied();
        for probe in default.iter().chain(changed).flat_map(probes_of) {
            if probes.len() < PROBES_MAX && !probes.contains(&probe) {
                probes.push(probe);
            }
        }

        ProposedPolicies { stored, probes }
    }

    /// Returns the names in evaluation order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.stored.iter().filter(|policy| !policy.is_end_marker()).map(|policy| policy.name.as_str())
    }
}

fn probes_of(policy: &Policy) -> impl Iterator<Item = PublishProbe> {
    let qos = match policy.qos.iter().max() {
        Some(2) => QoS::ExactlyOnce,
        Some(1) => QoS::AtLeastOnce,
        _ => QoS::AtMostOnce,
    };

    let retain = policy.retain == RetainCondition::Retained;
    policy.topic_patterns().map(move |pattern| PublishProbe {
        topic: pattern.replace(['+', '#', '*'], SAMPLE_LEVEL),
        qos,
        retain,
    })
}

impl PublishProbe {
    #[must_use]
    pub fn topic_for(&self, client_id: &str, username: &str) -> String {
        self.topic.replace("${ClientId}", client_id).replace("${Username}", username)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_come_from_the_changed_policies_first_and_are_limited() {
        let policy = |topic: String| Policy { resources: vec![topic], ..Policy::default_policy() };
        let current: Vec<_> = (0..50).map(|number| policy(format!("{number}/${{ClientId}}/#"))).collect();
        assert_eq!(ProposedPolicies::new(&current, current.clone()).probes, []);

        let mut changed = current.clone();
        changed.insert(20, policy("new/+".into()));

        let probes = ProposedPolicies::new(&current, changed).probes;
        assert_eq!(probes.len(), PROBES_MAX);
        assert_eq!([0, 1].map(|at| probes[at].topic_for("car", "ada")), ["new/~", "20/car/~"]);
    }
}
