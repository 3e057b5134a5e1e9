//! Denials, client activity, queues and live streams, as the test sets them.

use crate::fakes::{Call, Fake};
use async_trait::async_trait;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use rollcall_cluster::{ProposedPolicies, RevocationList};
use rollcall_contracts::{
    ClientActivity, ClusterOverlapUsage, ClusterPolicyImpact, ClusterTopicCounts, ControlError, DelayedSubscriber,
    Diagnostics, FoundSubscription, LiveEvent, LiveStreamError, NodeSearchResult, PacketFilter, PersistentSession,
    QueuedMessages, RefusalQuery, RefusalSearchResult, Refusals, SessionSearch, SubscriptionSearch, TracedPacket,
};
use rollcall_search::{Ranking, SearchPage, Window};
use rollcall_types::{ClientId, Message, MessageProperties, NodeId, QoS};
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;

const BUFFERED_EVENTS_MAX: usize = 16;

/// The senders of the started streams, oldest first.
pub(crate) type Sources<T> = Mutex<Vec<mpsc::Sender<LiveEvent<T>>>>;

#[derive(Default)]
pub(crate) struct FakeDiagnostics {
    pub(crate) refusals: Mutex<RefusalSearchResult>,
    pub(crate) activity: Mutex<ClientActivity>,
    pub(crate) queue: Mutex<Vec<Arc<Message>>>,
    pub(crate) start_error: Mutex<Option<LiveStreamError>>,
    pub(crate) traces: Sources<(Option<NodeId>, TracedPacket)>,
    pub(crate) subscriptions: Sources<Message>,
}

impl FakeDiagnostics {
    fn start<T: Send + 'static>(
        &self,
        sources: &Sources<T>,
    ) -> Result<BoxStream<'static, LiveEvent<T>>, LiveStreamError> {
        if let Some(error) = self.start_error.lock().unwrap().clone() {
            return Err(error);
        }
        let (sender, mut receiver) = mpsc::channel(BUFFERED_EVENTS_MAX);
        sources.lock().unwrap().push(sender);
        Ok(stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
    }
}

#[async_trait]
impl Refusals for Fake {
    async fn refusals(&self, query: &RefusalQuery) -> RefusalSearchResult {
        self.0.note(Call::Refusals(query.clone()));
        self.let_go().await;
        self.0.diagnostics.refusals.lock().unwrap().clone()
    }

    fn record_handshake_failure(&self, _: std::net::SocketAddr, _: String) {}
}

#[async_trait]
impl Diagnostics for Fake {
    async fn client_activity(&self, _: &ClientId) -> ClientActivity {
        self.let_go().await;
        self.0.diagnostics.activity.lock().unwrap().clone()
    }

    async fn search_sessions(
        &self,
        _: SessionSearch,
        window: Window,
    ) -> Result<SearchPage<PersistentSession>, ControlError> {
        Ok(Ranking::new(window).into_page())
    }

    async fn search_subscriptions(
        &self,
        _: SubscriptionSearch,
        window: Window,
    ) -> Result<NodeSearchResult<FoundSubscription>, ControlError> {
        Ok(NodeSearchResult { page: Ranking::new(window).into_page(), unresponsive_nodes: Vec::new() })
    }

    async fn delayed_subscribers(&self, _: u64, limit: u16) -> NodeSearchResult<DelayedSubscriber> {
        NodeSearchResult {
            page: Ranking::new(Window::new(true, None, limit)).into_page(),
            unresponsive_nodes: Vec::new(),
        }
    }

    async fn policy_impact(&self, _: ProposedPolicies) -> ClusterPolicyImpact {
        ClusterPolicyImpact { is_complete: true, ..ClusterPolicyImpact::default() }
    }

    async fn overlap_usage(&self, _: &str, _: &str, _: u16) -> ClusterOverlapUsage {
        ClusterOverlapUsage::default()
    }

    async fn revocation_impact(&self, _: RevocationList) -> ClusterPolicyImpact {
        ClusterPolicyImpact { is_complete: true, ..ClusterPolicyImpact::default() }
    }

    async fn topic_counts(&self) -> ClusterTopicCounts {
        ClusterTopicCounts::default()
    }

    async fn queued_messages(&self, _: &ClientId, from: u64, limit: usize) -> Result<QueuedMessages, ControlError> {
        self.let_go().await;
        (*self.0.controlled.lock().unwrap())?;
        let queue = self.0.diagnostics.queue.lock().unwrap();
        let messages = queue.iter().skip(from as usize).take(limit).cloned().collect();
        let next = Some(from + limit as u64).filter(|next| *next < queue.len() as u64);
        Ok(QueuedMessages { messages, total: u32::try_from(queue.len()).unwrap(), next })
    }

    async fn trace_packets(
        self: Arc<Self>,
        filter: PacketFilter,
    ) -> Result<BoxStream<'static, LiveEvent<(Option<NodeId>, TracedPacket)>>, LiveStreamError> {
        self.0.note(Call::Trace(filter));
        self.let_go().await;
        self.0.diagnostics.start(&self.0.diagnostics.traces)
    }

    async fn subscribe(
        self: Arc<Self>,
        filter: String,
        qos: QoS,
    ) -> Result<BoxStream<'static, LiveEvent<Message>>, LiveStreamError> {
        self.0.note(Call::LiveSubscription(filter, qos));
        self.let_go().await;
        self.0.diagnostics.start(&self.0.diagnostics.subscriptions)
    }
}

pub(crate) fn message(payload: impl Into<Vec<u8>>) -> Message {
    let properties = MessageProperties::default();
    Message { topic: "a/b".into(), payload: payload.into(), qos: QoS::AtLeastOnce, retain: false, properties }
}
