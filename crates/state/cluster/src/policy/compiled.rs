//! Policies compiled for fast authorization decisions.

use super::rule::{Rule, SlashedIds};
use super::{Action, CredentialRules, Effect, Policy, PolicyError};
use super::{confinement::Confinement, index::RuleIndex, isolation::OwnTopics, request::AccessRequest};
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
    /// The name of the deciding or confining rule, if there is one.
    pub rule: Option<&'p str>,
}

/// The kind of rule that made an authorization decision. The kinds are evaluated in the order listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecidedBy {
    /// The built-in rule for topics to which only the broker may publish.
    ReservedTopics,
    /// The user is a viewer, which never publishes, and reads messages only where a policy allows it.
    Role,
    /// The user is a superuser, so policies do not apply.
    Superuser,
    /// A rule that came with the client's credentials, such as an entry in a token's ACL.
    CredentialRules,
    /// A policy of the cluster.
    Policy,
    /// [`Policy::default_policy`], either stored or implied in an older cluster that has no policies.
    BuiltIn,
    /// No rule matched, and the default policy does not apply: an allow policy names the client, or it has an ACL.
    Confinement,
    /// No rule matched, so the default effect (allow or deny) applies.
    Default,
}

impl DecidedBy {
    /// Returns the name shown when a decision is explained.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DecidedBy::ReservedTopics => "reserved_topics",
            DecidedBy::Role => "role",
            DecidedBy::Superuser => "superuser",
            DecidedBy::CredentialRules => "own_rules",
            DecidedBy::Policy => "policy",
            DecidedBy::BuiltIn => "default_policy",
            DecidedBy::Confinement => "confinement",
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
    /// `None` in a cluster that has not adopted [`rollcall_types::formats::CONFINING_POLICIES`].
    confinement: Option<Confinement>,
    own_topics: OwnTopics,
    default_effect: Effect,
    uses_implicit_default: bool,
    ignores_publish_topics: bool,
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

        // Removing the default policy must also close it for the clients that an upgrade has left unconfined.
        let has_default = policies.contains(&Policy::default_policy());
        for policy in policies.iter().filter(|one| !one.is_end_marker() && (has_default || !one.is_unconfined())) {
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

        CompiledPolicies {
            index: RuleIndex::build(&rules),
            ignores_publish_topics: !rules.iter().any(Rule::names_publish_topics),
            rules,
            confinement: Some(Confinement::new(policies)),
            own_topics: OwnTopics::new(policies),
            default_effect,
            uses_implicit_default: policies.is_empty(),
            compile_errors,
        }
    }

    /// Compiles another list for the same cluster.
    #[must_use]
    pub fn with_list(&self, policies: &[Policy]) -> Self {
        CompiledPolicies::new(policies, self.default_effect).confining(self.confinement.is_some())
    }

    /// Until a cluster has stored the policies that keep its clients' access, its other policies stand in for them.
    #[must_use]
    pub(crate) fn confining(mut self, is_confining: bool) -> Self {
        if !is_confining {
            self.confinement = None;
            self.rules.iter_mut().for_each(|rule| rule.slashed_ids = SlashedIds::All);
        }

        self
    }

    /// Returns true if an ACL, or a policy with a variable in its topics, separates the user of this request from others.
    #[must_use]
    pub fn has_own_topics(&self, request: &AccessRequest<'_>) -> bool {
        self.confinement.is_some() && (request.credential_rules.is_some() || self.own_topics.contains(request))
    }

    /// Returns true if a client without rules of its own may publish either to all topics that do not start with `$`,
    /// or to none of them.
    #[must_use]
    pub fn ignores_publish_topics(&self) -> bool {
        self.ignores_publish_topics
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
            return denial(DecidedBy::ReservedTopics, Some(RESERVED_TOPICS));
        }

        if request.action == Action::Pub && request.role == Role::Viewer {
            return denial(DecidedBy::Role, None);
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

        // Without confinement, the default policy applies as widely as the policies that an upgrade adds.
        let fallback = |is_unconfined: bool, name: &'p str| {
            let confinement = self.confinement.as_ref().filter(|_| !is_unconfined);
            evaluate_fallback(request, topic, name, confinement, anonymous.is_some())
        };

