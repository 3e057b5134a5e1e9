//! Alarms: conditions that a node has detected and that an operator should know about.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// The condition behind an alarm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AlarmKind {
    Starting,
    Joining,
    /// The node is drained, leaving or stopping, or waits for a restore.
    Paused,
    LoggingFailed,
    StorageFailed,
    ReplicaFailed,
    InvariantViolated,
    ReplicaBehind,
    NoLeader,
    NoQuorum,
    NoLease,
    ListenerClosed,
    NoQuotaShare,
    NodeDown,
    /// A Raft group has lost its majority.
    GroupUnavailable,
    NodeCrashed,
    /// The leader has retired the node that the subject names, because its lease expired.
    NodeLost,
    LeasePaused,
    LeaseLost,
    LinkRelayed,
    QueriesFailing,
    PresenceMismatch,
    ConnectsRejected,
    MessagesDropping,
    SinkFilling,
    DiskSlow,
    BackupOld,
    LimitReached,
    /// The node is short of the resource that the subject names.
    Overloaded,
    QueueFilling,
    InboxGroupFilling,
    QueueDropping,
    SinkLagging,
    SinkFailing,
    SinkDeadLetters,
    SinkFull,
    SourceFailing,
    SourceDropping,
    SourceDeadLetters,
    /// The node that the subject names cannot reach a target, so another node leads its inbox groups.
    EgressLost,
    RuleFailing,
    EventExportStalled,
    DiskAlmostFull,
    CertificateExpiring,
    LoginsFailing,
    /// The node refuses a join, because its settings could then bootstrap a second cluster.
    SecondClusterRisk,
    MessagesLost,
    RetainedFilling,
    IdentitiesFilling,
    SinkDiscardingValues,
    StatusTableDiverged,
    RevocationListStale,
    /// A file that the node reloads is unreadable, or its users or peers would reject it.
    FileUnusable,
}

impl AlarmKind {
    pub const ALL: [AlarmKind; 53] = [
        AlarmKind::Starting,
        AlarmKind::Joining,
        AlarmKind::Paused,
        AlarmKind::LoggingFailed,
        AlarmKind::StorageFailed,
        AlarmKind::ReplicaFailed,
        AlarmKind::InvariantViolated,
        AlarmKind::ReplicaBehind,
        AlarmKind::NoLeader,
        AlarmKind::NoQuorum,
        AlarmKind::NoLease,
        AlarmKind::ListenerClosed,
        AlarmKind::NoQuotaShare,
        AlarmKind::NodeDown,
        AlarmKind::GroupUnavailable,
        AlarmKind::NodeCrashed,
        AlarmKind::NodeLost,
        AlarmKind::LeasePaused,
        AlarmKind::LeaseLost,
        AlarmKind::LinkRelayed,
        AlarmKind::QueriesFailing,
        AlarmKind::PresenceMismatch,
        AlarmKind::ConnectsRejected,
        AlarmKind::MessagesDropping,
        AlarmKind::SinkFilling,
        AlarmKind::DiskSlow,
        AlarmKind::BackupOld,
        AlarmKind::LimitReached,
        AlarmKind::Overloaded,
        AlarmKind::QueueFilling,
        AlarmKind::InboxGroupFilling,
        AlarmKind::QueueDropping,
        AlarmKind::SinkLagging,
        AlarmKind::SinkFailing,
        AlarmKind::SinkDeadLetters,
        AlarmKind::SinkFull,
        AlarmKind::SourceFailing,
        AlarmKind::SourceDropping,
        AlarmKind::SourceDeadLetters,
        AlarmKind::EgressLost,
        AlarmKind::RuleFailing,
        AlarmKind::EventExportStalled,
        AlarmKind::DiskAlmostFull,
        AlarmKind::CertificateExpiring,
        AlarmKind::LoginsFailing,
        AlarmKind::SecondClusterRisk,
        AlarmKind::MessagesLost,
        AlarmKind::RetainedFilling,
        AlarmKind::IdentitiesFilling,
        AlarmKind::SinkDiscardingValues,
        AlarmKind::StatusTableDiverged,
        AlarmKind::RevocationListStale,
        AlarmKind::FileUnusable,
    ];

