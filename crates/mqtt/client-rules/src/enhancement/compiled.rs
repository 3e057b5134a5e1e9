//! The compiled set of enhancement rules, which is applied to every published message.

use super::EnhancementRule;
use super::actions::{CompiledActions, Renderer};
use super::user_properties::AddedUserProperties;
use crate::client_matcher::ClientMatcher;
use crate::validation::{check_no_mosquitto_variable, check_remark};
use crate::{ANY, RuleError};
use rollcall_expression::{ClientInfo, TopicPattern};
use rollcall_types::MessageProperties;

#[derive(Clone, Debug)]
pub(super) struct CompiledRule {
    client: ClientMatcher,
    /// `None` matches every topic, including those that start with `$`.
    topic: Option<TopicPattern>,
    actions: CompiledActions,
}

impl CompiledRule {
    pub(super) fn compile(rule: &EnhancementRule) -> Result<Self, RuleError> {
        check_remark(&rule.remark)?;
        let condition = &rule.condition;
        check_no_mosquitto_variable("condition.topic", &condition.topic)?;

        let topic = (condition.topic != ANY).then(|| TopicPattern::parse(&condition.topic));
        Ok(CompiledRule {
            client: ClientMatcher::parse(&condition.client_id, &condition.username)?,
            topic: topic.transpose().map_err(|error| RuleError::new("condition.topic", error))?,
            actions: CompiledActions::compile(&rule.actions)?,
        })
    }

    fn matches(&self, client: ClientInfo<'_>, topic: &str) -> bool {
        self.topic.as_ref().is_none_or(|pattern| pattern.covers(topic, client)) && self.client.matches(client)
    }
}

#[derive(Clone, Debug, Default)]
pub struct EnhancementRules {
    /// Ordered by priority, then by name.
    rules: Vec<CompiledRule>,
}

impl EnhancementRules {
    /// Compiles named rules. Skips those that are disabled or invalid.
    #[must_use]
    pub fn compile(rules: impl IntoIterator<Item = (String, EnhancementRule)>) -> Self {
        let mut enabled: Vec<_> = rules.into_iter().filter(|(_, rule)| rule.enabled).collect();
        enabled.sort_by(|(a_name, a), (b_name, b)| (a.priority, a_name).cmp(&(b.priority, b_name)));
        EnhancementRules { rules: enabled.iter().filter_map(|(_, rule)| CompiledRule::compile(rule).ok()).collect() }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the enhanced properties, or `None` without allocating if no rule matches. Calls `trace_id` at most
    /// once, when an action needs it.
    ///
    /// If an action is skipped, the next matching rule sets that property. Otherwise the publisher's value remains,
    /// unless it is a user property.
    #[must_use]
    pub fn apply(
        &self,
        client: ClientInfo<'_>,
        topic: &str,
        properties: &MessageProperties,
        trace_id: &mut dyn FnMut() -> String,
    ) -> Option<MessageProperties> {
        let mut matching = self.rules.iter().filter(|rule| rule.matches(client, topic)).peekable();
        matching.peek()?;

        let mut renderer = Renderer::new(client, trace_id);
        let mut expiry_s = None;
        let mut response_topic = None;

        let mut correlation_data = None;
        let mut added = AddedUserProperties::default();
        for CompiledRule { actions, .. } in matching {
            expiry_s = expiry_s.or(actions.expiry_s);
            response_topic = response_topic.or_else(|| renderer.response_topic(actions.response_topic.as_ref()?));
            correlation_data =
                correlation_data.or_else(|| renderer.correlation_data(actions.correlation_data.as_ref()?));
            added.add_rule(actions, &mut renderer);
        }

        Some(MessageProperties {
            utf8_payload: properties.utf8_payload,
            expiry_s: expiry_s.or(properties.expiry_s),
            content_type: properties.content_type.clone(),
            response_topic: response_topic.or_else(|| properties.response_topic.clone()),
            correlation_data: correlation_data.or_else(|| properties.correlation_data.clone()),
            user: added.after(&properties.user),
        })
    }
}
