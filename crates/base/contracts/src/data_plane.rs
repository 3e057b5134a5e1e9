//! The broker operations that the HTTP data plane uses: publishing, calling a device and changing a keep-alive.

use crate::{Account, CallDenied, CallOutcome, DeviceCall, QuotaRefusal, SourceAddress, StatusError};
use async_trait::async_trait;
use rollcall_types::{ClientId, Message, MessageId};
use std::{sync::Arc, time::Duration};

/// The HTTP gateway's interface to the broker.
#[async_trait]
pub trait DataPlane: Send + Sync + 'static {
    /// Publishes a valid message through the same path as an MQTT publish: permission check, quota, then routing. For
    /// QoS 1 and 2, returns when an MQTT client would be sent its PUBACK or PUBREC. A message with RETAIN is committed
    /// first. To preserve order, the caller must await each call before making the next.
    async fn publish(self: Arc<Self>, from: HttpPublisher, message: Message) -> Result<PublishAccepted, PublishError>;

    /// Makes one attempt to call a device on any node. Nothing is sent after the timeout. Dropping the future cancels
    /// the call.
    async fn call_device(
        &self,
        from: &HttpPublisher,
        call: &DeviceCall,
        timeout: Duration,
    ) -> Result<CallOutcome, CallDenied>;

    /// Checks the caller's permissions for the topics of a call, as each attempt does.
    fn authorize_call(&self, from: &HttpPublisher, call: &DeviceCall) -> Result<(), CallDenied>;

    /// Changes the keep-alive of the client's connection on any node, and updates the recorded value. The connection
    /// stays open.
    async fn change_keep_alive(&self, client_id: &ClientId, keep_alive_s: u16) -> Result<(), KeepAliveError>;
}

/// The sender of an HTTP publish. The gateway has already checked that the user may connect with this client id.
#[derive(Clone, Debug)]
pub struct HttpPublisher {
    pub account: Arc<Account>,
    /// The client id that is used to evaluate policies. An MQTT connection with this id is not affected.
    pub client_id: ClientId,
    pub source: SourceAddress,
    /// The id that the response reports for the message.
    pub message_id: MessageId,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PublishAccepted {
    /// A subscription matched, or may have matched on another node.
    pub matched: bool,
}

/// Why a publish failed or was not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PublishError {
    /// The topic is forbidden for this user or for all users. Not applied; do not retry.
    #[error("not allowed to publish to this topic")]
    NotAuthorized,
    /// The cluster-wide quota is exceeded, or this node has no share of it. The message was not published; retry later.
    #[error("rejected by the instance's quota: {0:?}")]
    Quota(QuotaRefusal),
    /// A limit on retained messages is reached. The message was not published; do not retry.
    #[error("a retained message limit is reached")]
    RetainedLimit,
    /// A subscriber's queue is full, and the queue policy is `reject`. Retry later.
    #[error("a subscriber's queue is full")]
    QueueFull,
    /// Not applied; retry later.
    #[error("the spool of a sink is full")]
    SpoolFull,
    /// The node is starting, stopping or has no lease. Not applied; retry later or on another node.
    #[error("this node is not serving clients")]
    NotServing,
    /// A required commit or lookup failed, or not every matching session was reached in time.
    #[error("the publish was not confirmed for all subscribers (may have been applied: {may_have_happened})")]
    Unavailable {
        /// The message may have been committed or partly delivered, so a retry may duplicate it.
        may_have_happened: bool,
    },
}

/// Why a keep-alive change failed or was not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeepAliveError {
    /// The client is not connected, so nothing was changed.
    #[error("the client is not connected")]
    NotConnected,
    /// Keep-alive is disabled for the connection. Nothing was changed; do not retry.
    #[error("the connection has no keep-alive")]
    Disabled,
    /// The client's node cannot be determined at the moment. Not applied; retry later.
    #[error("{0}")]
    LookupFailed(#[from] StatusError),
    /// The client's node was unreachable, or the change was not committed in time. Retry later.
    #[error(
        "the client's node did not confirm the keep-alive change in time (may have been applied: {may_have_happened})"
    )]
    Unavailable {
        /// The change may have been applied, or may still be applied later.
        may_have_happened: bool,
    },
}
