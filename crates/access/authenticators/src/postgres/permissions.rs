//! Turns the ACL rows of each layout into the rules of one client.

use super::{
    modifiers::parse_modifiers,
    row::{LoginError, Row, rows},
    topics::Topics,
};
use rollcall_cluster::{Action, CredentialRules, Effect, Modifier, Policy, RetainCondition};
use rollcall_postgres::Rows;
use rollcall_types::{QoS, split_shared};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::BTreeSet,
    slice,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::UNIX_EPOCH,
};

/// The limits keep a login quick, and a persistent session's stored rules small.
const RULES_MAX: usize = 4096;
const TOPIC_BYTES_MAX: usize = 256 * 1024;
const PAYLOAD_LIMITS_MAX: usize = 16;
const INTERSECTIONS_MAX: usize = 256 * 1024;

const PUBLISH: &[Action] = &[Action::Pub];
const SUBSCRIBE: &[Action] = &[Action::Sub];
const BOTH: &[Action] = &[Action::Pub, Action::Sub];

/// An entry of VerneMQ's `publish_acl` or `subscribe_acl`.
#[derive(Deserialize)]
struct VernemqRule {
    #[serde(default)]
    pattern: String,
    max_qos: Option<u8>,
    allowed_retain: Option<bool>,
    max_payload_size: Option<usize>,
    #[serde(default)]
    modifiers: Value,
}

struct Entry {
    policy: Policy,
    payload_bytes_max: Option<usize>,
    modifier: Option<Modifier>,
}

impl From<Policy> for Entry {
    fn from(policy: Policy) -> Self {
        Entry { policy, payload_bytes_max: None, modifier: None }
    }
}

pub(super) struct Permissions<'a> {
    topics: Topics<'a>,
    /// In evaluation order.
    rules: Vec<Entry>,
    topic_bytes: usize,
}

impl<'a> Permissions<'a> {
    pub(super) fn new(topics: Topics<'a>) -> Self {
        Permissions { topics, rules: Vec::new(), topic_bytes: 0 }
    }

    pub(super) fn read_emqx5(&mut self, result: &Rows) -> Result<(), LoginError> {
        for row in rows(result) {
            let effect = match row.required("permission")?.trim().to_ascii_lowercase().as_str() {
                "allow" => Effect::Allow,
                "deny" => Effect::Deny,
                other => return Err(invalid("permission", other)),
            };

            match Self::emqx5_rule(row, effect) {
                Ok(policy) => self.add(policy, self.topics.with_variables(row.required("topic")?, ""))?,
                Err(error) => skip_if_allowing(effect, error)?,
            }
        }

        Ok(())
    }

    fn emqx5_rule(row: Row<'_>, effect: Effect) -> Result<Policy, LoginError> {
        let actions = match row.required("action")?.trim().to_ascii_lowercase().as_str() {
            "publish" | "pub" => PUBLISH,
            "subscribe" | "sub" => SUBSCRIBE,
            "all" => BOTH,
            other => return Err(invalid("action", other)),
        };

        let retain = match row.optional("retain").trim() {
            "" | "all" => RetainCondition::Both,
            "1" | "t" | "true" => RetainCondition::Retained,
            "0" | "f" | "false" => RetainCondition::NotRetained,
            other => return Err(invalid("retain", other)),
        };

        let mut policy = Policy { retain, ..rule(effect, actions) };
        let qos = row.optional("qos").trim_matches(['{', '}', '[', ']', ' ']);
        if !qos.is_empty() {
            let levels = qos.split(',').map(|level| level.trim().parse::<u8>().map_err(|_| invalid("qos", qos)));
            policy.qos = levels.collect::<Result<_, _>>()?;
        }

        Ok(policy)
    }

