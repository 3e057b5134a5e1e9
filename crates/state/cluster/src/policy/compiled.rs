//! Policies compiled for fast authorization decisions.

use super::rule::Rule;
use super::{Action, Effect, Policy, PolicyError};
use super::{index::RuleIndex, request::AccessRequest};
use crate::Role;
use rollcall_expression::ClientInfo;

/// The name of [`Policy::default_policy`]. Older clusters that store no policies apply that policy implicitly, under
/// the same name.
pub const DEFAULT_POLICY: &str = "default_policy";
/// The name of the built-in rule that prevents clients from publishing under `$events/`, `$rollcall-alerts/` and `$SYS/`.
pub const RESERVED_TOPICS: &str = "reserved_topics";
/// A subscription to alerts is also checked as this topic, so that a rule for all events applies to it. Otherwise a list
/// that denies `$events/#` and allows the rest would reveal which devices are offline.
const ALERTS_AS_EVENT: &str = "$events/alerts";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision<'p> {
    pub allowed: bool,
    pub by: DecidedBy,
    /// The name of the deciding rule, or `None` for a superuser or if the default effect applies.
    pub rule: Option<&'p str>,
}

/// The kind of rule that made an authorization decision. The kinds are evaluated in the order listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecidedBy {
    /// The built-in rule for topics to which only the broker may publish.
    ReservedTopics,
    /// The user is a superuser, so policies do not apply.
    Superuser,
    /// A rule that came with the client's credentials, such as an entry in a token's ACL.
    CredentialRules,
    /// A policy of the cluster.
    Policy,
    /// [`Policy::default_policy`], either stored or implied in an older cluster that has no policies.
    BuiltIn,
    /// No rule matched, so the default effect (allow or deny) applies.
    Default,
}

impl DecidedBy {
    /// Returns the name shown when a decision is explained.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DecidedBy::ReservedTopics => "reserved_topics",
            DecidedBy::Superuser => "superuser",
            DecidedBy::CredentialRules => "own_rules",
            DecidedBy::Policy => "policy",
            DecidedBy::BuiltIn => "default_policy",
            DecidedBy::Default => "default_effect",
        }
    }
}

/// Which rules can allow something to a client without credentials. Deny rules apply in either case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AnonymousAccess {
    /// All policies and the default effect.
    AllPolicies,
    /// Only the policies for [`super::ANONYMOUS_CLIENTS`].
    ExplicitOnly,
}

/// All policies in evaluation order, compiled and indexed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompiledPolicies {
    rules: Vec<Rule>,
    index: RuleIndex,
    default_effect: Effect,
    uses_implicit_default: bool,
    compile_errors: Vec<(String, PolicyError)>,
}

impl CompiledPolicies {
    /// Compiles the stored policy list. An empty list without the end marker implies [`Policy::default_policy`].
    ///
    /// A policy that fails to compile was stored by another release and fails closed: an allow policy allows nothing,
    /// and a deny policy denies all requests for its actions. [`CompiledPolicies::compile_errors`] lists such policies.
    #[must_use]
    pub fn new(policies: &[Policy], default_effect: Effect) -> Self {
        let mut rules = Vec::new();
        let mut compile_errors = Vec::new();
        for policy in policies.iter().filter(|policy| !policy.is_end_marker()) {
            match Rule::compile(policy) {
                Ok(rule) => rules.push(rule),
                Err(error) => {
                    compile_errors.push((policy.name.clone(), error));
                    if policy.effect == Effect::Deny {
                        rules.push(Rule::deny_all(policy));
                    }
                }
            }
        }

        let index = RuleIndex::build(&rules);
        CompiledPolicies { rules, index, default_effect, uses_implicit_default: policies.is_empty(), compile_errors }
    }

    #[must_use]
    pub fn default_effect(&self) -> Effect {
        self.default_effect
    }

    /// Returns the name and the error of each policy that failed to compile.
    #[must_use]
    pub fn compile_errors(&self) -> &[(String, PolicyError)] {
        &self.compile_errors
    }

    /// Authorizes a request. Allocates only if a wildcard subscription is checked against a deny rule with resources.
    #[must_use]
    pub fn decide<'p>(&'p self, request: &AccessRequest<'p>) -> Decision<'p> {
        self.decide_for(request, None)
    }

    /// Like [`Self::decide`], for a client that presented no credentials.
    #[must_use]
    pub fn decide_anonymous<'p>(&'p self, request: &AccessRequest<'p>, access: AnonymousAccess) -> Decision<'p> {
        self.decide_for(request, Some(access))
    }

