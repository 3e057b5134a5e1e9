//! Authorization policies for connect, publish and subscribe, in their stored and compiled forms.
//!
//! Rules are evaluated in order, and the first match decides. An *allow* rule must cover every topic that the request
//! can match; a *deny* rule matches if it overlaps any of them. So `home/+` does not allow a subscription to `home/#`,
//! and `home/secret` denies it. As in MQTT (4.7.2), a pattern that starts with a wildcard allows no topic that starts
//! with `$`.

mod block;
mod compiled;
mod confinement;
mod credentials;
mod forwarded_for;
mod index;
mod isolation;
mod modifier;
mod network;
mod point_to_point;
mod proposed;
mod request;
mod rule;
mod shadowing;
pub(crate) mod upgrade;

pub use block::{BLOCK_EXCLUDES_MAX, BlockKind, BlockRule, CompiledBlockRules};
pub use compiled::{AnonymousAccess, CompiledPolicies, DEFAULT_POLICY, DecidedBy, Decision, RESERVED_TOPICS};
pub use confinement::lifted_confinements;
pub use credentials::{AclClaim, CredentialRules};
pub use forwarded_for::client_address;
pub use modifier::{MessageChanges, Modifier};
pub use network::Network;
pub use point_to_point::{names_point_to_point, target_client};
pub use proposed::{ProposedPolicies, PublishProbe};
pub use request::AccessRequest;
pub use rollcall_expression::{CertificateFields, MOSQUITTO_VARIABLE_HINT, has_mosquitto_variable};
pub use shadowing::{UnreachablePolicy, unreachable_policies};
pub use upgrade::{KeptAccess, UNCONFINED_PREFIX};

use rollcall_expression::{PATTERN_BYTES_MAX, PatternError};
use serde::{Deserialize, Serialize};

const RESOURCES_MAX: usize = 100;
/// The `username` with which a policy selects the clients that presented no credentials.
pub const ANONYMOUS_CLIENTS: &str = "${Anonymous}";

/// An authorization rule, as written in `[[auth.bootstrap_policies]]` and in the management API.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    pub name: String,
    pub effect: Effect,
    /// The actions that the policy applies to. At least one is required.
    pub actions: Vec<Action>,
    /// Topic patterns for `pub` and `sub`; an empty list means every topic. `*` matches any characters and `+` one
    /// level. A last level of `#` or `*` matches the parent level and everything below it. Variables such as
    /// `${ClientId}`, `${Username}` and `${Certificate.Subject.CommonName}` take their values from the request. Ignored
    /// for `connect`.
    #[serde(default)]
    pub resources: Vec<String>,
    /// A client id pattern, such as `sensor*` or `${Username}-*`. `None` matches any client id.
    #[serde(default)]
    pub client_id: Option<String>,
    /// A user name pattern, or [`ANONYMOUS_CLIENTS`]. `None` matches any user.
    #[serde(default)]
    pub username: Option<String>,
    /// The client's IP address or CIDR block. `None` matches any address.
    #[serde(default)]
    pub ip: Option<String>,
    /// The QoS levels (0 to 2) of the publish or subscription. Ignored for `connect`.
    #[serde(default = "every_qos")]
    pub qos: Vec<u8>,
    /// The RETAIN flag of the publish. Ignored for `connect` and `sub`.
    #[serde(default)]
    pub retain: RetainCondition,
}

fn every_qos() -> Vec<u8> {
    vec![0, 1, 2]
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    Allow,
    #[default]
    Deny,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Connect,
    Pub,
    Sub,
}

/// Selects publishes by their RETAIN flag. It is serialized as 1, 2 or 3.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum RetainCondition {
    /// Matches only publishes with the RETAIN flag. Serialized as 1.
    Retained,
    /// Matches only publishes without the RETAIN flag. Serialized as 2.
    NotRetained,
    /// Matches publishes with or without the RETAIN flag. Serialized as 3.
    #[default]
    Both,
}

impl RetainCondition {
    fn matches(self, retain: bool) -> bool {
        match self {
            RetainCondition::Retained => retain,
            RetainCondition::NotRetained => !retain,
            RetainCondition::Both => true,
        }
    }
}

impl From<RetainCondition> for u8 {
    fn from(condition: RetainCondition) -> u8 {
        match condition {
            RetainCondition::Retained => 1,
            RetainCondition::NotRetained => 2,
            RetainCondition::Both => 3,
        }
    }
}

impl TryFrom<u8> for RetainCondition {
    type Error = PolicyError;

