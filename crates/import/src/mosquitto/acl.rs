//! Translates Mosquitto's ACL file into policies.
//!
//! Mosquitto checks the client's own `topic` lines first and `pattern` lines second. Within each group, `deny` wins
//! wherever it stands. So a user's own allow overrides a pattern's deny.

use crate::files::{first_word, lookalike_hint};
use crate::policies::{
    ANONYMOUS, PUB_SUB, PolicyList, Variables, is_literal, is_valid_filter, policy, resource, widen_name,
};
use crate::{Location, Plan, Report, TextFile};
use rollcall_cluster::{Action, Effect, Policy, USERNAME_BYTES_MAX};
use std::collections::BTreeMap;

const PATTERN_VARIABLES: Variables = &[("%u", "${Username}"), ("%c", "${ClientId}")];
/// How many user names a finding lists.
const NAMES_LISTED_MAX: usize = 20;

/// The variants are in evaluation order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Deny,
    ReadWrite,
    Read,
    Write,
}

struct Entry<'a> {
    at: Location,
    access: Access,
    filter: &'a str,
}

#[derive(Default)]
struct Acl<'a> {
    anonymous: Vec<Entry<'a>>,
    /// The location of each user's first `user` line, and the entries of all its blocks.
    users: BTreeMap<&'a str, (Location, Vec<Entry<'a>>)>,
    patterns: Vec<Entry<'a>>,
}

/// A malformed line is an error, as in Mosquitto: it may have been meant to deny, or to begin another user's block.
fn parse(file: &TextFile) -> Result<Acl<'_>, String> {
    let (mut acl, mut user) = (Acl::default(), None);
    for (at, line) in file.statements() {
        let malformed = |why: &str| format!("{at}: {why}{}", lookalike_hint(line));
        match first_word(line) {
            ("user", "") => return Err(malformed("the user name is missing")),
            ("user", name) => {
                user = Some(name);
                acl.users.entry(name).or_insert_with(|| (at, Vec::new()));
            }
            (keyword @ ("topic" | "pattern"), rest) => {
                let (access, filter) = parse_entry(rest).map_err(malformed)?;
                let entries = match (keyword, user.and_then(|name| acl.users.get_mut(name))) {
                    ("pattern", _) => &mut acl.patterns,
                    (_, Some((_, entries))) => entries,
                    (_, None) => &mut acl.anonymous,
                };
                entries.push(Entry { at, access, filter });
            }
            _ => return Err(malformed("a line of an ACL file must start with user, topic or pattern")),
        }
    }
    Ok(acl)
}

fn parse_entry(text: &str) -> Result<(Access, &str), &'static str> {
    if text.split(' ').next().is_some_and(|word| word.contains('\t')) {
        return Err("Mosquitto does not end the access type at a tab; replace the tab with a space");
    }
    let (access, filter) = match first_word(text) {
        (filter, "") if !filter.contains(char::is_whitespace) => (Access::ReadWrite, filter),
        ("deny", filter) => (Access::Deny, filter),
        ("readwrite", filter) => (Access::ReadWrite, filter),
        ("read", filter) => (Access::Read, filter),
        ("write", filter) => (Access::Write, filter),
        _ => return Err("the access type must be read, write, readwrite or deny"),
    };
    is_valid_filter(filter).then_some((access, filter)).ok_or("the topic is missing or is not a valid filter")
}

pub(super) fn translate(
    file: &TextFile,
    anonymous: bool,
    list: &mut PolicyList,
    plan: &mut Plan,
) -> Result<(), String> {
    let acl = parse(file)?;
    list.deny_point_to_point(&file.whole(), &mut plan.report);
    if anonymous {
        convert(&acl.anonymous, Some(ANONYMOUS), &[], &mut plan.report).into_iter().for_each(|one| list.push(one));
    } else {
        for entry in &acl.anonymous {
            let reason = "the line applies to anonymous clients, which need --config with `allow_anonymous true`";
            plan.report.skipped(&entry.at, reason);
        }
    }
    let has_passwords = !plan.users.is_empty();
    let mut widened = Vec::new();
    for (name, (at, entries)) in &acl.users {
        let cause = "a policy cannot match a user name with `*` or `${` literally";
        if name.len() > USERNAME_BYTES_MAX {
            plan.report.skipped(at, format!("the user name is longer than {USERNAME_BYTES_MAX} bytes"));
        } else if is_literal(name) {
            convert(entries, Some(name), &[], &mut plan.report).into_iter().for_each(|one| list.push(one));
        } else if entries.iter().all(|entry| entry.access != Access::Deny) {
            plan.report.skipped(at, format!("{cause}, so the user's topic lines are not imported"));
        } else if has_passwords {
            plan.users.retain(|user| user.name != *name);
            plan.report.skipped(at, format!("{cause}, and this user has deny lines, so the user is not imported"));
        } else {
            let pattern = widen_name(name);
            let policies = convert(entries, Some(&pattern), &[], &mut plan.report);
            widened.extend(policies.into_iter().filter(|policy| policy.effect == Effect::Deny));
            plan.report.differs(at, format!("{cause}, so only its deny lines apply, to all names like {pattern}"));
        }
    }
    widened.into_iter().for_each(|one| list.push(one));
    push_patterns(&acl.patterns, anonymous, list, &mut plan.report);
    report_wide_subscriptions(&acl, file, plan);
    let reason = "a client that may not publish to its will's topic cannot connect; Mosquitto only drops the will";
    plan.report.differs(&file.whole(), reason);
    Ok(())
}

