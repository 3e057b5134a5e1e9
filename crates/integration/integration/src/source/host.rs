//! What the source loop needs from its node, and the implementation on the leader of an inbox group.

use super::dead_letters::{self, RetryQueue};
use crate::{Clock, Integration, leader::GroupLeader, metrics, shared::CHECK_INTERVAL};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rollcall_broker::{PublishProgress, SourceIdentity};
use rollcall_contracts::{
    Account, InboxLog as _, Loss, LossReason, LossSubject, RetainedCursor, RetainedOrigin, RetainedStore as _, Role,
    TopicSelection,
};
use rollcall_inbox::{ClientBacklog, Health, Spool, SpoolChange, SpoolId};
use rollcall_resources::integration::{CompiledSource, Source};
use rollcall_session::{PublishOutcome, QueueLimits};
use rollcall_types::{ClientId, EncodedRecord, InboxGroup, Message, RetainedVersion};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// After this wait for quota, the loop gets control back to update the status.
pub(crate) const QUOTA_TIMEOUT: Duration = Duration::from_secs(1);
/// The other broker is asked about one page at a time, with a subscription for each topic.
const RETAINED_PAGE_MAX: usize = 256;

pub type RetainedTopics = (Vec<String>, Option<RetainedCursor>);

/// A publish that no later one can overtake.
pub enum Dispatched {
    Complete(PublishOutcome),
    Pending(BoxFuture<'static, PublishOutcome>),
}

#[async_trait]
pub trait SourceHost: Send + Sync + 'static {
    /// Returns once a quorum has confirmed that this node runs the source.
    async fn confirm(&self);

    /// Never returns once this node knows that it no longer runs the source.
    async fn stop_if_deposed(&self);

    /// Returns true if the records are retried dead letters.
    fn is_retry(&self) -> bool;

    /// Rejects a retried message with `RetainedLimit` unless `version` proves that its topic has no newer retained state.
    async fn publish(&self, message: &Arc<Message>, version: Option<RetainedVersion>) -> Dispatched;

    /// Returns the topics in one page of the retained messages that this source has stored, and the next page's cursor.
    async fn retained_topics(&self, _filter: &str, _from: Option<RetainedCursor>) -> Option<RetainedTopics> {
        Some((Vec::new(), None))
    }

    /// Begins a generation of the retained store. Returns `None` if that fails.
    async fn begin_generation(&self) -> Option<u64>;

    /// Returns the backlogs of the `watched` clients, and of the congested recipients of these topics: those that are
    /// connected and consuming, but whose queue is more than half full. A client may appear twice.
    async fn backlogs(&self, topics: Vec<String>, watched: Vec<ClientId>) -> Vec<ClientBacklog>;

    /// Returns true if a wait for the `slow` clients delays an idle recipient of a topic that the filters match.
    async fn delays_others(&self, filters: Vec<String>, slow: Vec<ClientId>) -> bool;

    /// Returns one of these clients whose queue has no space for a source that runs ahead.
    async fn full_subscriber(&self, clients: Vec<ClientId>) -> Option<ClientId>;

    /// Returns the current size of a subscriber's queue, or `None` if it never changes.
    fn queue_limits(&self) -> Option<QueueLimits> {
        None
    }

    /// Returns the stored health and counters.
    fn stored(&self) -> Spool;

    async fn store_health(&self, health: Health);

    async fn add_counts(&self, published: u64, dropped: u64);

    /// Reports records that are gone without a dead letter.
    fn record_lost(&self, _count: u64) {}

    fn has_room_for_dead_letters(&self) -> bool {
        true
    }

    /// Returns once the records may be acknowledged.
    async fn store_dead_letters(&self, letters: Vec<EncodedRecord>);
}

/// Returns the client id of a source. The source runs in the inbox group of this id.
#[must_use]
pub fn client_id_of(name: &str) -> Option<ClientId> {
    ClientId::new(&format!("$source/{name}")).ok()
}

/// Returns the group whose leader runs the source.
pub(crate) fn group_of(node: &Integration, name: &str) -> InboxGroup {
    client_id_of(name).map_or(InboxGroup(0), |client_id| node.replication.inboxes().group_of(&client_id))
}

pub(crate) async fn run(leader: GroupLeader, name: Arc<str>, settings: Arc<CompiledSource>, is_changed: bool) {
    let id = SpoolId::Source(name.clone());
    if is_changed {
        leader.report(&id, Health::Connecting).await;
    }

    let Some(client_id) = client_id_of(&name).filter(|_| settings.enabled) else { return std::future::pending().await };
    let host = |id: SpoolId| -> Arc<dyn SourceHost> {
        let identity =
            SourceIdentity::new(client_id.clone(), Account::new("", Role::Client), settings.endpoint().into());
        Arc::new(LeaderHost { leader: leader.clone(), id, name: name.clone(), identity })
    };

    let own_host = host(id.clone());
    let retry_host = host(SpoolId::SourceDeadLetters(name.clone()));
    let context = leader.context(&name, 0);
    let limits = leader.node.config.source_limits;
    let connect = || crate::bridge::source(&leader, &settings.target, context.clone());
    let consume =
        super::consume(own_host, connect, Clock::of(&leader.node.replication), name.clone(), settings.clone(), limits);

    let retry = async {
        // A source without dead letters to retry stores no health for retries.
        while leader.spool(&id).pending_records() == 0 {
            sleep(CHECK_INTERVAL).await;
        }
        let open = || -> Box<dyn Source> { Box::new(RetryQueue::new(leader.clone(), name.clone(), settings.clone())) };
        super::consume(retry_host, open, Clock::of(&leader.node.replication), name.clone(), settings.clone(), limits)
            .await;
    };
    tokio::join!(consume, retry);
}

