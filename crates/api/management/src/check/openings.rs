//! Compares two policy lists, and finds what the new one may allow that the old one did not.
//!
//! There are three ways to open access: an allow policy covers more, a deny policy covers less, or an allow policy gets
//! ahead of a deny policy.

use super::{not_checked, quoted};
use rollcall_api_model::{CONFINEMENT_LIFTED, ChangeFinding};
use rollcall_cluster::{Action, Effect, Policy, RetainCondition, unreachable_policies};
use rollcall_manifest::POLICIES;
use std::collections::HashMap;

/// Limits the comparisons of allow policies with deny policies, which can grow quadratically.
const COMPARISONS_MAX: usize = 2_000_000;

pub(super) fn of(before: &[Policy], after: &[Policy]) -> Vec<ChangeFinding> {
    let origins = origins(before, after);
    let successors: HashMap<_, _> = origins.iter().zip(after).filter_map(|(at, new)| Some(((*at)?, new))).collect();
    let denies = before.iter().enumerate().filter(|(_, old)| old.effect == Effect::Deny);
    let mut findings: Vec<_> = denies.filter_map(|(at, old)| of_deny(old, successors.get(&at).copied())).collect();

    // The deny policies that follow the current one, the nearest last, each with its old position.
    let mut later_denies = Vec::<(usize, &Policy)>::new();
    let mut earliest = usize::MAX;
    let mut of_allows = Vec::new();
    let mut budget = COMPARISONS_MAX;
    for (policy, origin) in after.iter().zip(origins).rev() {
        if policy.effect == Effect::Deny {
            later_denies.extend(origin.map(|at| (at, policy)));
            earliest = earliest.min(origin.unwrap_or(usize::MAX));
            continue;
        }

        let old = origin.map(|at| &before[at]);
        let is_wider = old.is_none_or(|old| !covers(old, policy));
        if budget > 0 && (is_wider || Some(earliest) < origin) {
            budget = budget.saturating_sub(later_denies.len());
            // Every new permission is an exception to a deny policy that only ends the list.
            let passed = later_denies.iter().rev().filter(|(at, deny)| {
                Some(*at) < origin || (is_wider && !is_catch_all(deny) && old.is_none_or(|old| !overlaps(old, deny)))
            });
            of_allows.extend(of_precedence(policy, passed.map(|(_, deny)| *deny)));
        }

        of_allows.extend(is_wider.then(|| of_allow(old, policy)));
    }

    findings.extend(of_allows.into_iter().rev());
    findings.extend((budget == 0).then(|| not_checked(POLICIES, "", "the order of the policies")));
    findings
}

pub(super) fn of_lifted_confinement(old: &Policy) -> ChangeFinding {
    let message = format!(
        "allowed {}; these clients now get default_policy, which allows every topic, unless you deny them or remove it",
        describe(old)
    );
    ChangeFinding::warning(CONFINEMENT_LIFTED, POLICIES, &old.name, message).harming(1)
}

/// Returns the old position of each new policy. Content counts before the name, because an import renumbers its names.
fn origins(before: &[Policy], after: &[Policy]) -> Vec<Option<usize>> {
    let keys: [fn(&Policy) -> Policy; 3] = [
        Policy::clone,
        |policy| Policy { name: String::new(), ..policy.clone() },
        |policy| Policy { name: policy.name.clone(), effect: policy.effect, ..Policy::end_of_list() },
    ];

    let mut origins = vec![None; after.len()];
    let mut is_taken = vec![false; before.len()];
    for key in keys {
        let mut free = HashMap::<Policy, Vec<usize>>::new();
        for (at, old) in before.iter().enumerate().rev().filter(|(at, _)| !is_taken[*at]) {
            free.entry(key(old)).or_default().push(at);
        }

        for (origin, new) in origins.iter_mut().zip(after).filter(|(origin, _)| origin.is_none()) {
            *origin = free.get_mut(&key(new)).and_then(Vec::pop).inspect(|at| is_taken[*at] = true);
        }
    }

    origins
}