fn push_patterns(patterns: &[Entry<'_>], anonymous: bool, list: &mut PolicyList, report: &mut Report) {
    if patterns.is_empty() {
        return;
    }
    // Mosquitto applies no pattern to a client with a wildcard in its user name or client id.
    for wildcard in ["*+*", "*#*"] {
        list.push(policy(Effect::Deny, PUB_SUB, Some(wildcard), &[]));
        list.push(Policy { client_id: Some(wildcard.to_owned()), ..policy(Effect::Deny, PUB_SUB, None, &[]) });
    }
    let policies = convert(patterns, None, PATTERN_VARIABLES, report);
    let for_anonymous = policies
        .iter()
        .filter(|policy| anonymous && policy.effect == Effect::Allow)
        .filter(|policy| !policy.resources.iter().any(|resource| resource.contains("${Username}")))
        .map(|policy| Policy { username: Some(ANONYMOUS.to_owned()), ..policy.clone() });
    policies.iter().cloned().chain(for_anonymous).for_each(|one| list.push(one));
}

/// Returns one policy per entry, in evaluation order.
fn convert(entries: &[Entry<'_>], username: Option<&str>, variables: Variables, report: &mut Report) -> Vec<Policy> {
    let mut sorted: Vec<&Entry<'_>> = entries.iter().collect();
    sorted.sort_by_key(|entry| entry.access);
    let convert_entry = |entry: &Entry<'_>| {
        let (effect, actions) = match entry.access {
            Access::Deny => (Effect::Deny, PUB_SUB),
            Access::ReadWrite => (Effect::Allow, PUB_SUB),
            Access::Read => (Effect::Allow, &[Action::Sub][..]),
            Access::Write => (Effect::Allow, &[Action::Pub][..]),
        };
        if entry.access == Access::Write && entry.filter.starts_with("$SYS/") {
            report.skipped(&entry.at, "only the broker publishes under $SYS/");
            return None;
        }
        let resource = resource(entry.filter, effect, variables, &entry.at, report)?;
        Some(policy(effect, actions, username, &[&resource]))
    };
    sorted.into_iter().filter_map(convert_entry).collect()
}

/// Names the users who may read only some topics, because Rollcall rejects their wider subscriptions by default.
fn report_wide_subscriptions(acl: &Acl<'_>, file: &TextFile, plan: &mut Plan) {
    let is_restricted = |name: &&str| {
        let own = acl.users.get(name).map_or(&[][..], |(_, entries)| entries);
        let entries = || own.iter().chain(&acl.patterns).filter(|entry| entry.access != Access::Write);
        entries().any(|entry| entry.access == Access::Deny) || !entries().any(|entry| entry.filter == "#")
    };
    let names: Vec<&str> = match plan.users.as_slice() {
        [] => acl.users.keys().copied().filter(is_restricted).collect(),
        users => users.iter().map(|user| user.name.as_str()).filter(is_restricted).collect(),
    };
    let users = match (names.len(), names.len().saturating_sub(NAMES_LISTED_MAX)) {
        (0, _) => "clients that may read only some topics".to_owned(),
        (_, 0) => names.join(", "),
        (_, more) => format!("{} and {more} more", names[..NAMES_LISTED_MAX].join(", ")),
    };
    let reason = format!(
        "a subscription that is wider than the user's permission is rejected unless auth.filter_at_delivery = true, \
         and a shared one always is; this affects {users}"
    );
    plan.report.differs(&file.whole(), reason);
}
