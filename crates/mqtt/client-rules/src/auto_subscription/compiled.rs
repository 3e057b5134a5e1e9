//! The compiled set of auto-subscription rules, which is evaluated at CONNECT.

use super::filter::FilterTemplate;
use super::{AutoSubscription, AutoSubscriptionRule, SUBSCRIPTIONS_PER_RULE_MAX};
use crate::RuleError;
use crate::client_matcher::ClientMatcher;
use crate::validation::{check_max, check_remark};
use rollcall_expression::{ClientInfo, Condition};
use rollcall_types::{QoS, Subscription};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct CompiledRule {
    client: ClientMatcher,
    subscriptions: Vec<CompiledSubscription>,
}

#[derive(Clone, Debug)]
struct CompiledSubscription {
    filter: FilterTemplate,
    /// The subscription without its filter.
    options: Subscription,
}

impl CompiledRule {
    pub(super) fn compile(rule: &AutoSubscriptionRule) -> Result<Self, RuleError> {
        check_remark(&rule.remark)?;
        let client = ClientMatcher::parse(&rule.condition.client_id, &rule.condition.username)?;
        if rule.subscriptions.is_empty() {
            return Err(RuleError::new("subscriptions", "must have at least one entry"));
        }

        check_max("subscriptions", rule.subscriptions.len(), SUBSCRIPTIONS_PER_RULE_MAX, "entries")?;
        let compiled = rule.subscriptions.iter().enumerate().map(|(at, one)| CompiledSubscription::compile(at, one));
        Ok(CompiledRule { client, subscriptions: compiled.collect::<Result<_, _>>()? })
    }
}

impl CompiledSubscription {
    fn compile(index: usize, subscription: &AutoSubscription) -> Result<Self, RuleError> {
        let field = |name: &str| format!("subscriptions[{index}].{name}");
        let filter = FilterTemplate::parse(&field("filter"), &subscription.filter)?;
        let qos = match subscription.qos {
            0 => QoS::AtMostOnce,
            1 => QoS::AtLeastOnce,
            2 => QoS::ExactlyOnce,
            other => return Err(RuleError::new(&field("qos"), format_args!("must be 0, 1 or 2, not {other}"))),
        };

        // MQTT-3.8.3-4.
        if subscription.no_local && filter.is_shared() {
            return Err(RuleError::new(&field("no_local"), "is not allowed for a shared subscription"));
        }

        let condition = subscription.condition.as_deref();

        // Inside a string, a variable would be accepted and compared as literal text.
        if let Some((before, _)) = condition.and_then(|text| text.split_once("${")) {
            let position = before.chars().count() + 1;
            let problem =
                format!("at position {position}: a condition cannot contain variables; put them in the filter");
            return Err(RuleError::new(&field("where"), problem));
        }

        condition.map(Condition::parse).transpose().map_err(|error| RuleError::new(&field("where"), error))?;

        let options = Subscription {
            qos,
            no_local: subscription.no_local,
            retain_as_published: subscription.retain_as_published,
            condition: condition.map(Arc::from),
            ..Subscription::default()
        };

        Ok(CompiledSubscription { filter, options })
    }
}

/// The subscriptions that the rules give one client.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AutoSubscriptions {
    /// In rule order, with each filter once.
    pub subscriptions: Vec<Subscription>,
    /// The number of filters that could not be built from this client's values.
    pub skipped: usize,
}

#[derive(Clone, Debug, Default)]
pub struct AutoSubscriptionRules {
    rules: Vec<CompiledRule>,
}

impl AutoSubscriptionRules {
    /// Compiles named rules, which must be ordered by their last change, oldest first. Skips those that are disabled
    /// or invalid.
    #[must_use]
    pub fn compile(rules: impl IntoIterator<Item = (String, AutoSubscriptionRule)>) -> Self {
        let enabled = rules.into_iter().filter(|(_, rule)| rule.enabled);
        AutoSubscriptionRules { rules: enabled.filter_map(|(_, rule)| CompiledRule::compile(&rule).ok()).collect() }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// If several rules give the same filter, the latest wins.
    #[must_use]
    pub fn subscriptions_for(&self, client: ClientInfo<'_>) -> AutoSubscriptions {
        let mut result = AutoSubscriptions::default();
        let mut seen = BTreeSet::new();
        let matching = self.rules.iter().filter(|rule| rule.client.matches(client));
        for subscription in matching.flat_map(|rule| &rule.subscriptions).rev() {
            let Some(filter) = subscription.filter.render(client) else {
                result.skipped += 1;
                continue;
            };

            if seen.insert(filter.clone()) {
                result.subscriptions.push(Subscription { filter, ..subscription.options.clone() });
            }
        }

        result.subscriptions.reverse();
        result
    }
}