    /// EMQX 4 reads the columns by position, and lets the last matching row decide.
    pub(super) fn read_emqx4(&mut self, result: &Rows) -> Result<(), LoginError> {
        for row in rows(result) {
            if row.width() != 6 {
                return Err(row.missing("allow, ipaddr, username, clientid, access, topic"));
            }

            let [allow, address, username, client_id, access, topic] = std::array::from_fn(|position| row.at(position));
            let is_for_all = username == "$all";
            let differs = |wanted: &str, value: &str| !wanted.is_empty() && wanted != value;
            if !is_for_all && (differs(username, self.topics.username) || differs(client_id, self.topics.client_id)) {
                continue;
            }

            let effect = match allow {
                "1" | "t" => Effect::Allow,
                "0" | "f" => Effect::Deny,
                other => return Err(invalid("allow", other)),
            };

            let actions = match access {
                "1" => SUBSCRIBE,
                "2" => PUBLISH,
                "3" => BOTH,
                other => {
                    skip_if_allowing(effect, invalid("access", other))?;
                    continue;
                }
            };

            let ip = (!is_for_all && !address.is_empty()).then(|| address.to_owned());
            self.add(Policy { ip, ..rule(effect, actions) }, self.topics.with_variables(topic, ""))?;
        }

        self.rules.reverse();
        Ok(())
    }

    pub(super) fn read_vernemq(&mut self, row: Row<'_>, mountpoint: &str) -> Result<(), LoginError> {
        for (column, actions) in [("publish_acl", PUBLISH), ("subscribe_acl", SUBSCRIBE)] {
            let entries: Vec<VernemqRule> = match row.required(column)?.trim() {
                "" | "null" | "{}" => Vec::new(),
                json => {
                    serde_json::from_str(json).map_err(|error| LoginError::Invalid(format!("{column}: {error}")))?
                }
            };

            for entry in entries {
                let modifier = parse_modifiers(entry.modifiers, actions, mountpoint)
                    .map_err(|error| LoginError::Invalid(format!("modifiers in {column}: {error}")))?;
                let mut policy = rule(Effect::Allow, actions);
                policy.qos.retain(|qos| entry.max_qos.is_none_or(|max| *qos <= max));

                if entry.allowed_retain == Some(false) {
                    policy.retain = RetainCondition::NotRetained;
                }

                let pattern = self.topics.with_variables(&entry.pattern, mountpoint);
                self.add(Entry { policy, payload_bytes_max: entry.max_payload_size, modifier }, pattern)?;
            }
        }

        Ok(())
    }

    /// Mosquitto delivers a message only if the client may both subscribe to it and read it.
    pub(super) fn read_go_auth(&mut self, results: [&Rows; 3]) -> Result<(), LoginError> {
        let topics = self.topics;
        let [read, write, subscribe] = results
            .map(|result| rows(result).map(|row| topics.with_variables(row.at(0), "")).collect::<BTreeSet<String>>());
        let mut receive = &read & &subscribe;
        let read = &read - &receive;

        let subscribe = &subscribe - &receive;
        if read.len() * subscribe.len() > INTERSECTIONS_MAX {
            return Err(LoginError::Invalid("too many topics have only one of read and subscribe access".to_owned()));
        }

        for one in &read {
            receive.extend(subscribe.iter().filter_map(|other| topics.intersection(one, other)));
        }

        for pattern in write.union(&receive) {
            let actions = match (write.contains(pattern), receive.contains(pattern)) {
                (true, true) => BOTH,
                (true, false) => PUBLISH,
                (false, _) => SUBSCRIBE,
            };
            self.add(rule(Effect::Allow, actions), pattern.clone())?;
        }

        Ok(())
    }

    fn add(&mut self, entry: impl Into<Entry>, pattern: String) -> Result<(), LoginError> {
        let mut entry: Entry = entry.into();
        let resource = match self.topics.resource(pattern, entry.policy.effect) {
            Ok(Some(resource)) => resource,
            Ok(None) => return Ok(()),
            Err(error) => return skip_if_allowing(entry.policy.effect, error),
        };
        self.topic_bytes += resource.len();

        if self.rules.len() >= RULES_MAX || self.topic_bytes > TOPIC_BYTES_MAX {
            return Err(LoginError::Invalid(format!(
                "a client can have {RULES_MAX} rules, with {TOPIC_BYTES_MAX} bytes of topics"
            )));
        }

        entry.policy.name = format!("acl[{}]", self.rules.len());
        entry.policy.resources = vec![resource];
        self.rules.push(entry);
        Ok(())
    }

