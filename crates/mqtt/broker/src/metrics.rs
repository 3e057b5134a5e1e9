//! The broker's metrics: names, descriptions and cached handles.
//!
//! `rollcall_connections` counts all open sockets, `rollcall_connections_pending` counts those that have not received a
//! CONNACK, and `rollcall_sessions_online` counts the connections that hold a claim.

use crate::batch::{self, MessageCounts};
use crate::topic_counters::TopicCounters;
use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};
use rollcall_contracts::{Admission, Loss, LossLedger, LossReason};
use rollcall_types::{DisconnectReason, Message, QoS};
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

const CONNECTIONS: &str = "rollcall_connections";
const CONNECTIONS_PENDING: &str = "rollcall_connections_pending";
const SESSIONS_ONLINE: &str = "rollcall_sessions_online";
const CONNECTS: &str = "rollcall_connects_total";
const DISCONNECTS: &str = "rollcall_disconnects_total";
const MESSAGES_RECEIVED: &str = "rollcall_messages_received_total";
const MESSAGES_SENT: &str = "rollcall_messages_sent_total";
const MESSAGES_DROPPED: &str = "rollcall_messages_dropped_total";
const MESSAGES_ENHANCED: &str = "rollcall_messages_enhanced_total";
const AUTO_SUBSCRIPTIONS: &str = "rollcall_auto_subscriptions_total";
const ACKNOWLEDGEMENTS_DELAYED: &str = "rollcall_acknowledgements_delayed_total";
const SESSIONS_STUCK: &str = "rollcall_sessions_stuck_total";
const LOOKUPS: &str = "rollcall_route_lookups_total";
const WATCHED_CLIENTS: &str = "rollcall_route_watches";
const SUBSCRIPTIONS: &str = "rollcall_subscriptions";
/// Counts hits of per-client limits, labelled with the limit's key. The `admission` crate counts instance limits.
const QUOTA_LIMITED: &str = "rollcall_quota_limited_total";
const PRESENCE_MISMATCH: &str = "rollcall_presence_mismatch";

/// Registers the descriptions of the broker's metrics with the installed recorder.
pub fn describe_metrics() {
    describe_gauge!(CONNECTIONS, Unit::Count, "open sockets of clients, before and after CONNACK");
    describe_gauge!(CONNECTIONS_PENDING, Unit::Count, "open sockets of clients before CONNACK");
    describe_gauge!(SESSIONS_ONLINE, Unit::Count, "claims held by a connection of this node");
    describe_counter!(CONNECTS, Unit::Count, "CONNECTs by result");
    describe_counter!(DISCONNECTS, Unit::Count, "connections that held a claim and ended, by reason");
    describe_counter!(MESSAGES_RECEIVED, Unit::Count, "messages received from clients, by QoS");

    describe_counter!(MESSAGES_SENT, Unit::Count, "messages queued to be sent to clients, by QoS");
    describe_counter!(MESSAGES_DROPPED, Unit::Count, "messages dropped, by reason");
    describe_counter!(MESSAGES_ENHANCED, Unit::Count, "messages and wills that an enhancement rule matched");
    describe_counter!(LOOKUPS, Unit::Count, "client lookups for pattern routes, by result: ok or failed");
    describe_gauge!(WATCHED_CLIENTS, Unit::Count, "clients whose location this node caches for pattern routes");
    rollcall_export::describe_metrics();

    crate::order_timeouts::describe_metric();
    describe_counter!(AUTO_SUBSCRIPTIONS, Unit::Count, "subscriptions from auto-subscription rules, by result");
    describe_counter!(
        ACKNOWLEDGEMENTS_DELAYED,
        Unit::Count,
        "publishes whose acknowledgement waited for a slow consumer of this node"
    );

    describe_counter!(
        SESSIONS_STUCK,
        Unit::Count,
        "times that backpressure was lifted because a slow consumer made no progress"
    );

    describe_counter!(QUOTA_LIMITED, Unit::Count, "requests rejected or capped by a limit, by kind of limit");
    describe_gauge!(
        SUBSCRIPTIONS,
        Unit::Count,
        "subscriptions of this node's sessions, and of offline sessions in the inbox groups that it leads"
    );

    describe_gauge!(
        "rollcall_shared_lag",
        Unit::Count,
        "messages that members of shared subscriptions have not acknowledged; an inbox counts at its group's leader"
    );

    describe_gauge!(
        "rollcall_shared_group_lag",
        Unit::Count,
        "the same as rollcall_shared_lag by group, for the first hundred groups since the start"
    );

    describe_gauge!(
        PRESENCE_MISMATCH,
        Unit::Count,
        "sockets without a record plus records without a socket on this node"
    );
}

