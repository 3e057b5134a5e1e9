//! Block rules, which reject matching clients regardless of policies until the rule expires.

use super::network::Network;
use super::{PATTERN_BYTES_MAX, PolicyError};
use rollcall_expression::{ClientInfo, TextPattern};
use rollcall_types::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub const BLOCK_EXCLUDES_MAX: usize = 10;

/// A block rule. In client id and user name patterns, `*` matches any characters and `?` matches one character.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct BlockRule {
    pub name: String,
    /// The client attribute that `include` and `excludes` are matched against.
    pub kind: BlockKind,
    /// The clients to block: a pattern, an IP address or a CIDR block.
    pub include: String,
    /// Patterns or addresses of clients that are not blocked even if they match `include`.
    pub excludes: Vec<String>,
    /// The time at which the rule stops applying and is deleted. `None` means that it never expires.
    pub expires_at: Option<WallTime>,
    /// A free-text description.
    pub remark: String,
}

/// The client attribute that a block rule matches.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockKind {
    ClientId,
    Username,
    Address,
}

impl BlockKind {
    /// Returns the name used in the management API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            BlockKind::ClientId => "client_id",
            BlockKind::Username => "username",
            BlockKind::Address => "address",
        }
    }
}

impl BlockRule {
    /// Validates the rule and returns the first error. The proposer must call this, because the state machine accepts
    /// any rule.
    pub fn validate(&self) -> Result<(), PolicyError> {
        if self.name.is_empty() || self.name.len() > PATTERN_BYTES_MAX || self.remark.len() > PATTERN_BYTES_MAX {
            return Err(PolicyError::InvalidName);
        }
        CompiledBlockRule::compile(self).map(|_| ())
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CompiledBlockRules {
    /// The compiled block rules, in one list per [`BlockKind`].
    rules: [Vec<CompiledBlockRule>; 3],
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct CompiledBlockRule {
    name: Box<str>,
    include: Matcher,
    excludes: Vec<Matcher>,
    deadline: Option<ClusterTime>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Matcher {
    Pattern(TextPattern),
    Network(Network),
    /// Matches every client. It replaces a stored pattern that this release cannot parse, so that the rule fails
    /// closed.
    MatchAll,
}

impl CompiledBlockRules {
    /// Compiles rules that apply regardless of their end.
    #[must_use]
    pub fn new<'r>(rules: impl IntoIterator<Item = &'r BlockRule>) -> Self {
        Self::with_deadlines(rules, |_| None)
    }

    /// Compiles the rules. A rule that fails to compile was stored by another release. Its intended targets are
    /// unknown, so it blocks every client.
    #[must_use]
    pub fn with_deadlines<'r>(
        rules: impl IntoIterator<Item = &'r BlockRule>,
        deadline_of: impl Fn(&BlockRule) -> Option<ClusterTime>,
    ) -> Self {
        let mut compiled = CompiledBlockRules::default();
        for rule in rules {
            let ready = CompiledBlockRule::compile(rule).unwrap_or_else(|_| CompiledBlockRule {
                name: rule.name.as_str().into(),
                include: Matcher::MatchAll,
                excludes: Vec::new(),
                deadline: None,
            });
            compiled.rules[rule.kind as usize].push(CompiledBlockRule { deadline: deadline_of(rule), ..ready });
        }

        compiled
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.iter().all(Vec::is_empty)
    }

    /// Returns the name of the rule that blocks this client at `now`, if any. Does not allocate.
    #[must_use]
    pub fn find_blocking_rule(
        &self,
        client_id: Option<&str>,
        username: &str,
        ip: IpAddr,
        now: ClusterTime,
    ) -> Option<&str> {
        let [of_clients, of_users, of_addresses] = &self.rules;
        let by_client = client_id.and_then(|id| of_clients.iter().find(|rule| rule.blocks_text(id, now)));
        let by_user = || of_users.iter().find(|rule| rule.blocks_text(username, now));
        let by_address = || of_addresses.iter().find(|rule| rule.blocks_address(ip, now));
        by_client.or_else(by_user).or_else(by_address).map(|rule| &*rule.name)
    }
}

impl CompiledBlockRule {
    fn compile(rule: &BlockRule) -> Result<Self, PolicyError> {
        if rule.excludes.len() > BLOCK_EXCLUDES_MAX {
            return Err(PolicyError::TooManyExcludes);
        }

        let matcher = |text: &String| match rule.kind {
            BlockKind::ClientId | BlockKind::Username => Ok(Matcher::Pattern(TextPattern::glob(text)?)),
            BlockKind::Address => Network::parse(text).map(Matcher::Network),
        };

        Ok(CompiledBlockRule {
            name: rule.name.as_str().into(),
            include: matcher(&rule.include)?,
            excludes: rule.excludes.iter().map(matcher).collect::<Result<_, _>>()?,
            deadline: None,
        })
    }

    fn is_expired(&self, now: ClusterTime) -> bool {
        self.deadline.is_some_and(|at| now >= at)
    }

    fn blocks_text(&self, text: &str, now: ClusterTime) -> bool {
        let matches = |matcher: &Matcher| match matcher {
            Matcher::Pattern(pattern) => {
                pattern.matches(text, ClientInfo { client_id: "", username: "", certificate: None })
            }
            Matcher::Network(_) => false,
            Matcher::MatchAll => true,
        };

        !self.is_expired(now) && matches(&self.include) && !self.excludes.iter().any(matches)
    }

    fn blocks_address(&self, ip: IpAddr, now: ClusterTime) -> bool {
        let matches = |matcher: &Matcher| match matcher {
            Matcher::Network(network) => network.contains(ip),
            Matcher::Pattern(_) => false,
            Matcher::MatchAll => true,
        };
        !self.is_expired(now) && matches(&self.include) && !self.excludes.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn rule(name: &str, kind: BlockKind, include: &str, excludes: &[&str], expires_at: Option<u64>) -> BlockRule {
        BlockRule {
            name: name.to_owned(),
            kind,
            include: include.to_owned(),
            excludes: excludes.iter().map(|text| (*text).to_owned()).collect(),
            expires_at: expires_at.map(WallTime::from_unix_ms),
            remark: String::new(),
        }
    }

    #[test]
    fn a_block_rule_applies_to_matching_clients_until_it_expires() {
        let rules = [
            rule("ids", BlockKind::ClientId, "bad?-*", &["bad1-good*"], None),
            rule("users", BlockKind::Username, "mallory", &[], Some(1_000)),
            rule("net", BlockKind::Address, "192.0.2.0/24", &["192.0.2.9"], None),
        ];

        let compiled = CompiledBlockRules::with_deadlines(&rules, |rule| Some(ClusterTime(rule.expires_at?.unix_ms())));
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let there = |last| IpAddr::V4(Ipv4Addr::new(192, 0, 2, last));
        for (client_id, username, ip, at, expected) in [
            (Some("bad1-x"), "u", here, 0, Some("ids")),
            (Some("badü-x"), "u", here, 0, Some("ids")),
            (Some("bad-x"), "u", here, 0, None),
            (Some("bad12-x"), "u", here, 0, None),
            (Some("bad1-good7"), "u", here, 0, None),
            (None, "mallory", here, 999, Some("users")),
            (None, "mallory", here, 1_000, None),
            (None, "mallory2", here, 0, None),
            (Some("c"), "u", there(1), 0, Some("net")),
            (Some("c"), "u", there(9), 0, None),
            (None, "", here, 0, None),
        ] {
            let blocking = compiled.find_blocking_rule(client_id, username, ip, ClusterTime(at));
            assert_eq!(blocking, expected, "{client_id:?} {username} {ip} {at}");
        }
    }

    #[test]
    fn block_rules_treat_variables_as_text_and_fail_closed() {
        let literal = CompiledBlockRules::new(&[rule("v", BlockKind::ClientId, "${ClientId}", &[], None)]);
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        assert_eq!(literal.find_blocking_rule(Some("c"), "", here, ClusterTime(0)), None);
        assert_eq!(literal.find_blocking_rule(Some("${ClientId}"), "", here, ClusterTime(0)), Some("v"));

        let unreadable = rule("u", BlockKind::Address, "nowhere", &[], None);
        assert!(unreadable.validate().is_err());

        let unreadable = CompiledBlockRules::new(&[unreadable]);
        assert_eq!(unreadable.find_blocking_rule(None, "", here, ClusterTime(0)), Some("u"));
    }
}