    fn decide_for<'p>(&'p self, request: &AccessRequest<'p>, anonymous: Option<AnonymousAccess>) -> Decision<'p> {
        let topic = match request.action {
            Action::Sub => strip_share_prefix(request.resource),
            Action::Pub | Action::Connect => request.resource,
        };
        if request.action == Action::Pub && is_reserved(topic) {
            return Decision { allowed: false, by: DecidedBy::ReservedTopics, rule: Some(RESERVED_TOPICS) };
        }

        if request.superuser {
            return Decision { allowed: true, by: DecidedBy::Superuser, rule: None };
        }

        let client_id = request.client_id.unwrap_or("");
        let values = ClientInfo { client_id, username: request.username, certificate: request.certificate };
        let as_anyone = request.action == Action::Connect && request.client_id.is_none();
        let alias =
            (request.action == Action::Sub && topic.starts_with("$rollcall-alerts/")).then_some(ALERTS_AS_EVENT);
        let decides = |rule: &&Rule| match as_anyone {
            true => rule.matches_without_client_id(request.username, request.ip, values),
            false => {
                rule.matches(request, topic, values) || alias.is_some_and(|alias| rule.matches(request, alias, values))
            }
        };

        if let Some(own) = request.credential_rules
            && let Some(rule) = own.rules.iter().find(decides)
        {
            return decision(rule, DecidedBy::CredentialRules);
        }

        let is_explicit_only = anonymous == Some(AnonymousAccess::ExplicitOnly);
        if self.uses_implicit_default && !is_explicit_only {
            return evaluate_default_policy(request, topic);
        }

        let mut candidates = match as_anyone {
            true => self.index.candidates_without_client_id(request),
            false => self.index.candidates(request, client_id, topic),
        };

        let applies = |rule: &&Rule| match rule.is_for_anonymous {
            true => anonymous.is_some(),
            false => !is_explicit_only || rule.effect == Effect::Deny,
        };

        let is_deciding = |place: &usize| self.rules.get(*place).is_some_and(|rule| applies(&rule) && decides(&rule));
        let by_alias = alias.and_then(|alias| self.index.candidates(request, client_id, alias).find(is_deciding));
        let first = candidates.find(is_deciding).into_iter().chain(by_alias).min();
        match first.and_then(|place| self.rules.get(place)) {
            Some(rule) if rule.is_default => evaluate_default_policy(request, topic),
            Some(rule) => decision(rule, DecidedBy::Policy),
            None if is_explicit_only || needs_explicit_rule(request) => {
                Decision { allowed: false, by: DecidedBy::Default, rule: None }
            }
            None => self.default_decision(),
        }
    }

    fn default_decision(&self) -> Decision<'_> {
        Decision { allowed: self.default_effect == Effect::Allow, by: DecidedBy::Default, rule: None }
    }
}

/// An ACL that denies a device's topics and leaves the rest to the default must still protect that device.
fn needs_explicit_rule(request: &AccessRequest<'_>) -> bool {
    request.credential_rules.is_some() && request.is_point_to_point()
}

fn evaluate_default_policy<'p>(request: &AccessRequest<'p>, topic: &str) -> Decision<'p> {
    let is_allow_list = request.credential_rules.is_some_and(|own| !own.falls_through());
    if (is_allow_list && request.action != Action::Connect) || needs_explicit_rule(request) {
        return Decision { allowed: false, by: DecidedBy::Default, rule: None };
    }
    let allowed = request.action == Action::Connect || !is_reserved(topic) || request.role >= Role::Viewer;
    Decision { allowed, by: DecidedBy::BuiltIn, rule: Some(DEFAULT_POLICY) }
}

fn decision(rule: &Rule, by: DecidedBy) -> Decision<'_> {
    Decision { allowed: rule.effect == Effect::Allow, by, rule: Some(&rule.name) }
}

/// Removes the `$share/{name}/` prefix from a shared subscription's filter (MQTT 5.0, 4.8.2).
fn strip_share_prefix(filter: &str) -> &str {
    let inner = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    inner.map_or(filter, |(_, inner)| inner)
}

/// Returns true if only the broker may publish to the topic.
fn is_reserved(topic: &str) -> bool {
    let first = topic.split('/').next().unwrap_or(topic);
    matches!(first, "$events" | "$rollcall-alerts" | "$SYS")
}
