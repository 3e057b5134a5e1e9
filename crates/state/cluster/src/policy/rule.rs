//! A single compiled policy and its matching logic.

use super::network::Network;
use super::point_to_point::{names_point_to_point, policy_covers_point_to_point};
use super::request::AccessRequest;
use super::{Action, Effect, PATTERN_BYTES_MAX, Policy, PolicyError, RESOURCES_MAX, RetainCondition};
use rollcall_expression::{ClientInfo, TextPattern, TopicPattern};
use std::net::IpAddr;

/// EMQX's marker of a topic in which wildcards and placeholders are plain text.
pub(super) const LITERAL_PREFIX: &str = "eq ";

/// Which client ids may fill several topic levels of an allow rule. A client chooses its id, and `other/x` would reach
/// a part of the topics of `other`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SlashedIds {
    /// The user name, and ids whose slashes are all spelled out in the rule's client id pattern.
    Named,
    All,
    /// All, and the rule allows nothing else. See [`Policy::keeps_slashed_ids`].
    Only,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Rule {
    pub(super) name: Box<str>,
    pub(super) effect: Effect,
    /// True for [`Policy::default_policy`], which has special behavior that its fields cannot express.
    pub(super) is_default: bool,
    /// See [`Policy::is_unconfined`].
    pub(super) is_unconfined: bool,
    /// True if the rule applies only to clients without credentials. It then has no user name pattern.
    pub(super) is_for_anonymous: bool,
    pub(super) actions: [bool; 3],
    pub(super) username: Option<TextPattern>,
    pub(super) client_id: Option<TextPattern>,
    pub(super) slashed_ids: SlashedIds,
    pub(super) network: Option<Network>,
    qos: [bool; 3],
    retain: RetainCondition,
    /// The topic patterns that the rule applies to. A rule without patterns and literals matches every topic.
    pub(super) resources: Vec<TopicPattern>,
    /// The positions of the resources that can allow a point-to-point message, as a bit set.
    point_to_point: u128,
    /// Topics and filters that must match exactly. Only the rules of credentials have them.
    literals: Vec<String>,
}

impl Rule {
    pub(super) fn compile(policy: &Policy) -> Result<Self, PolicyError> {
        if policy.name.is_empty() || policy.name.len() > PATTERN_BYTES_MAX {
            return Err(PolicyError::InvalidName);
        }

        if policy.actions.is_empty() {
            return Err(PolicyError::NoAction);
        }

        if policy.resources.len() > RESOURCES_MAX {
            return Err(PolicyError::TooManyResources);
        }

        if policy.qos.is_empty() {
            return Err(PolicyError::NoQos);
        }

        let mut qos = [false; 3];
        for level in &policy.qos {
            *qos.get_mut(usize::from(*level)).ok_or(PolicyError::InvalidQos(*level))? = true;
        }

        let is_for_anonymous = policy.is_for_anonymous_clients();
        Ok(Rule {
            name: policy.name.as_str().into(),
            effect: policy.effect,
            is_default: *policy == Policy::default_policy(),
            is_unconfined: policy.is_unconfined(),
            is_for_anonymous,
            actions: action_flags(policy),
            username: policy.username.as_deref().filter(|_| !is_for_anonymous).map(TextPattern::parse).transpose()?,
            client_id: policy.client_id.as_deref().map(TextPattern::parse).transpose()?,
            slashed_ids: if policy.keeps_slashed_ids() { SlashedIds::Only } else { SlashedIds::Named },
            network: policy.ip.as_deref().map(Network::parse).transpose()?,
            qos,
            retain: policy.retain,
            resources: policy.resources.iter().map(|r| TopicPattern::parse(r)).collect::<Result<_, _>>()?,
            point_to_point: positions(policy, policy_covers_point_to_point),
            literals: Vec::new(),
        })
    }

    /// Like [`Rule::compile`], for a rule in another broker's format.
    pub(super) fn compile_foreign(policy: &Policy) -> Result<Self, PolicyError> {
        if policy.resources.len() > RESOURCES_MAX {
            return Err(PolicyError::TooManyResources);
        }

        let literals = policy.resources.iter().filter_map(|topic| topic.strip_prefix(LITERAL_PREFIX));
        let mut patterns = policy.clone();
        patterns.resources.retain(|topic| !topic.starts_with(LITERAL_PREFIX));
        Ok(Rule {
            literals: literals.map(str::to_owned).collect(),
            point_to_point: positions(&patterns, names_point_to_point),
            ..Rule::compile(&patterns)?
        })
    }

