//! Settings of the broker.

use rollcall_export::ViaKey;
use rollcall_routing::Strategy;
use rollcall_session::QueueLimits;
use rollcall_types::QueuePolicy;

/// Settings of the broker. A value of 0 disables a limit only where the field says so.
///
/// The queue limits and the queue policy are initial values. Read the current ones from `SessionLimits`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerConfig {
    /// The node name that appears in events.
    pub node_name: String,
    /// Identifies this cluster in the messages that its sinks send.
    pub cluster_id: String,
    pub via_key: ViaKey,
    /// Maximum size of all spools in the cluster together.
    pub spool_bytes: u64,
    /// Maximum number of steps of message traces that this node keeps in memory.
    pub trace_steps: usize,
    /// Maximum messages in a queue in memory. Above it, QoS 0 messages are dropped first, then `queue_policy` applies.
    pub client_queue_messages: usize,
    /// Maximum queued bytes per client, enforced like `client_queue_messages`.
    pub client_queue_bytes: usize,
    /// The limits of a persistent queue, for diagnostics. The inbox groups enforce them.
    pub persistent_queue: QueueLimits,
    /// True if `client_queue_messages` is only the default. It then causes backpressure, but drops no message.
    pub absorb_bursts: bool,
    /// Decides how a full queue handles a new message.
    pub queue_policy: QueuePolicy,
    /// Whether inboxes may hold QoS 0 messages, which newer ones must not overtake.
    pub queue_qos_0: bool,
    /// Whether a denied MQTT 3 publish is acknowledged, and so counts as lost.
    pub acknowledges_denied_publishes: bool,
    /// Whether non-shared subscriptions are granted without a permission check, and each message is checked instead.
    pub filter_at_delivery: bool,
    /// Maximum total bytes queued on this node for offline or slow clients, enforced like `client_queue_messages`.
    pub queue_memory_bytes: usize,
    /// Maximum publish rate per client; 0 means no limit.
    pub client_messages_per_second: u32,
    /// Maximum subscriptions per client; 0 means no limit.
    pub client_filters: usize,
    /// Maximum bytes and levels of a filter from an auto-subscription rule; 0 means no limit.
    pub topic_bytes_max: usize,
    pub topic_levels_max: usize,
    /// Selects which local member of a shared subscription receives a message.
    pub shared_strategy: Strategy,
    /// A filter that SUBSCRIBE always rejects with 0x80, because external conformance suites expect one.
    pub refused_filter: Option<&'static str>,
    /// Maximum connects per client id and minute; 0 means no limit. Further CONNECTs get CONNACK 0x89.
    pub client_connects_per_minute: u32,
    /// Maximum takeovers per client id and minute on this node; 0 means no limit. Further CONNECTs get CONNACK 0x89, so
    /// the existing connection keeps the client id.
    pub client_takeovers_per_minute: u32,
    /// Maximum CONNECTs per client id that queue behind the one in progress on this node. Further ones get CONNACK
    /// 0x89.
    pub client_connects_waiting: usize,
    /// Maximum CONNECTs in progress on this node. Further ones get CONNACK 0x89.
    pub connects_waiting: usize,
    /// Maximum authorized CONNECTs that claim their client id and attach their session at one time.
    pub connect_concurrency: usize,
    /// Maximum time from CONNECT to the committed claim, including queueing and session handover. On timeout the client
    /// gets CONNACK 0x88.
    pub connect_deadline_ms: u64,
    /// How long a mismatch between sockets and claims may last before reconciliation corrects it.
    pub reconcile_grace_ms: u64,
}

impl BrokerConfig {
    pub(crate) fn queue_limits(&self) -> QueueLimits {
        QueueLimits { messages: self.client_queue_messages, bytes: self.client_queue_bytes }
    }
}

impl Default for BrokerConfig {
    fn default() -> Self {
        BrokerConfig {
            node_name: String::new(),
            cluster_id: String::new(),
            via_key: ViaKey::default(),
            spool_bytes: u64::MAX,
            trace_steps: 0,
            client_queue_messages: 1000,
            client_queue_bytes: 64 * 1024 * 1024,
            persistent_queue: QueueLimits { messages: usize::MAX, bytes: usize::MAX },
            absorb_bursts: false,
            queue_policy: QueuePolicy::default(),
            queue_qos_0: false,
            acknowledges_denied_publishes: false,
            filter_at_delivery: false,
            queue_memory_bytes: usize::MAX,
            client_messages_per_second: 0,
            client_filters: 0,
            topic_bytes_max: 0,
            topic_levels_max: 0,
            shared_strategy: Strategy::RoundRobin,
            refused_filter: None,
            client_connects_per_minute: 0,
            client_takeovers_per_minute: 120,
            client_connects_waiting: 8,
            connects_waiting: 8192,
            connect_concurrency: 256,
            connect_deadline_ms: 10_000,
            reconcile_grace_ms: 3000,
        }
    }
}
