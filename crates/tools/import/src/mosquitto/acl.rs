//! Translates Mosquitto's ACL file into policies.
//!
//! Mosquitto checks the client's own `topic` lines first and `pattern` lines second. Within each group, `deny` wins
//! wherever it stands. So a user's own allow overrides a pattern's deny.

use crate::files::{first_word, lookalike_hint};
use crate::policies::{
    ANONYMOUS, PUB_SUB, PolicyList, Variables, is_literal, is_valid_filter, policy, report_missing_user, resource,
    widen_name,
};
use crate::{Location, Plan, Report, TextFile};
use rollcall_cluster::{Action, Effect, Policy, USERNAME_BYTES_MAX};
use std::collections::{BTreeMap, HashSet};

const PATTERN_VARIABLES: Variables = &[("%u", "${Username}"), ("%c", "${ClientId}")];
/// Matches a user name or client id that would span topic levels.
const WITH_SLASH: &str = "*/*";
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

impl Entry<'_> {
    /// A leading wildcard matches `$` topics in a deny policy, but not in Mosquitto.
    fn denies_dollar_topics(&self) -> bool {
        self.access == Access::Deny && self.filter.starts_with(['+', '#'])
    }

    fn allows_dollar_topics(&self) -> bool {
        self.access != Access::Deny && self.filter.starts_with('$')
    }

    /// Deny comes first, except where it would hide `$` topics that Mosquitto allows.
    fn rank(&self) -> u8 {
        match self.access {
            Access::Deny if !self.denies_dollar_topics() => 0,
            _ if self.allows_dollar_topics() => 1,
            Access::Deny => 2,
            _ => 3,
        }
    }
}

#[derive(Default)]
struct Acl<'a> {
    anonymous: Vec<Entry<'a>>,
    /// The location of each user's first `user` line, and the entries of all its blocks.
    users: BTreeMap<&'a str, (Location, Vec<Entry<'a>>)>,
    patterns: Vec<Entry<'a>>,
}

impl<'a> Acl<'a> {
    fn topic_lines(&self) -> impl Iterator<Item = &Entry<'a>> {
        self.anonymous.iter().chain(self.users.values().flat_map(|(_, entries)| entries))
    }
}

/// A malformed line is an error, as in Mosquitto: it may have been meant to deny, or to begin another user's block.
fn parse(file: &TextFile) -> Result<Acl<'_>, String> {
    let mut acl = Acl::default();
    let mut user = None;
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
    if acl.patterns.is_empty() && acl.topic_lines().next().is_none() {
        return Err(format!(
            "{} contains no rule, so every topic would be denied; add topic or pattern lines",
            file.whole()
        ));
    }

    report_missing_users(&acl, plan);
    report_dollar_topics(&acl, &mut plan.report);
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

    for entry in patterns.iter().filter(|entry| entry.access != Access::Deny) {
        if entry.filter.contains("%u") || entry.filter.contains("%c") {
            let reason = "as in Mosquitto 2.1, the line grants nothing if the value of %u or %c contains a slash; \
                          Mosquitto 2.0 lets such a client reach the topics of another";
            report.differs(&entry.at, reason);
        }
    }

    for entry in
        patterns.iter().filter(|entry| anonymous && entry.access == Access::Deny && entry.filter.contains("%u"))
    {
        report.differs(&entry.at, "the line also applies to anonymous clients, with an empty %u");
    }

    let policies = convert(patterns, None, PATTERN_VARIABLES, report);
    let kind = |policy: &Policy| {
        let has = |variable: &str| policy.resources.iter().any(|resource| resource.contains(variable));
        (policy.effect == Effect::Allow, has("${Username}"), has("${ClientId}"))
    };

    // Similar policies stay adjacent, so that the list merges them.
    for group in policies.chunk_by(|one, other| kind(one) == kind(other)) {
        let (allows, has_username, has_client_id) = kind(&group[0]);
        let mut push_group = |change: fn(Policy) -> Policy| group.iter().for_each(|one| list.push(change(one.clone())));

        if allows && has_username {
            push_group(|one| Policy { effect: Effect::Deny, username: Some(WITH_SLASH.to_owned()), ..one });
        }

        if allows && has_client_id {
            push_group(|one| Policy { effect: Effect::Deny, client_id: Some(WITH_SLASH.to_owned()), ..one });
        }

        push_group(std::convert::identity);
        if allows && anonymous && !has_username {
            push_group(|one| Policy { username: Some(ANONYMOUS.to_owned()), ..one });
        }
    }
}

/// Allows what a broker without an ACL file allows.
pub(super) fn allow_all(clients: &[Option<&str>], at: &Location, list: &mut PolicyList, report: &mut Report) {
    list.push(policy(Effect::Deny, PUB_SUB, None, &["$events/#"]));
    for username in clients {
        list.push(policy(Effect::Allow, PUB_SUB, *username, &["#", "$*"]));
    }

    let reason = "$events/# is denied, because it carries the events of all clients; a policy that allows it must come \
                  before the imported ones";
    report.differs(at, reason);
    report
        .differs(at, "a message to +/p2p/+/# also goes to the client that the topic names, so twice if it subscribes");
}

fn report_missing_users(acl: &Acl<'_>, plan: &mut Plan) {
    let imported: HashSet<&str> = plan.users.iter().map(|user| user.name.as_str()).collect();
    for (name, (at, entries)) in &acl.users {
        let grants = is_literal(name) && entries.iter().any(|entry| entry.access != Access::Deny);
        if grants && !imported.is_empty() && !imported.contains(name) {
            report_missing_user(name, at, &mut plan.report);
        }
    }
}

fn report_dollar_topics(acl: &Acl<'_>, report: &mut Report) {
    if acl.patterns.iter().any(Entry::allows_dollar_topics) {
        for entry in acl.topic_lines().filter(|entry| entry.denies_dollar_topics()) {
            report.differs(&entry.at, "the line also denies topics that start with $, which a pattern line allows");
        }
    }
}

/// Returns one policy per entry, in evaluation order.
fn convert(entries: &[Entry<'_>], username: Option<&str>, variables: Variables, report: &mut Report) -> Vec<Policy> {
    let mut sorted: Vec<&Entry<'_>> = entries.iter().collect();

    // Lines with placeholders come last, because each is preceded by a deny policy for values with a slash.
    sorted.sort_by_key(|entry| (entry.rank(), entry.filter.contains("%c"), entry.filter.contains("%u"), entry.access));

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