    /// Returns the stable name used in the API, events and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AlarmKind::Starting => "starting",
            AlarmKind::Joining => "joining",
            AlarmKind::Paused => "paused",
            AlarmKind::LoggingFailed => "logging_failed",
            AlarmKind::StorageFailed => "storage_failed",
            AlarmKind::ReplicaFailed => "replica_failed",
            AlarmKind::InvariantViolated => "invariant_violated",
            AlarmKind::ReplicaBehind => "replica_behind",
            AlarmKind::NoLeader => "no_leader",
            AlarmKind::NoQuorum => "no_quorum",
            AlarmKind::NoLease => "no_lease",
            AlarmKind::ListenerClosed => "listener_closed",
            AlarmKind::NoQuotaShare => "no_quota_share",
            AlarmKind::NodeDown => "node_down",
            AlarmKind::GroupUnavailable => "group_unavailable",
            AlarmKind::NodeCrashed => "node_crashed",
            AlarmKind::NodeLost => "node_lost",
            AlarmKind::LeasePaused => "lease_paused",
            AlarmKind::LeaseLost => "lease_lost",
            AlarmKind::LinkRelayed => "link_relayed",
            AlarmKind::QueriesFailing => "queries_failing",
            AlarmKind::PresenceMismatch => "presence_mismatch",
            AlarmKind::ConnectsRejected => "connects_rejected",
            AlarmKind::MessagesDropping => "messages_dropping",
            AlarmKind::SinkFilling => "sink_filling",
            AlarmKind::DiskSlow => "disk_slow",
            AlarmKind::BackupOld => "backup_old",
            AlarmKind::LimitReached => "limit_reached",
            AlarmKind::Overloaded => "overloaded",
            AlarmKind::QueueFilling => "queue_filling",
            AlarmKind::InboxGroupFilling => "inbox_group_filling",
            AlarmKind::QueueDropping => "queue_dropping",
            AlarmKind::SinkLagging => "sink_lagging",
            AlarmKind::SinkFailing => "sink_failing",
            AlarmKind::SinkDeadLetters => "sink_dead_letters",
            AlarmKind::SinkFull => "sink_full",
            AlarmKind::SourceFailing => "source_failing",
            AlarmKind::SourceDropping => "source_dropping",
            AlarmKind::SourceDeadLetters => "source_dead_letters",
            AlarmKind::EgressLost => "egress_lost",
            AlarmKind::RuleFailing => "rule_failing",
            AlarmKind::EventExportStalled => "event_export_stalled",
            AlarmKind::DiskAlmostFull => "disk_almost_full",
            AlarmKind::CertificateExpiring => "certificate_expiring",
            AlarmKind::LoginsFailing => "logins_failing",
            AlarmKind::SecondClusterRisk => "second_cluster_risk",
            AlarmKind::MessagesLost => "messages_lost",
            AlarmKind::RetainedFilling => "retained_filling",
            AlarmKind::IdentitiesFilling => "identities_filling",
            AlarmKind::SinkDiscardingValues => "sink_discarding_values",
            AlarmKind::StatusTableDiverged => "status_table_diverged",
            AlarmKind::RevocationListStale => "revocation_list_stale",
            AlarmKind::FileUnusable => "file_unusable",
        }
    }

    /// Returns true if the alarm is a reason for `/readyz` to fail.
    #[must_use]
    pub fn makes_node_unready(self) -> bool {
        use AlarmKind as K;

        !matches!(
            self,
            K::NodeDown
                | K::GroupUnavailable
                | K::NodeCrashed
                | K::NodeLost
                | K::LeasePaused
                | K::LeaseLost
                | K::LinkRelayed
                | K::QueriesFailing
                | K::PresenceMismatch
                | K::ConnectsRejected
                | K::MessagesDropping
                | K::SinkFilling
                | K::DiskSlow
                | K::BackupOld
                | K::LimitReached
                | K::Overloaded
                | K::QueueFilling
                | K::InboxGroupFilling
                | K::QueueDropping
                | K::LoginsFailing
                | K::SecondClusterRisk
                | K::SinkLagging
                | K::SinkFailing
                | K::SinkDeadLetters
                | K::SinkFull
                | K::SourceFailing
                | K::SourceDropping
                | K::SourceDeadLetters
                | K::EgressLost
                | K::RuleFailing
                | K::EventExportStalled
                | K::DiskAlmostFull
                | K::CertificateExpiring
                | K::FileUnusable
                | K::RevocationListStale
                | K::MessagesLost
                | K::RetainedFilling
                | K::IdentitiesFilling
                | K::SinkDiscardingValues
                | K::StatusTableDiverged
        )
    }

    /// Returns true if the alarm is about the cluster, so that every node detects the same one.
    #[must_use]
    pub fn is_cluster_wide(self) -> bool {
        use AlarmKind as K;

        matches!(
            self,
            K::NodeDown
                | K::GroupUnavailable
                | K::RevocationListStale
                | K::NodeLost
                | K::BackupOld
                | K::SinkFilling
                | K::SinkLagging
                | K::SinkFailing
                | K::SinkDeadLetters
                | K::SinkFull
                | K::SourceFailing
                | K::SourceDropping
                | K::SourceDeadLetters
                | K::SinkDiscardingValues
                | K::StatusTableDiverged
        )
    }

    /// Returns true for an event that is recorded once it has happened, and is never listed as active.
    #[must_use]
    pub fn is_incident(self) -> bool {
        matches!(self, AlarmKind::NodeCrashed | AlarmKind::NodeLost | AlarmKind::LeasePaused | AlarmKind::LeaseLost)
    }

    #[must_use]
    pub fn severity(self) -> &'static str {
        match self {
            AlarmKind::Starting | AlarmKind::Joining | AlarmKind::Paused | AlarmKind::NodeLost => "info",
            kind if kind.makes_node_unready() => "critical",
            AlarmKind::NodeDown
            | AlarmKind::GroupUnavailable
            | AlarmKind::QueriesFailing
            | AlarmKind::PresenceMismatch => "critical",
            _ => "warning",
        }
    }
}

