//! Alerts as lists and events show them. Times are Unix times in milliseconds.

use crate::{counts::Reading, definitions::AlertRule};
use rollcall_types::{ClientId, PartitionId};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// Includes the time, because a restored cluster repeats the numbers that were issued after the backup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AlertId {
    pub raised_at_ms: u64,
    pub partition: PartitionId,
    pub number: u64,
}

impl fmt::Display for AlertId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.raised_at_ms, self.partition, self.number)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Alert {
    pub id: AlertId,
    pub rule: Arc<AlertRule>,
    pub subject: AlertSubject,
    /// When the condition began, such as the disconnect or the last publish.
    pub since_ms: u64,
    pub muted: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AlertSubject {
    Device(ClientId),
    /// The whole fleet, with its counts when the alert last changed. `alerts.open` is the highest count so far.
    Fleet(Reading),
}

impl Alert {
    #[must_use]
    pub fn client_id(&self) -> Option<&ClientId> {
        match &self.subject {
            AlertSubject::Device(client_id) => Some(client_id),
            AlertSubject::Fleet(_) => None,
        }
    }
}

/// An alert was raised or cleared.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlertChange {
    pub alert: Alert,
    /// `None` if it was raised.
    pub cleared: Option<ClearReason>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClearReason {
    /// The condition no longer holds.
    Resolved,
    /// A silent device stayed offline.
    Disconnected,
    Retired,
    LeftFleet,
    RuleChanged,
    RuleDeleted,
}

impl ClearReason {
    /// Returns the stable name used in events.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ClearReason::Resolved => "resolved",
            ClearReason::Disconnected => "disconnected",
            ClearReason::Retired => "retired",
            ClearReason::LeftFleet => "left_fleet",
            ClearReason::RuleChanged => "rule_changed",
            ClearReason::RuleDeleted => "rule_deleted",
        }
    }
}