/// Why a message was dropped that was not acknowledged, or not meant for a persistent session or a sink. Any other
/// message needs [`Metrics::record_loss`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DropReason {
    QueueFull,
    /// The message has QoS 0 and the client is offline.
    ClientOffline,
    /// The instance quota is exceeded, or this node has no quota grant.
    OverQuota,
    /// The publisher lacks permission for the topic.
    NotAuthorized,
    /// The subscriber lacks permission for the topic, under `auth.filter_at_delivery`.
    Filtered,
    /// The recipient of a point-to-point message is not connected.
    NoReceiver,
    /// The retained store could not store the message, or could not be read for a new subscription.
    RetainedUnavailable,
    /// The message was not retained because a limit is reached.
    RetainedLimit,
    /// No member of the shared subscription could accept the message.
    NoMember,
    /// The publisher's connection ended while the message waited, or its will or next connection overtook it.
    PublisherGone,
}

/// Cached handles of the frequently updated metrics.
pub(crate) struct Metrics {
    pub(crate) connections: Gauge,
    pub(crate) connections_pending: Gauge,
    pub(crate) sessions_online: Gauge,
    pub(crate) subscriptions: Gauge,
    pub(crate) mismatch: Gauge,
    pub(crate) connects_accepted: Counter,
    pub(crate) acknowledgements_delayed: Counter,
    pub(crate) sessions_stuck: Counter,
    pub(crate) messages_enhanced: Counter,
    sent: [Counter; 3],
    received: [Counter; 3],
    inflight_limited: Counter,
    pub(crate) queue_memory_limited: Counter,
    queue_full: Counter,
    client_offline: Counter,
    over_quota: Counter,
    not_authorized: Counter,
    filtered: Counter,
    no_receiver: Counter,
    retained_unavailable: Counter,
    retained_limit: Counter,
    no_member: Counter,
    publisher_gone: Counter,
    /// Totals for `$SYS`, since metric handles cannot be read.
    pub(crate) totals: MessageTotals,
    pub(crate) topics: TopicCounters,
    pub(crate) losses: Arc<LossLedger>,
}

/// Counts since the broker started.
#[derive(Default)]
pub(crate) struct MessageTotals {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
    pub(crate) dropped: AtomicU64,
    pub(crate) connects: AtomicU64,
    /// The highest number of clients that were connected at the same time.
    pub(crate) clients_max: AtomicUsize,
}

impl Metrics {
    pub(crate) fn new(losses: Arc<LossLedger>) -> Self {
        Metrics {
            losses,
            connections: gauge!(CONNECTIONS),
            connections_pending: gauge!(CONNECTIONS_PENDING),
            sessions_online: gauge!(SESSIONS_ONLINE),
            subscriptions: gauge!(SUBSCRIPTIONS),
            mismatch: gauge!(PRESENCE_MISMATCH),
            connects_accepted: counter!(CONNECTS, "result" => "accepted"),
            acknowledgements_delayed: counter!(ACKNOWLEDGEMENTS_DELAYED),
            sessions_stuck: counter!(SESSIONS_STUCK),
            messages_enhanced: counter!(MESSAGES_ENHANCED),
            sent: ["0", "1", "2"].map(|qos| counter!(MESSAGES_SENT, "qos" => qos)),
            received: ["0", "1", "2"].map(|qos| counter!(MESSAGES_RECEIVED, "qos" => qos)),
            inflight_limited: counter!(QUOTA_LIMITED, "kind" => "client_inflight"),
            queue_memory_limited: counter!(QUOTA_LIMITED, "kind" => "queue_memory_bytes"),
            client_offline: counter!(MESSAGES_DROPPED, "reason" => "client_away"),
            queue_full: counter!(MESSAGES_DROPPED, "reason" => "queue_full"),
            over_quota: counter!(MESSAGES_DROPPED, "reason" => "over_quota"),
            not_authorized: counter!(MESSAGES_DROPPED, "reason" => "not_authorized"),
            filtered: counter!(MESSAGES_DROPPED, "reason" => "filtered"),
            no_receiver: counter!(MESSAGES_DROPPED, "reason" => "no_receiver"),
            retained_unavailable: counter!(MESSAGES_DROPPED, "reason" => "retained_unavailable"),
            retained_limit: counter!(MESSAGES_DROPPED, "reason" => "retained_limit"),
            no_member: counter!(MESSAGES_DROPPED, "reason" => "no_member"),
            publisher_gone: counter!(MESSAGES_DROPPED, "reason" => "publisher_gone"),
            totals: MessageTotals::default(),
            topics: TopicCounters::default(),
        }
    }

