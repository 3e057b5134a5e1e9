//! Which clients an allow policy names, and so takes the default policy from.

use super::{Action, Effect, Policy, index::RuleIndex, request::AccessRequest, rule::Rule, unreachable_policies};
use rollcall_expression::ClientInfo;
use std::collections::BTreeSet;

impl Policy {
    /// Returns true if the clients that this policy names lose the default policy.
    #[must_use]
    pub fn confines(&self) -> bool {
        let is_system_topic = |topic: &String| topic.starts_with('$') && !topic.starts_with("${");
        let adds_only_system_topics = !self.resources.is_empty() && self.resources.iter().all(is_system_topic);

        self.effect == Effect::Allow && !self.is_fallback() && !adds_only_system_topics
    }

    /// Returns a policy of the same name that allows everything to the clients that this one names.
    ///
    /// Only the first of user name, client id and address counts. The others are conditions, and a client must not get
    /// the default policy back by failing one. A pattern that compares two values of the client is a condition too.
    pub(super) fn for_named_clients(&self) -> Policy {
        let username = self.username.clone().filter(|pattern| pattern != "*" && !pattern.contains("${ClientId"));
        let client_id =
            self.client_id.clone().filter(|pattern| username.is_none() && pattern != "*" && !pattern.contains("${"));
        let ip = self.ip.clone().filter(|_| username.is_none() && client_id.is_none());

        Policy { name: self.name.clone(), username, client_id, ip, ..Policy::default_policy() }
    }

    pub(super) fn into_client_patterns(self) -> [Option<String>; 3] {
        [self.username, self.client_id, self.ip]
    }
}

/// The clients that the allow policies name, compiled and indexed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Confinement {
    rules: Vec<Rule>,
    index: RuleIndex,
}

impl Confinement {
    pub(super) fn new(policies: &[Policy]) -> Self {
        let compile = |policy: &Policy| {
            let mut named = policy.for_named_clients();

            // A policy that lists only topics must not lock its own clients out.
            named.actions.retain(|action| *action != Action::Connect || policy.actions.contains(action));
            Rule::compile(&named).ok()
        };

        let rules: Vec<Rule> = policies.iter().filter(|policy| policy.confines()).filter_map(compile).collect();
        Confinement { index: RuleIndex::build(&rules), rules }
    }

    /// Returns the name of the first policy that confines the client of this request.
    pub(super) fn policy_for(&self, request: &AccessRequest<'_>, is_anonymous: bool) -> Option<&str> {
        if self.rules.is_empty() {
            return None;
        }

        let client_id = request.client_id.unwrap_or_default();
        let values = ClientInfo { client_id, username: request.username, certificate: request.certificate };
        let candidates = self.index.candidates(request, client_id, "").filter_map(|position| self.rules.get(position));

        let mut naming = candidates.filter(|rule| is_anonymous || !rule.is_for_anonymous);
        naming.find(|rule| rule.matches_client(request, values)).map(|rule| &*rule.name)
    }
}

/// Returns the policies of `before` whose clients the default policy of `after` would allow more than they had.
#[must_use]
pub fn lifted_confinements<'p>(before: &'p [Policy], after: &[Policy]) -> Vec<&'p Policy> {
    let default_in = |list: &[Policy]| list.iter().position(|policy| *policy == Policy::default_policy());
    let (Some(old_default), Some(new_default)) = (default_in(before), default_in(after)) else { return Vec::new() };

    let confined = after.iter().filter(|policy| policy.confines()).map(Policy::for_named_clients);
    let same: BTreeSet<_> = confined.clone().map(Policy::into_client_patterns).collect();
    let mut lifted: Vec<&Policy> = before.iter().filter(|policy| policy.confines()).collect();
    lifted.retain(|policy| !same.contains(&policy.for_named_clients().into_client_patterns()));
    if lifted.is_empty() {
        return lifted;
    }

    // Nothing opens for clients that another policy confines, that never reach the default, or that had all topics.
    let was_allowed = before[..old_default].iter().filter(|policy| policy.effect == Effect::Allow);
    let earlier = confined.chain(after[..new_default].iter().chain(was_allowed).cloned());
    let earlier = earlier.map(|policy| Policy { name: "earlier".to_owned(), ..policy });
    let probes = lifted.iter().enumerate().map(|(number, policy)| Policy {
        name: number.to_string(),
        actions: vec![Action::Pub, Action::Sub],
        ..policy.for_named_clients()
    });

    let shadowed = unreachable_policies(&earlier.chain(probes).collect::<Vec<_>>());
    let shadowed: BTreeSet<usize> = shadowed.iter().filter_map(|probe| probe.name.parse().ok()).collect();
    lifted.into_iter().enumerate().filter(|(number, _)| !shadowed.contains(number)).map(|(_, policy)| policy).collect()
}