    /// Subscriptions are checked again later, so the filters that modifiers produce need rules of their own.
    fn allow_replacements(&mut self) -> Result<(), LoginError> {
        let mut replacements: BTreeSet<(String, QoS)> = BTreeSet::new();
        for entry in &self.rules {
            if let Some(Modifier::Subscribe(filters)) = &entry.modifier {
                replacements.extend(filters.iter().cloned());
            }
        }

        for (filter, qos) in &replacements {
            let filter = split_shared(filter).map_or(filter.as_str(), |(_, filter)| filter);
            self.add(Policy { qos: (0..=*qos as u8).collect(), ..rule(Effect::Allow, SUBSCRIBE) }, filter.to_owned())?;
        }

        Ok(())
    }

    /// A client without rows gets an empty list, so that a forgotten row opens nothing.
    pub(super) fn compile(mut self, denies_unmatched: bool) -> Result<CredentialRules, LoginError> {
        self.allow_replacements()?;

        // `Topics::resource` has removed the rules that a client id with slashes must not fill.
        if self.topics.client_id.contains('/') {
            let allowing = self.rules.iter_mut().filter(|entry| entry.policy.effect == Effect::Allow);
            allowing.for_each(|entry| entry.policy.client_id = Some("${ClientId}".to_owned()));
        }

        if denies_unmatched {
            self.rules.push(Entry::from(Policy { name: "no_match".to_owned(), ..rule(Effect::Deny, BOTH) }));
        }

        if self.rules.iter().filter_map(|entry| entry.payload_bytes_max).collect::<BTreeSet<_>>().len()
            > PAYLOAD_LIMITS_MAX
        {
            return Err(LoginError::Invalid(format!("max_payload_size has more than {PAYLOAD_LIMITS_MAX} values")));
        }

        compile_by_size(self.rules)
    }
}

fn compile_policies(policies: &[Policy]) -> Result<CredentialRules, LoginError> {
    CredentialRules::compile(policies).map_err(|error| LoginError::Invalid(error.to_string()))
}

fn is_skipped(policy: &Policy) -> bool {
    compile_policies(slice::from_ref(policy)).is_err_and(|error| skip_if_allowing(policy.effect, error).is_ok())
}

fn compile_by_size(mut rules: Vec<Entry>) -> Result<CredentialRules, LoginError> {
    let compile = |rules: &[Entry]| compile_policies(&Vec::from_iter(rules.iter().map(|entry| entry.policy.clone())));
    let compiled = compile(&rules).or_else(|_| {
        rules.retain(|entry| !is_skipped(&entry.policy));
        compile(&rules)
    })?;

    let compiled = compiled.of_backend().with_modifiers(rules.iter().map(|entry| entry.modifier.clone()).collect());
    let Some(smallest) = rules.iter().filter_map(|entry| entry.payload_bytes_max).min() else { return Ok(compiled) };
    rules.retain(|entry| entry.payload_bytes_max != Some(smallest));
    Ok(compiled.with_rules_above(smallest, compile_by_size(rules)?))
}

/// One mistyped row, which may apply to all clients, must not lock them out. Skipping it grants nothing, unless it denies.
fn skip_if_allowing(effect: Effect, error: LoginError) -> Result<(), LoginError> {
    static WARNED_MINUTE: AtomicU64 = AtomicU64::new(0);
    let (Effect::Allow, LoginError::Invalid(why)) = (effect, &error) else { return Err(error) };
    let minute = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 60;
    if WARNED_MINUTE.swap(minute, Relaxed) != minute {
        tracing::warn!(error = ?why, "skipped an invalid allow rule from PostgreSQL");
    }
    Ok(())
}

fn rule(effect: Effect, actions: &[Action]) -> Policy {
    Policy { effect, actions: actions.to_vec(), ..Policy::default_policy() }
}

fn invalid(column: &str, value: &str) -> LoginError {
    LoginError::Invalid(format!("an ACL row has the invalid {column} {value:?}"))
}