        let is_explicit_only = anonymous == Some(AnonymousAccess::ExplicitOnly);
        if self.uses_implicit_default && !is_explicit_only {
            return fallback(false, DEFAULT_POLICY);
        }

        let mut candidates = match as_anyone {
            true => self.index.candidates_without_client_id(request),
            false => self.index.candidates(request, client_id, topic),
        };

        let applies = |rule: &&Rule| match rule.is_for_anonymous {
            true => anonymous.is_some(),
            false => !is_explicit_only || rule.effect == Effect::Deny,
        };

        // A client that a fallback does not apply to still gets what a later policy allows.
        let mut withheld = None;
        let mut evaluate = |position: usize| {
            let rule = self.rules.get(position).filter(|rule| applies(rule) && decides(rule))?;
            if !rule.is_default && !rule.is_unconfined {
                return Some((position, decision(rule, DecidedBy::Policy)));
            }

            // Outside loopback, anonymous clients never had the default policy.
            let decision = (!is_explicit_only).then(|| fallback(rule.is_unconfined, &rule.name))?;
            if matches!(decision.by, DecidedBy::Confinement | DecidedBy::Role) {
                withheld = Some(decision);
                return None;
            }

            Some((position, decision))
        };

        let by_alias = alias.and_then(|alias| self.index.candidates(request, client_id, alias).find_map(&mut evaluate));
        let first = candidates.find_map(evaluate).into_iter().chain(by_alias).min_by_key(|(position, _)| *position);
        if let Some(decision) = first.map(|(_, decision)| decision).or(withheld) {
            return decision;
        }

        let is_withheld = is_explicit_only || is_hidden_from_viewer(request, topic) || needs_explicit_rule(request);
        Decision { allowed: self.default_effect == Effect::Allow && !is_withheld, by: DecidedBy::Default, rule: None }
    }
}

/// An ACL that denies a device's topics and leaves the rest to a default must still protect that device.
fn needs_explicit_rule(request: &AccessRequest<'_>) -> bool {
    let protects_devices = |acl: &CredentialRules| !acl.is_from_backend() || !acl.rules.is_empty();
    request.credential_rules.is_some_and(protects_devices) && request.is_point_to_point()
}

/// Reading payloads is a permission that only a policy gives to a viewer.
fn is_hidden_from_viewer(request: &AccessRequest<'_>, topic: &str) -> bool {
    request.role == Role::Viewer && request.action == Action::Sub && !is_reserved(topic)
}

/// Evaluates the default policy or, without `confinement`, a policy that [lifts it](Policy::is_unconfined).
fn evaluate_fallback<'p>(
    request: &AccessRequest<'p>,
    topic: &str,
    name: &'p str,
    confinement: Option<&'p Confinement>,
    is_anonymous: bool,
) -> Decision<'p> {
    let by = if name == DEFAULT_POLICY { DecidedBy::BuiltIn } else { DecidedBy::Policy };
    let allowed = Decision { allowed: true, by, rule: Some(name) };

    // The role grants the events, so no policy for other topics takes them away.
    let is_event = request.action == Action::Sub && is_reserved(topic);
    if is_event && request.role >= Role::Viewer {
        return allowed;
    }

    if is_hidden_from_viewer(request, topic) {
        return denial(DecidedBy::Role, None);
    }

    let acl = request.credential_rules.filter(|_| request.action != Action::Connect);
    if acl.is_some_and(|acl| confinement.is_some() || !acl.is_from_backend() || needs_explicit_rule(request)) {
        return denial(DecidedBy::Confinement, None);
    }

    match confinement.and_then(|confinement| confinement.policy_for(request, is_anonymous)) {
        Some(policy) => denial(DecidedBy::Confinement, Some(policy)),
        None => Decision { allowed: !is_event, ..allowed },
    }
}

fn denial(by: DecidedBy, rule: Option<&str>) -> Decision<'_> {
    Decision { allowed: false, by, rule }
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
