//! Which clients have topics of their own. That distinguishes a device from a backend, although both have role `client`.

use super::{Action, Policy, index::RuleIndex, request::AccessRequest, rule::Rule};
use rollcall_expression::ClientInfo;

/// How a policy selects users, from the most to the least specific.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Selection {
    /// An upgrade has kept the user's access.
    Unconfined,
    OneUser,
    Pattern,
    AllUsers,
}

/// The users that the allow policies name, in the order in which they decide.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct OwnTopics {
    rules: Vec<Rule>,
    /// For each rule, whether a topic of its policy has a variable.
    has_variable: Vec<bool>,
    index: RuleIndex,
}

impl OwnTopics {
    pub(super) fn new(policies: &[Policy]) -> Self {
        let has_variable = |policy: &Policy| policy.resources.iter().any(|topic| topic.contains("${"));
        let confining = policies.iter().filter(|policy| policy.confines());
        if !confining.clone().any(has_variable) {
            return OwnTopics::default();
        }

        let mut entries = Vec::new();
        let has_default = policies.contains(&Policy::default_policy());
        for policy in confining.chain(policies.iter().filter(|policy| has_default && policy.is_unconfined())) {
            // An HTTP request needs no client id, so leaving it out must not avoid a policy.
            let users = Policy { client_id: None, ..policy.for_named_clients() };
            let selection = match &users.username {
                _ if policy.is_unconfined() => Selection::Unconfined,
                Some(name) if name.contains(['*', '?']) || name.contains("${") => Selection::Pattern,
                Some(_) => Selection::OneUser,
                None => Selection::AllUsers,
            };

            entries.extend(Rule::compile(&users).ok().map(|rule| (selection, has_variable(policy), rule)));
        }

        // A device keeps its own topics if an equally specific policy adds shared ones.
        entries.sort_by_key(|(selection, has_variable, _)| (*selection, !has_variable));

        let (has_variable, rules): (Vec<_>, Vec<_>) = entries.into_iter().map(|(_, has, rule)| (has, rule)).unzip();
        OwnTopics { index: RuleIndex::build(&rules), rules, has_variable }
    }

    pub(super) fn contains(&self, request: &AccessRequest<'_>) -> bool {
        if self.rules.is_empty() {
            return false;
        }

        let request = AccessRequest { action: Action::Sub, ..*request };
        let values = ClientInfo { client_id: "", username: request.username, certificate: request.certificate };
        let names_user = |rule: &Rule| {
            (request.username.is_empty() || !rule.is_for_anonymous) && rule.matches_client(&request, values)
        };

        let mut candidates = self.index.candidates(&request, "", "");
        let first = candidates.find(|position| self.rules.get(*position).is_some_and(names_user));
        first.and_then(|position| self.has_variable.get(position)) == Some(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;
    use rollcall_types::QoS;
    use std::net::Ipv4Addr;

    fn allow(username: Option<&str>, topic: &str) -> Policy {
        let username = username.map(str::to_owned);
        Policy { name: "p".to_owned(), username, resources: vec![topic.to_owned()], ..Policy::default_policy() }
    }

    fn has_own_topics(policies: &[Policy], username: &str) -> bool {
        OwnTopics::new(policies).contains(&AccessRequest {
            action: Action::Connect,
            resource: "",
            client_id: None,
            username,
            role: Role::Client,
            ip: Ipv4Addr::LOCALHOST.into(),
            qos: QoS::AtMostOnce,
            retain: false,
            superuser: false,
            credential_rules: None,
            certificate: None,
        })
    }

    #[test]
    fn the_most_specific_policies_decide_in_any_order() {
        let mut policies = vec![
            allow(Some("meter-*"), "firmware/#"),
            allow(Some("meter-*"), "meters/${Username}/#"),
            allow(Some("meter-reader"), "meters/#"),
            allow(Some("backend-*"), "devices/#"),
            allow(Some("truck"), "trucks/${ClientId}/#"),
            allow(Some("watcher"), "$SYS/#"),
            Policy { client_id: Some("sensor-*".to_owned()), ..allow(None, "devices/${ClientId}/#") },
            Policy::default_policy(),
        ];

        for _ in 0..policies.len() {
            for device in ["meter-1", "truck", "watcher", "other"] {
                assert!(has_own_topics(&policies, device), "{device}");
            }
            for backend in ["meter-reader", "backend-1"] {
                assert!(!has_own_topics(&policies, backend), "{backend}");
            }
            policies.rotate_left(1);
        }
    }

    #[test]
    fn a_user_that_an_upgrade_left_unconfined_has_no_own_topics() {
        let unconfined = Policy { name: crate::UNCONFINED_PREFIX.to_owned(), ..Policy::default_policy() };
        let policies = [allow(None, "devices/${ClientId}/#"), unconfined, Policy::default_policy()];

        assert!(!has_own_topics(&policies, "backend"));
        assert!(has_own_topics(&policies[..2], "backend"));
    }

    #[test]
    fn a_user_that_no_policy_with_a_variable_names_has_no_own_topics() {
        assert!(!has_own_topics(&[Policy::default_policy()], "user0"));
        assert!(!has_own_topics(&[allow(None, "shared/#")], "user0"));
        assert!(!has_own_topics(&[allow(Some("meter-*"), "meters/${Username}/#")], "user0"));
        assert!(!has_own_topics(&[allow(Some("${Anonymous}"), "guests/${ClientId}/#")], "user0"));
    }
}
