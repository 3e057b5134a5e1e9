//! Translates the rules of EMQX's `acl.conf` into policies. In both, the first match decides.

use super::terms::{self, Term};
use crate::policies::{PUB_SUB, PolicyList, Variables, is_literal, policy, report_missing_user, resource};
use crate::{Location, Report, TextFile};
use rollcall_cluster::{Action, Effect, Policy, RetainCondition};
use std::collections::BTreeSet;

const VARIABLES: Variables = &[("${username}", "${Username}"), ("${clientid}", "${ClientId}")];
/// The most policies that the `and` and `or` conditions of one rule may expand to.
const ALTERNATIVES_MAX: usize = 1000;
const NO_DOLLAR_TOPICS: &str = "does not cover topics that start with $, such as $aws/#; add a rule that names them";

pub(super) fn translate(
    file: &TextFile,
    allow_unmatched: bool,
    users: &BTreeSet<&str>,
    list: &mut PolicyList,
    report: &mut Report,
) -> Result<(), String> {
    let mut has_catch_all = false;
    let all = Term::Atom("all".to_owned());
    let rules = terms::parse(file)?;
    if rules.is_empty() {
        if !allow_unmatched {
            return Err(format!("{} contains no rule, so every topic would be denied; check the file", file.whole()));
        }
        report.differs(&file.whole(), "the file contains no rule, so --no-match allow permits every topic");
    }

    for (at, term) in rules {
        let malformed = || format!("{at}: expected {{allow | deny, Who, Action, Topics}} or {{allow | deny, all}}");
        let Term::Tuple(items) = &term else { return Err(malformed()) };
        let (permission, who, action, topics) = match items.as_slice() {
            [permission, who] => (permission, who, &all, &all),
            [permission, who, action, topics] => (permission, who, action, topics),
            _ => return Err(malformed()),
        };

        let effect = match permission.atom() {
            Some("allow") => Effect::Allow,
            Some("deny") => Effect::Deny,
            _ => return Err(malformed()),
        };

        has_catch_all |= [who, action, topics] == [&all; 3];
        let policies = Rule { at: at.clone(), effect, report }.convert(who, action, topics);
        if effect == Effect::Allow && !users.is_empty() {
            let named: BTreeSet<&str> = policies.iter().filter_map(|policy| policy.username.as_deref()).collect();
            for name in named.into_iter().filter(|name| is_literal(name) && !users.contains(name)) {
                report_missing_user(name, &at, report);
            }
        }

        policies.into_iter().for_each(|one| list.push(one));
    }

    if allow_unmatched {
        list.push(policy(Effect::Allow, PUB_SUB, None, &[]));
        report.differs(&file.whole(), format!("--no-match allow {NO_DOLLAR_TOPICS}"));
    } else if !has_catch_all {
        let reason =
            "requests that match no rule are denied; if authorization.no_match is allow, pass --no-match allow";
        report.differs(&file.whole(), reason);
    }

    let reason = "rules in EMQX's built-in database and other authorization sources are not imported; add their deny \
                  rules to this file";
    report.differs(&file.whole(), reason);
    report.differs(&file.whole(), "$queue/FILTER is not a shared subscription; clients must use $share/queue/FILTER");

    let reason = "a client cannot connect without credentials, or with a will on a topic that it may not publish to";
    report.differs(&file.whole(), reason);
    Ok(())
}

struct Rule<'a> {
    at: Location,
    effect: Effect,
    report: &'a mut Report,
}