fn of_deny(old: &Policy, new: Option<&Policy>) -> Option<ChangeFinding> {
    let (code, message) = match new {
        None => ("deny_removed", format!("no longer denies {}", describe(old))),
        Some(new) if covers(new, old) => return None,
        Some(new) => ("deny_narrowed", format!("denied {}, and now denies only {}", describe(old), describe(new))),
    };
    Some(ChangeFinding::warning(code, POLICIES, &old.name, message))
}

fn of_allow(old: Option<&Policy>, new: &Policy) -> ChangeFinding {
    let message = match old {
        Some(old) => format!("allowed {}, and now allows {}", describe(old), describe(new)),
        None => format!("allows {}", describe(new)),
    };

    if has_all_topics(new) && !old.is_some_and(has_all_topics) {
        let cause = if new.resources.is_empty() { "; a policy without resources matches every topic" } else { "" };
        ChangeFinding::warning("allows_all_topics", POLICIES, &new.name, message + cause)
    } else if old.is_some() {
        ChangeFinding::warning("allow_widened", POLICIES, &new.name, message)
    } else {
        ChangeFinding::note("allow_added", POLICIES, &new.name, message)
    }
}

fn of_precedence<'a>(allow: &Policy, denies: impl Iterator<Item = &'a Policy>) -> Option<ChangeFinding> {
    let names = quoted(denies.filter(|deny| overlaps(allow, deny)).map(|deny| &deny.name));
    let message = format!("is evaluated before {names}, and may allow what was denied there");
    (!names.is_empty()).then(|| ChangeFinding::warning("deny_overridden", POLICIES, &allow.name, message))
}

/// Returns true if `wide` matches every request that `narrow` matches.
fn covers(wide: &Policy, narrow: &Policy) -> bool {
    wide == narrow || !unreachable_policies(&[wide.clone(), narrow.clone()]).is_empty()
}

fn uses_topics(policy: &Policy) -> bool {
    policy.actions.iter().any(|action| *action != Action::Connect)
}

fn has_all_topics(policy: &Policy) -> bool {
    let is_all = |topic: &String| matches!(topic.as_str(), "#" | "*" | "+/#" | "+/*" | "*/#" | "*/*");
    uses_topics(policy) && (policy.resources.is_empty() || policy.resources.iter().any(is_all))
}

fn is_catch_all(policy: &Policy) -> bool {
    let is_any = |pattern: &Option<String>| pattern.as_deref().is_none_or(|pattern| pattern == "*");
    [&policy.username, &policy.client_id, &policy.ip].into_iter().all(is_any)
        && (has_all_topics(policy) || !uses_topics(policy))
}

/// Returns false only if no request can match both policies.
fn overlaps(one: &Policy, other: &Policy) -> bool {
    let names = |a: &Option<String>, b: &Option<String>| a.iter().zip(b).all(|(a, b)| texts_overlap(a, b));
    let topics = || {
        one.resources.is_empty()
            || other.resources.is_empty()
            || one.resources.iter().any(|a| other.resources.iter().any(|b| topics_overlap(a, b)))
    };

    let mut actions = one.actions.iter().filter(|action| other.actions.contains(action));
    names(&one.username, &other.username)
        && names(&one.client_id, &other.client_id)
        && actions.any(|action| *action == Action::Connect || topics())
}

/// Compares the texts before the first wildcard or variable.
fn texts_overlap(a: &str, b: &str) -> bool {
    let literal_bytes = |text: &str| text.find('*').into_iter().chain(text.find("${")).min();
    match literal_bytes(a).into_iter().chain(literal_bytes(b)).min() {
        Some(end) => a.as_bytes().get(..end) == b.as_bytes().get(..end),
        None => a == b,
    }
}