    fn try_from(number: u8) -> Result<Self, PolicyError> {
        match number {
            1 => Ok(RetainCondition::Retained),
            2 => Ok(RetainCondition::NotRetained),
            3 => Ok(RetainCondition::Both),
            _ => Err(PolicyError::InvalidRetain(number)),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PolicyError {
    #[error("the policy name must be 1 to {PATTERN_BYTES_MAX} bytes long")]
    InvalidName,
    #[error("a policy needs at least one action: connect, pub or sub")]
    NoAction,
    #[error("a policy can have at most {RESOURCES_MAX} resources")]
    TooManyResources,
    /// A pattern is empty or too long.
    #[error("a pattern must be 1 to {PATTERN_BYTES_MAX} bytes long")]
    PatternLength,
    #[error(
        "the pattern {0:?} has an unknown variable or invalid substring bounds; the variables are \
         ${{ClientId}}, ${{Username}} and ${{Certificate.Subject.…}}"
    )]
    UnknownVariable(String),
    #[error("in the resource {0:?}, + must be a whole level and # the whole last level")]
    MisplacedWildcard(String),
    #[error("{0:?} is neither an address nor a CIDR block")]
    InvalidAddress(String),
    #[error("qos must be 0, 1 or 2, not {0}")]
    InvalidQos(u8),
    /// The QoS list is empty, so the policy would match no message.
    #[error("qos must list at least one of 0, 1 and 2")]
    NoQos,
    #[error("each entry of an acl claim must list its topics")]
    NoTopic,
    #[error("a block rule can have at most {} excludes", block::BLOCK_EXCLUDES_MAX)]
    TooManyExcludes,
    #[error("retain must be 1 (retained only), 2 (not retained only) or 3 (both), not {0}")]
    InvalidRetain(u8),
}

impl From<PatternError> for PolicyError {
    fn from(error: PatternError) -> Self {
        match error {
            PatternError::Length => PolicyError::PatternLength,
            PatternError::UnknownVariable { pattern, .. } => PolicyError::UnknownVariable(pattern),
            PatternError::MisplacedWildcard { pattern, .. } => PolicyError::MisplacedWildcard(pattern),
        }
    }
}

impl Policy {
    /// Returns the policy that a cluster starts with if none is configured.
    ///
    /// Every user may connect, publish and subscribe, except that events, alerts and `$SYS/#` require the viewer
    /// role. It gives a viewer no other topic, and none to a client that an allow policy or an ACL confines. This
    /// special behavior applies only to this exact policy; a modified copy is an ordinary policy.
    #[must_use]
    pub fn default_policy() -> Self {
        Policy {
            name: DEFAULT_POLICY.to_owned(),
            effect: Effect::Allow,
            actions: vec![Action::Connect, Action::Pub, Action::Sub],
            resources: Vec::new(),
            client_id: None,
            username: None,
            ip: None,
            qos: every_qos(),
            retain: RetainCondition::Both,
        }
    }

    /// Returns the marker that ends a stored policy list. It has no name and matches nothing.
    ///
    /// Clusters bootstrapped before [`Policy::default_policy`] was stored have no marker, and their empty list implies
    /// that policy. The marker prevents every release from applying that default after an operator deletes all
    /// policies.
    #[must_use]
    pub fn end_of_list() -> Self {
        Policy { name: String::new(), effect: Effect::Deny, actions: Vec::new(), ..Policy::default_policy() }
    }

    /// Returns the policy list of a new cluster: the configured policies or the default policy, followed by the end
    /// marker.
    #[must_use]
    pub fn initial_list(configured: Vec<Policy>) -> Vec<Policy> {
        let mut list = if configured.is_empty() { vec![Policy::default_policy()] } else { configured };
        list.push(Policy::end_of_list());
        list
    }

    /// Returns true for [`Policy::end_of_list`], the only policy without a name and actions.
    pub(crate) fn is_end_marker(&self) -> bool {
        self.name.is_empty() && self.actions.is_empty()
    }

    /// Returns the resources, or `#` if there are none.
    fn topic_patterns(&self) -> impl Iterator<Item = &str> {
        self.resources.iter().map(String::as_str).chain(self.resources.is_empty().then_some("#"))
    }

    /// Validates the policy and returns the first error. The proposer must call this, because the state machine accepts
    /// any policy.
    pub fn validate(&self) -> Result<(), PolicyError> {
        rule::validate(self)
    }

    /// Returns true if the policy applies only to clients without credentials.
    #[must_use]
    pub fn is_for_anonymous_clients(&self) -> bool {
        self.username.as_deref() == Some(ANONYMOUS_CLIENTS)
    }

    /// Returns the first pattern that uses Mosquitto's `%u` or `%c`, which Rollcall matches literally. This is not part
    /// of [`Policy::validate`], because stored and configured policies must keep their meaning.
    #[must_use]
    pub fn pattern_with_mosquitto_variable(&self) -> Option<&str> {
        let patterns = self.resources.iter().chain(&self.client_id).chain(&self.username);
        patterns.map(String::as_str).find(|pattern| has_mosquitto_variable(pattern))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_pattern_is_reported_with_its_text() {
        let validate =
            |resource: &str| Policy { resources: vec![resource.into()], ..Policy::default_policy() }.validate();
        assert_eq!(validate(""), Err(PolicyError::PatternLength));
        assert_eq!(validate("a/${x}"), Err(PolicyError::UnknownVariable("a/${x}".into())));
        assert_eq!(validate("a+"), Err(PolicyError::MisplacedWildcard("a+".into())));
    }

    #[test]
    fn mosquitto_variables_are_found_but_percent_encoding_is_not() {
        for pattern in ["%u", "sensors/%u/#", "a/%c", "dev-%c-*", "%u%c"] {
            assert!(has_mosquitto_variable(pattern), "{pattern}");
        }
        for pattern in ["caf%c3%a9", "disk/%used", "100%", "u/c", "${Username}"] {
            assert!(!has_mosquitto_variable(pattern), "{pattern}");
        }
    }
}