impl Rule<'_> {
    fn convert(&mut self, who: &Term, action: &Term, topics: &Term) -> Vec<Policy> {
        let widest = policy(self.effect, PUB_SUB, None, &[]);
        let base = with_action(widest.clone(), action);
        let Some(base) = base.or_else(|| self.unsupported("action", "publishing and subscribing", widest)) else {
            return Vec::new();
        };

        let clients = with_clients(&base, who).filter(|all| all.iter().all(|policy| policy.validate().is_ok()));
        let clients = clients.or_else(|| self.unsupported("client condition", "all clients", vec![base.clone()]));
        let Some(clients) = clients else { return Vec::new() };

        let resources: Option<Vec<String>> = match topics {
            Term::List(topics) => Some(topics.iter().filter_map(|topic| self.topic(topic)).collect()),
            _ if topics.atom() == Some("all") => None,
            topic => Some(self.topic(topic).into_iter().collect()),
        };

        if resources.is_none() && self.effect == Effect::Allow {
            self.report.differs(&self.at, format!("the rule {NO_DOLLAR_TOPICS}"));
        }

        let Some(resources) = resources else { return clients };
        if self.effect == Effect::Deny
            && base.actions.contains(&Action::Sub)
            && resources.iter().any(|resource| resource != "#" && resource != "$SYS/#")
        {
            let reason = "a wider subscription that overlaps a denied topic is also rejected, unless \
                          auth.filter_at_delivery = true";
            self.report.differs(&self.at, reason);
        }

        let per_resource = |client: &Policy| {
            resources.iter().map(|one| Policy { resources: vec![one.clone()], ..client.clone() }).collect::<Vec<_>>()
        };
        clients.iter().flat_map(per_resource).collect()
    }

    /// Reports a part that no policy can express. Returns `widest` for a deny rule, and `None` for an allow rule.
    fn unsupported<T>(&mut self, part: &str, scope: &str, widest: T) -> Option<T> {
        if self.effect == Effect::Allow {
            self.report.skipped(&self.at, format!("a policy cannot express this {part}"));
            return None;
        }
        self.report.differs(&self.at, format!("a policy cannot express this {part}, so the rule denies {scope}"));
        Some(widest)
    }

    fn topic(&mut self, topic: &Term) -> Option<String> {
        match (topic, topic.tagged()) {
            (_, Some(("eq", Term::Text(filter)))) => self.exact_filter(filter),
            (Term::Text(filter), _) => match filter.strip_prefix("eq ") {
                Some(filter) => self.exact_filter(filter),
                None => resource(filter, self.effect, VARIABLES, &self.at, self.report),
            },
            _ => self.unsupported("topic", "all topics", "#".to_owned()),
        }
    }

    /// Converts `{eq, Filter}`, which matches one spelling of a filter and not the topics that it covers.
    fn exact_filter(&mut self, filter: &str) -> Option<String> {
        if filter.contains(['+', '#']) {
            let cause = format!("a policy cannot match only the filter {filter}");
            if self.effect == Effect::Allow {
                self.report.skipped(&self.at, format!("{cause}; remove eq to allow the topics that it covers"));
                return None;
            }

            // Denying `#` would reject every subscription. The rule hid no message: other filters reach the same ones.
            if filter.starts_with(['+', '#']) {
                self.report.skipped(&self.at, format!("{cause}; a client that may read all its topics can use it"));
                return None;
            }

            self.report.differs(&self.at, format!("{cause}, so all topics that it covers are denied"));
        }

        resource(filter, self.effect, &[], &self.at, self.report)
    }
}

/// Applies `publish`, or `{publish, [{qos, 1}, {retain, false}]}`.
fn with_action(mut policy: Policy, action: &Term) -> Option<Policy> {
    let (name, options) = match action.tagged() {
        Some((name, Term::List(options))) => (name, options.as_slice()),
        _ => (action.atom()?, &[][..]),
    };

    policy.actions = match name {
        "publish" => vec![Action::Pub],
        "subscribe" => vec![Action::Sub],
        "all" | "pubsub" => PUB_SUB.to_vec(),
        _ => return None,
    };

    let level = |term: &Term| term.atom()?.parse().ok().filter(|level: &u8| *level <= 2);
    let mut qos = Vec::new();

    // Of repeated `retain` options, EMQX uses the first.
    let mut retain = None;
    for option in options {
        match option.tagged()? {
            ("qos", Term::List(levels)) if !levels.is_empty() => {
                qos.extend(levels.iter().map(level).collect::<Option<Vec<u8>>>()?);
            }
            ("qos", one) => qos.push(level(one)?),
            ("retain", flag) => {
                let condition = match flag.atom()? {
                    "true" => RetainCondition::Retained,
                    "false" => RetainCondition::NotRetained,
                    "all" => RetainCondition::Both,
                    _ => return None,
                };
                policy.retain = *retain.get_or_insert(condition);
            }
            _ => return None,
        }
    }

    Some(if qos.is_empty() { policy } else { Policy { qos, ..policy } })
}

/// Returns policies that together match the clients that both `base` and `who` match.
fn with_clients(base: &Policy, who: &Term) -> Option<Vec<Policy>> {
    if who.atom() == Some("all") {
        return Some(vec![base.clone()]);
    }

    let with_address = |address: &Term| match address {
        Term::Text(address) if base.ip.is_none() => Some(Policy { ip: Some(address.clone()), ..base.clone() }),
        _ => None,
    };

    let policies: Vec<Policy> = match who.tagged()? {
        ("user" | "username", name) if base.username.is_none() => {
            name_patterns(name)?.into_iter().map(|name| Policy { username: Some(name), ..base.clone() }).collect()
        }
        ("client" | "clientid", name) if base.client_id.is_none() => {
            name_patterns(name)?.into_iter().map(|name| Policy { client_id: Some(name), ..base.clone() }).collect()
        }
        ("ipaddr", address) => vec![with_address(address)?],
        ("ipaddrs", Term::List(addresses)) => addresses.iter().map(with_address).collect::<Option<_>>()?,
        ("or", Term::List(any)) => any.iter().map(|who| with_clients(base, who)).collect::<Option<Vec<_>>>()?.concat(),
        ("and", Term::List(all)) => all.iter().try_fold(vec![base.clone()], |narrowed, who| {
            let next = narrowed.iter().map(|base| with_clients(base, who)).collect::<Option<Vec<_>>>()?.concat();
            (next.len() <= ALTERNATIVES_MAX).then_some(next)
        })?,
        _ => return None,
    };

    (policies.len() <= ALTERNATIVES_MAX).then_some(policies)
}

/// Converts a name or a regular expression.
fn name_patterns(name: &Term) -> Option<Vec<String>> {
    match (name, name.tagged()) {
        (Term::Text(name), _) => is_literal(name).then(|| vec![name.clone()]),
        (_, Some(("re", Term::Text(expression)))) => super::names::patterns(expression),
        _ => None,
    }
}