    pub(crate) fn record_refused_connect(result: &'static str) {
        counter!(CONNECTS, "result" => result).increment(1);
    }

    pub(crate) fn record_auto_subscriptions(result: &'static str, count: usize) {
        counter!(AUTO_SUBSCRIPTIONS, "result" => result).increment(count as u64);
    }

    pub(crate) fn record_lookups(result: &'static str, count: usize) {
        counter!(LOOKUPS, "result" => result).increment(count as u64);
    }

    #[allow(clippy::cast_precision_loss)] // far below 2^52
    pub(crate) fn record_watches(before: usize, after: usize) {
        gauge!(WATCHED_CLIENTS).increment(after as f64 - before as f64);
    }

    pub(crate) fn record_disconnect(reason: DisconnectReason) {
        counter!(DISCONNECTS, "reason" => reason.name()).increment(1);
    }

    /// Counts one hit of the limit named `kind`.
    #[allow(clippy::unused_self)] // callers need not know that rarely used handles are not cached
    pub(crate) fn record_limit_hit(&self, kind: &'static str) {
        counter!(QUOTA_LIMITED, "kind" => kind).increment(1);
    }

    /// Counts how often delivery stalled because a client's in-flight window was full.
    pub(crate) fn record_inflight_stalls(&self, times: usize) {
        self.inflight_limited.increment(u64::try_from(times).unwrap_or(0));
    }

    /// Counts a new connection. `online` is the number of connected clients including it.
    pub(crate) fn record_connect(&self, online: usize) {
        self.totals.connects.fetch_add(1, Ordering::Relaxed);
        self.totals.clients_max.fetch_max(online, Ordering::Relaxed);
    }

    pub(crate) fn record_received(&self, message: &Message) {
        self.topics.record_received(message);
        if !batch::count_received(message.qos) {
            self.add_received(message.qos as usize, 1);
        }
    }

    #[inline]
    pub(crate) fn record_sent(&self, qos: QoS) {
        if !batch::count_sent(qos) {
            self.add_sent(qos as usize, 1);
        }
    }

    pub(crate) fn record_batch(&self, counts: &MessageCounts) {
        let nonzero = |counts: [u64; 3]| counts.into_iter().enumerate().filter(|(_, count)| *count > 0);
        nonzero(counts.received).for_each(|(qos, count)| self.add_received(qos, count));
        nonzero(counts.sent).for_each(|(qos, count)| self.add_sent(qos, count));
    }

    fn add_received(&self, qos: usize, count: u64) {
        self.received[qos].increment(count);
        self.totals.received.fetch_add(count, Ordering::Relaxed);
    }

    fn add_sent(&self, qos: usize, count: u64) {
        self.sent[qos].increment(count);
        self.totals.sent.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn record_loss(&self, loss: Loss, count: usize) {
        let is_filtered = matches!(loss.reason, LossReason::Filtered | LossReason::ReadDenied);
        if self.losses.record(loss, count as u64) && !is_filtered {
            self.totals.dropped.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_dropped(&self, reason: DropReason) {
        // Exporters treat the `$SYS` total as lost messages, and filtering loses none.
        if reason != DropReason::Filtered {
            self.totals.dropped.fetch_add(1, Ordering::Relaxed);
        }

        match reason {
            DropReason::ClientOffline => self.client_offline.increment(1),
            DropReason::QueueFull => self.queue_full.increment(1),
            DropReason::OverQuota => self.over_quota.increment(1),
            DropReason::NotAuthorized => self.not_authorized.increment(1),
            DropReason::Filtered => self.filtered.increment(1),
            DropReason::NoReceiver => self.no_receiver.increment(1),
            DropReason::RetainedUnavailable => self.retained_unavailable.increment(1),
            DropReason::RetainedLimit => self.retained_limit.increment(1),
            DropReason::NoMember => self.no_member.increment(1),
            DropReason::PublisherGone => self.publisher_gone.increment(1),
        }
    }
}

/// Counts exported records like the broker's own messages.
pub(crate) struct ExportAccounting(pub(crate) Arc<dyn Admission>, pub(crate) Arc<Metrics>);

impl rollcall_export::Accounting for ExportAccounting {
    fn charge(&self, records: usize) {
        (0..records).for_each(|_| batch::charge_with_debt(&*self.0));
    }

    fn record_loss(&self, loss: Loss, count: usize) {
        self.1.record_loss(loss, count);
    }
}
