//! The broker's interface to the replicated store of retained messages.

use async_trait::async_trait;
use rollcall_retained::{RetainedCursor, RetainedListing, TopicSelection, WritePosition};
use rollcall_types::{Message, PartitionId, RetainedVersion};
use serde::{Deserialize, Serialize};
use std::{future::ready, pin::Pin, sync::Arc, time::Duration};

/// Resolves when a queued change is committed. Dropping it cancels the change, unless that was already sent.
pub type RetainedCommit = Pin<Box<dyn Future<Output = Result<(), RetainError>> + Send>>;

/// The publisher of a retained message.
#[derive(Clone, Copy, Debug)]
pub struct RetainedPublisher<'a> {
    pub client_id: &'a str,
    /// Set for the publishes and the will of an MQTT connection.
    pub position: Option<WritePosition>,
}

impl<'a> From<&'a str> for RetainedPublisher<'a> {
    fn from(client_id: &'a str) -> Self {
        RetainedPublisher { client_id, position: None }
    }
}

/// Gives any node access to the retained messages of the whole cluster.
#[async_trait]
pub trait RetainedStore: Send + Sync + 'static {
    /// Stores the message under its topic, or clears the topic if the payload is empty. Returns once a quorum has
    /// committed the change. This node's messages to one topic are applied in call order.
    async fn store_message(&self, message: Arc<Message>, publisher: RetainedPublisher<'_>) -> Result<(), RetainError>;

    /// Like [`Self::store_message`], but may return once the change is queued, and waits while the queue is full. The
    /// caller sets both timeouts.
    async fn submit(
        &self,
        message: Arc<Message>,
        publisher: RetainedPublisher<'_>,
    ) -> Result<RetainedCommit, RetainError> {
        self.store_message(message, publisher).await?;
        Ok(Box::pin(ready(Ok(()))))
    }

    /// Like [`Self::store_message`], but changes nothing and returns false if the topic may have changed since
    /// `version`. That always holds for a store without versions.
    async fn store_delayed(
        &self,
        _message: Arc<Message>,
        _publisher: &str,
        _version: RetainedVersion,
    ) -> Result<bool, RetainError> {
        Ok(false)
    }

    /// Like [`Self::store_message`], but does not wait for the commit. Never blocks. Fails if the message cannot be queued.
    fn store_in_background(&self, message: Arc<Message>, publisher: RetainedPublisher<'_>) -> Result<(), RetainError>;

    /// Waits, with a timeout, until every change submitted on this node so far has an outcome. With a topic, only
    /// the changes in its partition count.
    async fn flush(&self, topic: Option<&str>);

    /// Returns true if this node can tell without a wait that a linearizable read would find no message for a valid
    /// filter.
    fn has_no_match_now(&self, _filter: &str) -> bool {
        false
    }

    /// Returns the partitions that may have a message for a valid filter, in order. The others had none at a read point
    /// after this call. With `None`, the caller must read them all. The wait is bounded.
    async fn candidate_partitions(&self, _filter: &str) -> Option<Vec<PartitionId>> {
        None
    }

    /// Returns the next page of retained messages that match a valid filter, reading one partition after another. The
    /// read of each partition is linearizable, or the call fails.
    async fn matching(&self, filter: &str, from: RetainedPosition) -> Result<RetainedPage, RetainedReadError>;

    /// Returns up to `limit` messages of all partitions in topic order, with their origins. `limit` is at least 1.
    async fn list(
        &self,
        selection: TopicSelection<'_>,
        from: Option<RetainedCursor>,
        limit: usize,
    ) -> Result<RetainedListing, RetainedReadError>;

    /// Counts the selected messages in all partitions. This scans their topics, so the caller must limit the wait.
    async fn count_selected(&self, selection: TopicSelection<'_>) -> Result<u64, RetainedReadError>;

    /// Counts the retained messages in the partitions that this node leads, so that the counts of all nodes add up.
    fn count_in_led_partitions(&self) -> u64;
}

/// The position at which a page starts. The default is the start of the store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetainedPosition {
    pub partition: PartitionId,
    /// The position within the partition; `None` for its start.
    pub within: Option<RetainedCursor>,
}

impl RetainedPosition {
    /// Returns the position after this topic, for a caller that consumed only the first part of a page.
    #[must_use]
    pub fn after_topic(partition: PartitionId, topic: &str) -> Self {
        RetainedPosition { partition, within: Some(RetainedCursor::after(topic)) }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RetainedPage {
    /// The messages, with RETAIN set and their remaining expiry. Limited in count and bytes; may be empty.
    pub messages: Vec<Message>,
    /// Where the next page starts; `None` on the last page.
    pub next: Option<RetainedPosition>,
    /// The index and age of each message in this page that was stored very recently, in index order.
    pub recent: Vec<(usize, Duration)>,
}

/// Why a retained message was not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RetainError {
    /// The limit on retained messages is reached. The message was not stored; do not retry.
    #[error("the retained message limit is reached")]
    LimitReached,
    /// The message is too large to be retained. It was not stored; do not retry.
    #[error("the message is too large to be retained")]
    TooLarge,
    /// Too many retained messages are waiting to be stored. This one was not stored; retry later.
    #[error("too many retained messages are waiting to be stored")]
    Busy,
    /// No quorum responded in time, so the change may or may not have been applied. Retry later.
    #[error("no quorum for the topic's partition")]
    Unavailable,
    /// This node's incarnation has ended or has not started. The change may have been applied. Retry on another node.
    #[error("this node is not serving clients")]
    NotServing,
    /// The client's will or its later connection has already written to the topic. The message was not stored; do not
    /// retry.
    #[error("the client has retained a newer message")]
    Outdated,
}

/// Why a read of retained messages failed. Retry later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RetainedReadError {
    /// No quorum confirmed a read point in time, or no node with a replica responded.
    #[error("no quorum confirmed the read in time")]
    NoQuorum,
}