/// A condition that holds now. Its kind and subject identify it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// The sink, source, rule, partition, limit, node or certificate concerned; empty if the kind says it all.
    pub subject: String,
    pub message: String,
}

impl Alarm {
    pub fn new(kind: AlarmKind, message: impl Into<String>) -> Self {
        Alarm::about(kind, "", message)
    }

    pub fn about(kind: AlarmKind, subject: impl Into<String>, message: impl Into<String>) -> Self {
        Alarm { kind, subject: subject.into(), message: message.into() }
    }
}

/// An alarm as the API and the events show it. Nodes exchange it as JSON, so a newer release may add fields and names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActiveAlarm {
    pub name: String,
    pub subject: String,
    /// `None` for an alarm about the cluster.
    pub node: Option<String>,
    pub severity: String,
    pub not_ready: bool,
    pub message: String,
    /// When the condition was first seen, as Unix time in milliseconds.
    pub since: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterAlarms {
    /// Oldest first.
    pub alarms: Vec<ActiveAlarm>,
    /// The names of the members that did not respond.
    pub unanswered: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmState {
    Active,
    Cleared,
    /// The node that reported the alarm stopped, or does not respond.
    Interrupted,
}

/// One occurrence of an alarm. Nodes store it as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlarmRecord {
    pub alarm: ActiveAlarm,
    pub state: AlarmState,
    /// When the condition was last seen, as Unix time in milliseconds; `None` while it is active.
    pub until: Option<u64>,
}

#[async_trait]
pub trait Alarms: Send + Sync + 'static {
    /// Asks all members for their active alarms.
    async fn list(&self) -> ClusterAlarms;

    /// Returns the alarms of the last 30 days, newest first, including those of nodes that are gone.
    async fn history(&self) -> Vec<AlarmRecord>;
}
