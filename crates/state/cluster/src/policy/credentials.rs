//! The ACL rules that credentials can carry.

use super::rule::{LITERAL_PREFIX, Rule};
use super::{AccessRequest, Action, Effect, Modifier, Policy, PolicyError, RESOURCES_MAX, RetainCondition};
use rollcall_expression::ClientInfo;
use rollcall_types::Message;
use serde::Deserialize;

/// The compiled rules that came with a user's credentials. They are evaluated before the cluster's policies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CredentialRules {
    pub(super) rules: Vec<Rule>,
    subscription_policies: Box<[Policy]>,
    is_from_backend: bool,
    /// The rules that apply instead to payloads above a size.
    for_larger: Option<Box<(usize, CredentialRules)>>,
    /// Empty, or one entry for each rule.
    modifiers: Box<[Option<Modifier>]>,
}

impl CredentialRules {
    /// Compiles the rules in order. Their names appear when a decision is explained.
    ///
    /// Returns the first error. The caller must then reject the credentials instead of ignoring the invalid rule.
    pub fn compile(policies: &[Policy]) -> Result<Self, PolicyError> {
        let rules = policies.iter().map(Rule::compile_foreign).collect::<Result<_, _>>()?;
        let subscription_policies =
            policies.iter().filter(|policy| policy.actions.contains(&Action::Sub)).cloned().collect();
        Ok(CredentialRules {
            rules,
            subscription_policies,
            is_from_backend: false,
            for_larger: None,
            modifiers: Box::default(),
        })
    }

    /// Marks the rules of an HTTP or PostgreSQL login, which a policy can [unconfine](Policy::is_unconfined).
    #[must_use]
    pub fn of_backend(self) -> Self {
        CredentialRules { is_from_backend: true, ..self }
    }

    /// Lets `rules` decide on the messages with more than `payload_bytes`.
    #[must_use]
    pub fn with_rules_above(self, payload_bytes: usize, rules: CredentialRules) -> Self {
        CredentialRules { for_larger: Some(Box::new((payload_bytes, rules))), ..self }
    }

    /// Takes one entry for each rule.
    #[must_use]
    pub fn with_modifiers(self, modifiers: Box<[Option<Modifier>]>) -> Self {
        if modifiers.iter().all(Option::is_none) { self } else { CredentialRules { modifiers, ..self } }
    }

    #[must_use]
    pub fn has_modifiers(&self) -> bool {
        !self.modifiers.is_empty()
    }

    /// Returns the modifier of the rule that decides the request. A filter must have no `$share` prefix.
    #[must_use]
    pub fn modifier_for(&self, request: &AccessRequest<'_>) -> Option<&Modifier> {
        self.rules.iter().zip(self.modifiers.iter()).find(|(rule, _)| rule_matches(rule, request))?.1.as_ref()
    }

    /// Returns true if a modifier can produce this message. The request is for its topic, at QoS 0 and without RETAIN.
    #[must_use]
    pub fn can_produce(&self, request: &AccessRequest<'_>, message: &Message) -> bool {
        self.rules.iter().zip(self.modifiers.iter()).any(|(rule, modifier)| {
            let Some(Modifier::Publish(changes)) = modifier else { return false };
            (changes.topic.is_some() || rule_matches(rule, request)) && changes.apply(message) == *message
        })
    }

    /// Returns the rules for a message of this size.
    #[must_use]
    pub fn for_payload(&self, payload_bytes: usize) -> &Self {
        match self.for_larger.as_deref() {
            Some((limit, rules)) if payload_bytes > *limit => rules.for_payload(payload_bytes),
            _ => self,
        }
    }

    /// See [`Self::of_backend`].
    #[must_use]
    pub fn is_from_backend(&self) -> bool {
        self.is_from_backend
    }

    /// Returns the uncompiled rules that apply to subscriptions. They are stored with a persistent session.
    #[must_use]
    pub fn subscription_policies(&self) -> &[Policy] {
        &self.subscription_policies
    }