    pub(super) fn deny_all(policy: &Policy) -> Self {
        Rule {
            name: policy.name.as_str().into(),
            effect: Effect::Deny,
            is_default: false,
            is_unconfined: false,
            is_for_anonymous: false,
            actions: action_flags(policy),
            username: None,
            client_id: None,
            slashed_ids: SlashedIds::Named,
            network: None,
            qos: [true; 3],
            retain: RetainCondition::Both,
            resources: Vec::new(),
            point_to_point: 0,
            literals: Vec::new(),
        }
    }

    pub(super) fn matches(&self, request: &AccessRequest<'_>, topic: &str, values: ClientInfo<'_>) -> bool {
        self.matches_client(request, values)
            && (request.action == Action::Connect || self.matches_message(request, topic, values))
    }

    pub(super) fn names_publish_topics(&self) -> bool {
        self.actions[Action::Pub as usize] && !(self.resources.is_empty() && self.literals.is_empty())
    }

    /// Compares the action and the client, but not the topic.
    pub(super) fn matches_client(&self, request: &AccessRequest<'_>, values: ClientInfo<'_>) -> bool {
        self.actions[request.action as usize]
            && self.username.as_ref().is_none_or(|pattern| self.matches_text(pattern, request.username, values))
            && self.client_id.as_ref().is_none_or(|pattern| self.matches_text(pattern, values.client_id, values))
            && self.network.is_none_or(|network| network.contains(request.ip))
    }

    /// Fails closed if the value of a variable is unknown.
    fn matches_text(&self, pattern: &TextPattern, text: &str, values: ClientInfo<'_>) -> bool {
        match self.effect {
            Effect::Allow => pattern.matches(text, values),
            Effect::Deny => pattern.may_match(text, values),
        }
    }

    fn matches_message(&self, request: &AccessRequest<'_>, topic: &str, values: ClientInfo<'_>) -> bool {
        let for_topic = |(position, pattern): (usize, &TopicPattern)| match self.effect {
            Effect::Allow => {
                pattern.covers(topic, values)
                    && self.accepts_client_id(pattern, values)
                    && (self.point_to_point & (1 << position) != 0 || !request.is_point_to_point())
            }
            Effect::Deny => pattern.overlaps(topic, values),
        };

        self.qos[request.qos as usize]
            && (request.action == Action::Sub || self.retain.matches(request.retain))
            && match self.resources.as_slice() {
                [] if self.literals.is_empty() => {
                    self.is_default || self.is_unconfined || self.effect == Effect::Deny || !topic.starts_with('$')
                }
                patterns => {
                    patterns.iter().enumerate().any(for_topic) || self.literals.iter().any(|literal| literal == topic)
                }
            }
    }

    /// The client must match the rule.
    fn accepts_client_id(&self, topic: &TopicPattern, values: ClientInfo<'_>) -> bool {
        let is_spelled_out = |pattern: &TextPattern| pattern.slashes(values) == values.client_id.matches('/').count();
        let is_named = || values.client_id == values.username || self.client_id.as_ref().is_some_and(is_spelled_out);

        match self.slashed_ids {
            SlashedIds::Named => !topic.client_id_spans_levels(values) || is_named(),
            SlashedIds::All => true,
            SlashedIds::Only => topic.client_id_spans_levels(values),
        }
    }

    /// Returns true if the rule matches a connect request without a client id. An allow rule must allow at least one
    /// client id, and a deny rule must deny all of them. A user name pattern that refers to the client id cannot be
    /// evaluated and never matches.
    pub(super) fn matches_without_client_id(&self, username: &str, ip: IpAddr, values: ClientInfo<'_>) -> bool {
        let for_account =
            |pattern: &TextPattern| !pattern.needs_client_id() && self.matches_text(pattern, username, values);
        self.actions[Action::Connect as usize]
            && self.username.as_ref().is_none_or(for_account)
            && self.network.is_none_or(|network| network.contains(ip))
            && (self.effect == Effect::Allow || self.client_id.as_ref().is_none_or(TextPattern::matches_everything))
    }
}

fn positions(policy: &Policy, selects: fn(&str) -> bool) -> u128 {
    const { assert!(RESOURCES_MAX <= u128::BITS as usize) };
    policy.resources.iter().rfold(0, |bits, resource| (bits << 1) | u128::from(selects(resource)))
}

fn action_flags(policy: &Policy) -> [bool; 3] {
    let mut actions = [false; 3];
    policy.actions.iter().for_each(|action| actions[*action as usize] = true);
    actions
}

pub(super) fn validate(policy: &Policy) -> Result<(), PolicyError> {
    Rule::compile(policy).map(|_| ())
}
