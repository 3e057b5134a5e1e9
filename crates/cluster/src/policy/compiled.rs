//! Policies made ready for many decisions a second.

use super::rule::Rule;
use super::variable::Values;
use super::{Action, Effect, Policy, PolicyError};
use super::{index::Index, request::Request};
use crate::Role;

/// Name of [`Policy::default_policy`], and of the same rule where an older cluster stores none.
pub const DEFAULT_POLICY: &str = "default_policy";
/// Name of the built-in rule that keeps clients from publishing under `$events/` and `$SYS/`.
pub const RESERVED_TOPICS: &str = "reserved_topics";

/// The verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision<'p> {
    /// Allowed or not.
    pub allowed: bool,
    /// Whose rule decided.
    pub by: DecidedBy,
    /// The rule that decided; `None` when none matched and the default effect counts.
    pub rule: Option<&'p str>,
}

/// Whose rule decided. They are asked in this order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecidedBy {
    /// Nobody's: topics that only the broker publishes to.
    ReservedTopics,
    /// The account's own nature: policies do not apply to it.
    Superuser,
    /// A rule that came with the credentials.
    OwnRules,
    /// A policy of the cluster.
    Policy,
    /// [`Policy::default_policy`], stored, or built in where an older cluster has no policy.
    BuiltIn,
    /// No rule matched.
    Default,
}

impl DecidedBy {
    /// The name in explanations.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DecidedBy::ReservedTopics => "reserved_topics",
            DecidedBy::Superuser => "superuser",
            DecidedBy::OwnRules => "own_rules",
            DecidedBy::Policy => "policy",
            DecidedBy::BuiltIn => "default_policy",
            DecidedBy::Default => "default_effect",
        }
    }
}

/// All policies, in order, ready to decide.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompiledPolicies {
    rules: Vec<Rule>,
    index: Index,
    default_effect: Effect,
    built_in: bool,
    problems: Vec<(String, PolicyError)>,
}

impl CompiledPolicies {
    /// Compiles a list as it is stored. One that is empty, without even its end, means [`Policy::default_policy`].
    ///
    /// A policy that does not compile (it was stored by another version) fails closed: if it allows, it allows
    /// nothing; if it denies, it denies its actions altogether. [`CompiledPolicies::problems`] names it.
    #[must_use]
    pub fn new(policies: &[Policy], default_effect: Effect) -> Self {
        let mut rules = Vec::new();
        let mut problems = Vec::new();
        for policy in policies.iter().filter(|policy| !policy.ends_list()) {
            match Rule::compile(policy) {
                Ok(rule) => rules.push(rule),
                Err(error) => {
                    problems.push((policy.name.clone(), error));
                    if policy.effect == Effect::Deny {
                        rules.push(Rule::denying_everything(policy));
                    }
                }
            }
        }
        let index = Index::of(&rules);
        CompiledPolicies { rules, index, default_effect, built_in: policies.is_empty(), problems }
    }

    /// Policies that did not compile, by name.
    #[must_use]
    pub fn problems(&self) -> &[(String, PolicyError)] {
        &self.problems
    }

    /// Decides. Allocates nothing, unless a subscription with wildcards meets a denying rule with resources.
    #[must_use]
    pub fn decide<'p>(&'p self, request: &Request<'p>) -> Decision<'p> {
        let topic = match request.action {
            Action::Sub => without_share(request.resource),
            Action::Pub | Action::Connect => request.resource,
        };
        if request.action == Action::Pub && is_reserved(topic) {
            return Decision { allowed: false, by: DecidedBy::ReservedTopics, rule: Some(RESERVED_TOPICS) };
        }
        if request.superuser {
            return Decision { allowed: true, by: DecidedBy::Superuser, rule: None };
        }
        let client_id = request.client_id.unwrap_or("");
        let values = Values { client_id, username: request.username, certificate: request.certificate };
        let as_anyone = request.action == Action::Connect && request.client_id.is_none();
        let decides = |rule: &&Rule| match as_anyone {
            true => rule.decides_for_account(request.username, request.ip, values),
            false => rule.matches(request, topic, values),
        };
        if let Some(own) = request.own_rules
            && let Some(rule) = own.rules.iter().find(decides)
        {
            return decision(rule, DecidedBy::OwnRules);
        }
        if self.built_in {
            return by_default_policy(request, topic);
        }
        let candidates = match as_anyone {
            true => self.index.candidates_of_account(request),
            false => self.index.candidates(request, client_id, topic),
        };
        match candidates.filter_map(|place| self.rules.get(place)).find(decides) {
            Some(rule) if rule.is_default => by_default_policy(request, topic),
            Some(rule) => decision(rule, DecidedBy::Policy),
            None => self.default_decision(),
        }
    }

    fn default_decision(&self) -> Decision<'_> {
        Decision { allowed: self.default_effect == Effect::Allow, by: DecidedBy::Default, rule: None }
    }
}

/// What [`Policy::default_policy`] says.
fn by_default_policy<'p>(request: &Request<'p>, topic: &str) -> Decision<'p> {
    if request.own_rules.is_some() && request.action != Action::Connect {
        return Decision { allowed: false, by: DecidedBy::Default, rule: None };
    }
    let allowed = request.action == Action::Connect || !is_reserved(topic) || request.role >= Role::Viewer;
    Decision { allowed, by: DecidedBy::BuiltIn, rule: Some(DEFAULT_POLICY) }
}

fn decision(rule: &Rule, by: DecidedBy) -> Decision<'_> {
    Decision { allowed: rule.effect == Effect::Allow, by, rule: Some(&rule.name) }
}

/// What the members of a shared subscription receive (MQTT 5.0, 4.8.2).
fn without_share(filter: &str) -> &str {
    let inner = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    inner.map_or(filter, |(_, inner)| inner)
}

/// Whether only the broker publishes there.
fn is_reserved(topic: &str) -> bool {
    let first = topic.split('/').next().unwrap_or(topic);
    first == "$events" || first == "$SYS"
}