struct LeaderHost {
    leader: GroupLeader,
    /// The spool that has the health of this loop.
    id: SpoolId,
    name: Arc<str>,
    identity: SourceIdentity,
}

#[async_trait]
impl SourceHost for LeaderHost {
    async fn confirm(&self) {
        self.leader.confirm().await;
    }

    async fn stop_if_deposed(&self) {
        self.leader.stop_if_deposed().await;
    }

    fn queue_limits(&self) -> Option<QueueLimits> {
        Some(self.leader.node.broker.session_limits.common_memory_queue())
    }

    fn is_retry(&self) -> bool {
        matches!(self.id, SpoolId::SourceDeadLetters(_))
    }

    async fn publish(&self, message: &Arc<Message>, version: Option<RetainedVersion>) -> Dispatched {
        if message.retain && version.is_none() && self.is_retry() {
            return Dispatched::Complete(PublishOutcome::RetainedLimit);
        }

        let publisher = &self.leader.node.broker.publisher;
        if timeout(QUOTA_TIMEOUT, publisher.wait_for_source_quota()).await.is_err() {
            return Dispatched::Complete(PublishOutcome::OverQuota { retry_after_ms: 1 });
        }

        let mut progress = publisher.publish_from_source(&self.identity, message, version);
        loop {
            progress = match progress {
                PublishProgress::Preparing(step) => step.await,
                PublishProgress::Pending(outcome) => return Dispatched::Pending(Box::pin(outcome)),
                PublishProgress::Complete(outcome) => return Dispatched::Complete(outcome),
            };
        }
    }

    async fn retained_topics(&self, filter: &str, from: Option<RetainedCursor>) -> Option<RetainedTopics> {
        let store = self.leader.node.replication.retained();
        let page = store.list(TopicSelection { filter, prefix: "" }, from, RETAINED_PAGE_MAX).await.ok()?;

        let is_own = |origin: &RetainedOrigin| origin.client_id == self.identity.client_id.as_str();
        let own = page.messages.into_iter().filter(|listed| listed.origin.as_ref().is_some_and(is_own));
        Some((own.map(|listed| listed.message.topic).collect(), page.next))
    }

    async fn begin_generation(&self) -> Option<u64> {
        let generation = self.leader.node.replication.retained().begin_generation().await?;
        // A successor may already have published later records.
        self.leader.confirm().await;
        Some(generation)
    }

    async fn backlogs(&self, topics: Vec<String>, watched: Vec<ClientId>) -> Vec<ClientBacklog> {
        self.leader.node.broker.slow_subscribers.backlogs(topics, watched).await
    }

    async fn delays_others(&self, filters: Vec<String>, slow: Vec<ClientId>) -> bool {
        self.leader.node.broker.slow_subscribers.delays_others(filters, slow).await
    }

    async fn full_subscriber(&self, clients: Vec<ClientId>) -> Option<ClientId> {
        self.leader.node.broker.slow_subscribers.find_full(clients).await
    }

    fn stored(&self) -> Spool {
        self.leader.spool(&self.id)
    }

    async fn store_health(&self, health: Health) {
        self.leader.report(&self.id, health).await;
    }

    fn record_lost(&self, count: u64) {
        self.leader
            .node
            .broker
            .losses
            .record(Loss::new(LossReason::SourceDropped, LossSubject::Source(self.name.clone())), count);
    }

    async fn add_counts(&self, published: u64, dropped: u64) {
        // A dead letter was counted as dropped when it first failed.
        let dropped = if self.is_retry() { 0 } else { dropped };
        metrics::count_consumed(&self.name, published, dropped);

        let spool = SpoolId::Source(self.name.clone());
        let health = self.leader.spool(&spool).health;

        // Not repeated, because that could count twice.
        if self.leader.try_change(SpoolChange::Report { spool, health, published, dropped }).await.is_none() {
            // A deposed leader must not acknowledge the batch, so that its successor counts it.
            self.leader.confirm().await;
        }
    }

    async fn store_dead_letters(&self, letters: Vec<EncodedRecord>) {
        dead_letters::store(&self.leader, &self.name, letters).await;
    }

    fn has_room_for_dead_letters(&self) -> bool {
        // Retried letters already had their space.
        self.is_retry() || !dead_letters::is_full(&self.leader, &self.name)
    }
}
