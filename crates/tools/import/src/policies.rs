//! Builds a policy set, and converts topic filters into policy resources without widening an allow rule.

use crate::{Location, PolicySet, Report};
use rollcall_cluster::{Action, Effect, POLICIES_MAX_FORMAT_7, Policy, names_point_to_point};

/// The `username` of a policy for clients without credentials.
pub(crate) const ANONYMOUS: &str = "${Anonymous}";
pub(crate) const PUB_SUB: &[Action] = &[Action::Pub, Action::Sub];
/// `#` alone does not cover `$SYS/`.
pub(crate) const ALL_TOPICS: [&str; 2] = ["#", "$SYS/#"];
const POINT_TO_POINT: &str = "+/p2p/+/#";
const RESOURCES_PER_POLICY_MAX: usize = 100;

/// Pairs of another broker's placeholder and the policy variable that replaces it.
pub(crate) type Variables = &'static [(&'static str, &'static str)];

/// Returns a policy that is not named yet. Without resources, a deny policy matches every topic.
pub(crate) fn policy(effect: Effect, actions: &[Action], username: Option<&str>, resources: &[&str]) -> Policy {
    Policy {
        effect,
        actions: actions.to_vec(),
        username: username.map(str::to_owned),
        resources: resources.iter().map(|resource| (*resource).to_owned()).collect(),
        ..Policy::default_policy()
    }
}

/// Returns true if a policy pattern with this text matches only the text itself. Patterns have no escape character.
pub(crate) fn is_literal(text: &str) -> bool {
    !text.is_empty() && !text.contains('*') && !text.contains("${")
}

/// Returns a pattern that matches at least this name.
pub(crate) fn widen_name(name: &str) -> String {
    if name.is_empty() { "*".to_owned() } else { name.replace("${", "*") }
}

pub(crate) fn is_valid_filter(filter: &str) -> bool {
    let above = filter.strip_suffix("/#").unwrap_or(filter);
    filter == "#" || (!filter.is_empty() && above.split('/').all(|level| level == "+" || !level.contains(['+', '#'])))
}

fn is_valid_resource(resource: &str) -> bool {
    policy(Effect::Deny, PUB_SUB, None, &[resource]).validate().is_ok()
}