    /// Compiles a token's ACL claim and names its entries `acl[0]`, `acl[1]`, …. Fails like [`CredentialRules::compile`].
    pub fn from_claims(claims: &[AclClaim]) -> Result<Self, PolicyError> {
        // An empty topic list would match every topic, so it is rejected. A token that allows all topics must do so
        // explicitly.
        if claims.iter().any(|claim| claim.action != AclAction::Connect && claim.topics.to_vec().is_empty()) {
            return Err(PolicyError::NoTopic);
        }
        let policies: Vec<Policy> = claims.iter().enumerate().map(|(place, claim)| claim.to_policy(place)).collect();
        CredentialRules::compile(&policies)
    }

    /// Compiles rules that allow the listed topics and deny all others. Fails like [`CredentialRules::compile`].
    pub fn allow_only(publish: &[String], subscribe: &[String], both: &[String]) -> Result<Self, PolicyError> {
        let claim = |permission: Effect, action: AclAction, topics: &[String]| AclClaim {
            permission,
            action,
            topics: OneOrMany::Many(topics.to_vec()),
            qos: OneOrMany::default(),
            retain: None,
        };

        let mut claims: Vec<AclClaim> = Vec::new();
        for (action, topics) in
            [(AclAction::Publish, publish), (AclAction::Subscribe, subscribe), (AclAction::All, both)]
        {
            claims.extend(topics.chunks(RESOURCES_MAX).map(|topics| claim(Effect::Allow, action, topics)));
        }

        claims.push(claim(Effect::Deny, AclAction::All, &[]));
        let policies: Vec<Policy> = claims.iter().enumerate().map(|(place, claim)| claim.to_policy(place)).collect();
        CredentialRules::compile(&policies)
    }
}

fn rule_matches(rule: &Rule, request: &AccessRequest<'_>) -> bool {
    let client_id = request.client_id.unwrap_or_default();
    let values = ClientInfo { client_id, username: request.username, certificate: request.certificate };
    rule.matches(request, request.resource, values)
}

/// Turns a literal without special characters into a pattern, so that a deny rule also covers wildcard subscriptions.
fn strip_needless_prefix(topic: String) -> String {
    match topic.strip_prefix(LITERAL_PREFIX) {
        Some(plain) if !plain.contains(['+', '#', '*', '?', '{']) && !plain.starts_with(LITERAL_PREFIX) => {
            plain.to_owned()
        }
        _ => topic,
    }
}

/// One entry of a token's ACL claim, in EMQX's format:
/// `{"permission":"allow","action":"publish","topics":["home/${clientid}/#"],"qos":[0,1],"retain":false}`.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclClaim {
    permission: Effect,
    action: AclAction,
    #[serde(default, alias = "topic")]
    topics: OneOrMany<String>,
    #[serde(default)]
    qos: OneOrMany<u8>,
    #[serde(default)]
    retain: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AclAction {
    Connect,
    #[serde(alias = "pub")]
    Publish,
    #[serde(alias = "sub")]
    Subscribe,
    #[serde(alias = "pubsub")]
    All,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(untagged)]
enum OneOrMany<T> {
    One(T),
    Many(Vec<T>),
}

impl<T> Default for OneOrMany<T> {
    fn default() -> Self {
        OneOrMany::Many(Vec::new())
    }
}

impl<T: Clone> OneOrMany<T> {
    fn to_vec(&self) -> Vec<T> {
        match self {
            OneOrMany::One(one) => vec![one.clone()],
            OneOrMany::Many(many) => many.clone(),
        }
    }
}

impl AclClaim {
    fn to_policy(&self, place: usize) -> Policy {
        let qos = self.qos.to_vec();
        Policy {
            name: format!("acl[{place}]"),
            effect: self.permission,
            actions: match self.action {
                AclAction::Connect => vec![Action::Connect],
                AclAction::Publish => vec![Action::Pub],
                AclAction::Subscribe => vec![Action::Sub],
                AclAction::All => vec![Action::Pub, Action::Sub],
            },
            resources: self.topics.to_vec().into_iter().map(strip_needless_prefix).collect(),
            client_id: None,
            username: None,
            ip: None,
            qos: if qos.is_empty() { vec![0, 1, 2] } else { qos },
            retain: match self.retain {
                None => RetainCondition::Both,
                Some(true) => RetainCondition::Retained,
                Some(false) => RetainCondition::NotRetained,
            },
        }
    }
}