fn topics_overlap(a: &str, b: &str) -> bool {
    let mut a = a.split('/');
    let mut b = b.split('/');
    loop {
        match (a.next(), b.next()) {
            (None, None) | (Some("#" | "*"), _) | (_, Some("#" | "*")) => return true,
            (Some(a), Some(b)) if a == "+" || b == "+" || texts_overlap(a, b) => {
                if a.contains('*') || b.contains('*') {
                    return true;
                }
            }
            _ => return false,
        }
    }
}

/// Returns a phrase such as `pub, sub on "a/#" for user "ada"`.
fn describe(policy: &Policy) -> String {
    let actions: Vec<_> = policy.actions.iter().map(|action| format!("{action:?}").to_lowercase()).collect();
    let mut parts = vec![actions.join(", ")];

    if uses_topics(policy) {
        let is_all = policy.resources.is_empty();
        parts.push(format!("on {}", if is_all { "every topic".to_owned() } else { quoted(&policy.resources) }));
        parts.extend((policy.qos.len() < 3).then(|| format!("at QoS {:?}", policy.qos)));

        match policy.retain {
            RetainCondition::Retained => parts.push("if retained".to_owned()),
            RetainCondition::NotRetained => parts.push("unless retained".to_owned()),
            RetainCondition::Both => {}
        }
    }

    let conditions = [("user", &policy.username), ("client id", &policy.client_id), ("address", &policy.ip)];
    let clients: Vec<_> =
        conditions.iter().filter_map(|(label, value)| Some(format!("{label} {:?}", value.as_ref()?))).collect();
    parts.push(format!("for {}", if clients.is_empty() { "every client".to_owned() } else { clients.join(" and ") }));
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME [TOPIC…] [@USER]; …`. A name that starts with `no` denies.
    fn list(text: &str) -> Vec<Policy> {
        let policy = |text: &str| {
            let mut words = text.split_whitespace().map(str::to_owned);
            let name = words.next()?;
            let effect = if name.starts_with("no") { Effect::Deny } else { Effect::Allow };
            let (mut users, resources): (Vec<_>, _) = words.partition(|word| word.starts_with('@'));
            Some(Policy {
                name,
                effect,
                resources,
                username: users.pop(),
                actions: vec![Action::Sub],
                ..Policy::default_policy()
            })
        };

        text.split(';').filter_map(policy).collect()
    }

    #[test]
    fn each_way_to_open_access_is_found_and_other_changes_are_not() {
        for (before, after, expected) in [
            ("a x/#", "a", "allows_all_topics"),
            ("", "a #", "allows_all_topics"),
            ("a x @u", "a x", "allow_widened"),
            ("a x/+", "a x/#", "allow_widened"),
            ("a", "a # $SYS/#", "allow_widened"),
            ("no", "a x; no", "allow_added"),
            ("no x; a; no2", "a; no2", "deny_removed"),
            ("no x; a; no2 x", "a; no2 x", "deny_removed"),
            ("no x y", "no x", "deny_narrowed"),
            ("no x", "no x @u", "deny_narrowed"),
            ("no x/s; a x/#", "a x/#; no x/s", "deny_overridden"),
            ("no; a x", "a x; no", "deny_overridden"),
            ("no x/s @u*", "a +/s @u1; no x/s @u*", "allow_added deny_overridden"),
            ("no y; a x/#", "a x/#; no y", ""),
            ("no @u; a @v", "a @v; no @u", ""),
            ("a x/#; no y", "no y z; a x/1", ""),
            ("no1 x; a2 y; a3 z", "no0 x; a1 y; a2 z", ""),
            ("a", "", ""),
        ] {
            let codes: Vec<_> = of(&list(before), &list(after)).into_iter().map(|finding| finding.code).collect();
            assert_eq!(codes.join(" "), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn the_longest_list_is_compared_completely() {
        let text: String = (0..5_000).map(|n| format!("no{n} s @{n}; a{n} @{n};")).collect();
        let before = list(&text);
        assert_eq!(of(&before, &before[1..]).len(), 1);
    }
}