/// Converts one topic level, or returns `None` if it has text that a policy would not match literally.
fn convert_level(level: &str, variables: Variables) -> Option<String> {
    let mut converted = String::new();
    let mut rest = level;
    while let Some(first) = rest.chars().next() {
        if let Some((placeholder, variable)) = variables.iter().find(|(placeholder, _)| rest.starts_with(placeholder)) {
            converted.push_str(variable);
            rest = &rest[placeholder.len()..];
        } else if first == '*' || ["${", "%u", "%c"].iter().any(|special| rest.starts_with(special)) {
            return None;
        } else {
            converted.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }

    Some(converted)
}

/// Converts a topic filter. If that is impossible, reports it, and returns a wider resource for a deny rule and `None`
/// for an allow rule.
pub(crate) fn resource(
    filter: &str,
    effect: Effect,
    variables: Variables,
    at: &Location,
    report: &mut Report,
) -> Option<String> {
    if effect == Effect::Allow
        && let Some(root @ ("$events" | "$rollcall-alerts")) = filter.split('/').next()
    {
        report.skipped(
            at,
            format!("topics under {root}/ carry the events of all clients in Rollcall; add a policy yourself"),
        );
        return None;
    }

    let levels: Vec<String> = filter.split('/').map_while(|level| convert_level(level, variables)).collect();
    let converted = levels.join("/");
    let is_complete = levels.len() == filter.split('/').count();
    if is_complete && is_valid_resource(&converted) {
        return Some(converted);
    }

    let cause = match is_complete {
        true => "the topic is too long or is not a valid filter",
        false => "a policy cannot match `*`, `${…}`, `%u` or `%c` in this topic as the original does",
    };

    if effect == Effect::Allow {
        report.skipped(at, cause);
        return None;
    }

    let wider = Some(format!("{converted}/#")).filter(|wider| !levels.is_empty() && is_valid_resource(wider));
    let wider = wider.unwrap_or_else(|| "#".to_owned());
    report.differs(at, format!("{cause}, so all of {wider} is denied"));
    Some(wider)
}

/// Reports a rule that grants access to a name without an imported user.
pub(crate) fn report_missing_user(name: &str, at: &Location, report: &mut Report) {
    report.differs(at, format!("the user {name:?} is not imported, but any later user of that name gets these rights"));
}

/// Narrows a resource to the point-to-point topics that it can match.
fn point_to_point_part(resource: &str) -> Option<String> {
    match resource.splitn(3, '/').collect::<Vec<_>>()[..] {
        ["#"] => Some(POINT_TO_POINT.to_owned()),
        [first, "#"] => Some(format!("{first}/p2p/+/#")),
        [first, second, client] if matches!(second, "+" | "p2p") || second.contains("${") => {
            Some(format!("{first}/p2p/{}", if client == "#" { "+/#" } else { client }))
        }
        _ => None,
    }
}

/// Collects policies in evaluation order.
#[derive(Default)]
pub(crate) struct PolicyList {
    policies: Vec<Policy>,
    /// The position of the policy that denies point-to-point messages.
    point_to_point: Option<usize>,
}

impl PolicyList {
    /// Appends a policy, or adds its resources to the previous one if nothing else differs.
    pub(crate) fn push(&mut self, mut policy: Policy) {
        if let Some(last) = self.policies.last_mut()
            && !last.resources.is_empty()
            && !policy.resources.is_empty()
            && last.resources.len() + policy.resources.len() <= RESOURCES_PER_POLICY_MAX
            && *last == (Policy { resources: last.resources.clone(), ..policy.clone() })
        {
            last.resources.append(&mut policy.resources);
        } else {
            self.policies.push(policy);
        }
    }

    /// Denies point-to-point messages, which would reach a client that the imported rules do not let read them. Call it
    /// before any policy that allows publishing.
    pub(crate) fn deny_point_to_point(&mut self, at: &Location, report: &mut Report) {
        self.push(policy(Effect::Deny, &[Action::Pub], None, &[POINT_TO_POINT]));
        self.point_to_point = Some(self.policies.len() - 1);
        let reason = "publishing to +/p2p/+/# is denied unless a rule names the level p2p, because Rollcall delivers \
                      such a message to the named client without a read permission";
        report.differs(at, reason);
    }

    /// Repeats the rules that name `p2p` before the policy that denies it, with the deny rules that precede them.
    fn allow_named_point_to_point(&mut self) {
        let Some(position) = self.point_to_point else { return };
        let mut named = Vec::new();
        for (index, one) in self.policies.iter().enumerate().skip(position) {
            // The resources of later deny rules may have been merged into the policy at `position`.
            let own = one.resources.iter().map(String::as_str).skip(usize::from(index == position));
            let resources: Vec<String> = own
                .chain(one.resources.is_empty().then_some("#"))
                .filter(|resource| one.effect == Effect::Deny || names_point_to_point(resource))
                .filter_map(point_to_point_part)
                .collect();

            if one.actions.contains(&Action::Pub) && !resources.is_empty() {
                named.push(Policy { actions: vec![Action::Pub], resources, ..one.clone() });
            }
        }

        named.truncate(named.iter().rposition(|one| one.effect == Effect::Allow).map_or(0, |last| last + 1));
        self.policies.splice(position..position, named);
    }

    /// Names the policies and appends the one that denies everything else.
    pub(crate) fn finish(
        mut self,
        prefix: &'static str,
        at: Location,
        report: &mut Report,
    ) -> Result<PolicySet, String> {
        self.allow_named_point_to_point();

        let numbered = (1..).zip(self.policies).map(|(n, policy)| Policy { name: format!("{prefix}{n}"), ..policy });
        let name = format!("{prefix}deny-rest");
        report.differs(
            &at,
            format!(
                "the policy {name} denies everything else, also to users that were not imported; move new policies \
                 before it with `rollcall policies move`"
            ),
        );

        let deny_rest =
            Policy { name, ..policy(Effect::Deny, &[Action::Connect, Action::Pub, Action::Sub], None, &[]) };
        let policies: Vec<Policy> = numbered.chain([deny_rest]).collect();
        if policies.len() > POLICIES_MAX_FORMAT_7 {
            return Err(format!(
                "{at}: the rules need {} policies, but a cluster holds {POLICIES_MAX_FORMAT_7}; replace the rules of single \
                 users with patterns",
                policies.len()
            ));
        }

        Ok(PolicySet { at, prefix, policies })
    }
}
