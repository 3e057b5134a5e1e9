//! The fleets, alert rules and mutes that operators define, and their limits.

use crate::{
    counts::{AlertCounts, FleetCounts},
    flag::ExtendedFlag,
};
use rollcall_expression::{ClientInfo, PatternError, TextPattern};
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};

/// Each device has one bit per fleet.
pub const FLEETS_MAX: usize = 128;
pub const RULES_MAX: usize = 512;
pub const MUTES_MAX: usize = 256;
/// The maximum size of all patterns and properties of a selector. One log entry holds all definitions.
pub const SELECTOR_BYTES_MAX: usize = 4096;
/// A device stores up to this many times of disconnects.
pub const FLAPPING_COUNT_MAX: u32 = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Definitions {
    /// Increases with every change.
    pub revision: u64,
    pub fleets: Vec<Fleet>,
    /// A rule whose fleet does not exist is ignored.
    pub rules: Vec<AlertRule>,
    pub mutes: Vec<Mute>,
}

impl Definitions {
    #[must_use]
    pub fn fleet(&self, name: &str) -> Option<&Fleet> {
        self.fleets.iter().find(|fleet| fleet.name == name)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fleet {
    pub name: String,
    pub selector: Selector,
}

/// A member matches one of the client id patterns, one of the user patterns, and all properties. An empty list places
/// no restriction.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Selector {
    pub client_ids: Vec<Pattern>,
    pub users: Vec<Pattern>,
    /// Exact names and values of identity properties.
    pub properties: Vec<(String, String)>,
}

impl Selector {
    /// Ignores the properties. A device that has never connected has a user only if its identity names one.
    #[must_use]
    pub fn matches_client(&self, client_id: &str, user: Option<&str>) -> bool {
        let any = |patterns: &[Pattern], text: &str| patterns.iter().any(|pattern| pattern.matches(text));
        (self.client_ids.is_empty() || any(&self.client_ids, client_id))
            && (self.users.is_empty() || user.is_some_and(|user| any(&self.users, user)))
    }

    #[must_use]
    pub fn matches(&self, client_id: &ClientId, user: Option<&str>, properties: Option<&[(String, String)]>) -> bool {
        self.properties.iter().all(|wanted| properties.unwrap_or_default().contains(wanted))
            && self.matches_client(client_id.as_str(), user)
    }

    pub(crate) fn terms(&self) -> usize {
        self.client_ids.len() + self.users.len() + self.properties.len()
    }
}

/// A pattern in which `*` matches any characters and `?` one character.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern {
    text: String,
    compiled: TextPattern,
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        Ok(Pattern { text: text.to_owned(), compiled: TextPattern::glob(text)? })
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.compiled.matches(text, ClientInfo { client_id: "", username: "", certificate: None })
    }
}

impl TryFrom<String> for Pattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        Pattern::parse(&text)
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> String {
        pattern.text
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredRule", into = "StoredRule")]
pub struct AlertRule {
    pub name: String,
    pub fleet: String,
    pub condition: AlertCondition,
    /// Emits one alert for the fleet while any device has one, instead of an alert per device.
    pub group: bool,
    pub options: RuleOptions,
}

/// The settings of a rule that need format 10.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RuleOptions {
    /// Emits alerts for each value of this label, instead of for each device or for the fleet.
    pub group_by: Option<String>,
    /// Counts the devices that have never connected as offline.
    pub include_never_connected: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredRule {
    name: String,
    fleet: String,
    condition: AlertCondition,
    group: ExtendedFlag<RuleOptions>,
}

impl From<AlertRule> for StoredRule {
    fn from(AlertRule { name, fleet, condition, group, options }: AlertRule) -> Self {
        let options = (options != RuleOptions::default()).then_some(options);
        StoredRule { name, fleet, condition, group: ExtendedFlag::new(group, options) }
    }
}

impl From<StoredRule> for AlertRule {
    fn from(StoredRule { name, fleet, condition, group }: StoredRule) -> Self {
        let (group, options) = group.into_parts();
        AlertRule { name, fleet, condition, group, options: options.unwrap_or_default() }
    }
}

impl AlertRule {
    /// Returns true if the rule depends on the devices of all partitions.
    #[must_use]
    pub fn is_fleet_wide(&self) -> bool {
        self.group || self.options.group_by.is_some() || matches!(self.condition, AlertCondition::OnlineShare { .. })
    }

    pub(crate) fn differs_only_in_threshold(&self, other: &AlertRule) -> bool {
        self.name == other.name
            && self.condition != other.condition
            && self.condition.name() == other.condition.name()
            && *self == AlertRule { condition: self.condition, ..other.clone() }
    }

    /// Returns how many of these devices the rule covers.
    #[must_use]
    pub fn covered(&self, devices: FleetCounts) -> u64 {
        if self.options.include_never_connected { devices.total() } else { devices.online + devices.offline }
    }

    /// Returns how many of these devices are offline or, for a rule about something else, have an alert.
    pub(crate) fn affected(&self, devices: FleetCounts, alerts: AlertCounts) -> u64 {
        if self.condition.is_about_offline_devices() { self.covered(devices) - devices.online } else { alerts.open }
    }

    pub(crate) fn is_share_below(&self, devices: FleetCounts, basis_points: u16) -> bool {
        devices.online * 10_000 < self.covered(devices) * u64::from(basis_points)
    }
}

/// Durations are at least one second. A basis point is a hundredth of a percent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AlertCondition {
    Offline { for_s: u32 },
    Silent { for_s: u32 },
    Flapping { count: u32, window_s: u32 },
    OnlineShare { below_basis_points: u16, for_s: u32 },
}

impl AlertCondition {
    /// Returns the stable name used in events, metrics and JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AlertCondition::Offline { .. } => "offline",
            AlertCondition::Silent { .. } => "silent",
            AlertCondition::Flapping { .. } => "flapping",
            AlertCondition::OnlineShare { .. } => "online_share",
        }
    }

    #[must_use]
    pub fn is_about_offline_devices(self) -> bool {
        matches!(self, AlertCondition::Offline { .. } | AlertCondition::OnlineShare { .. })
    }

    pub(crate) fn duration_ms(self) -> u64 {
        let (AlertCondition::Offline { for_s: seconds }
        | AlertCondition::Silent { for_s: seconds }
        | AlertCondition::Flapping { window_s: seconds, .. }
        | AlertCondition::OnlineShare { for_s: seconds, .. }) = self;
        u64::from(seconds) * 1000
    }
}

/// Mutes the alerts of a fleet that match all fields that are set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Mute {
    pub fleet: String,
    pub rule: Option<String>,
    pub client_id: Option<String>,
    pub client_id_pattern: Option<Pattern>,
    /// Unix time in milliseconds. From format 9 on, a partition gets only the current mutes, without their ends.
    pub until_ms: Option<u64>,
    /// The tag of the resource, for which the cluster group knows the deadline. It is 0 in a partition.
    #[serde(skip)]
    pub tag: u64,
}

impl Mute {
    pub(crate) fn covers(&self, rule: &AlertRule, device: Option<&ClientId>) -> bool {
        let device = device.map(ClientId::as_str);
        self.fleet == rule.fleet
            && self.rule.as_ref().is_none_or(|name| *name == rule.name)
            && self.client_id.as_deref().is_none_or(|id| device == Some(id))
            && self.client_id_pattern.as_ref().is_none_or(|pattern| device.is_some_and(|id| pattern.matches(id)))
    }

    pub(crate) fn has_ended(&self, unix_ms: u64) -> bool {
        self.until_ms.is_some_and(|until| until <= unix_ms)
    }
}
