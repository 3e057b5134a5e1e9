//! Counts the timeouts after which the broker continues although the order that it waited for is not established.
//!
//! A timeout that fails the request or closes the connection keeps the order, and is not counted here.

use metrics::{Unit, counter, describe_counter};

const ORDER_TIMEOUTS: &str = "rollcall_order_timeouts_total";

/// A wait that puts two things in order, and that gives up after a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OrderWait {
    /// A new claim waits until the client's previous connection has processed its packets.
    Takeover,
    /// A resumed session's CONNACK waits until the other nodes know its routes.
    SessionRoutes,
    /// A resumed session waits until this node has read the wills that are already due.
    FeedCatchUp,
    /// A CONNACK waits for the wills of the client's previous connections.
    WillBeforeConnack,
    /// A message waits for those wills, although its topic is not theirs.
    WillBeforePublish,
    /// A client's messages wait until its will cannot be overtaken in a session with an inbox.
    WillBarrier,
    /// The end of a connection, and with it the will, waits for the connection's messages.
    MessagesBeforeClose,
    /// After a DISCONNECT, the socket stays open until the release of the claim is committed.
    ReleaseBeforeClose,
    /// A retained message is routed only after its commit.
    RetainedCommit,
    /// A message that is routed without its commit waits until the other nodes know that.
    RetainedStallReport,
    /// A new subscription waits for the commit of retained messages that were already delivered.
    RetainedFlush,
    /// A stored message waits for earlier messages of its topic that are still in flight.
    RetainedPredecessors,
    /// Live messages wait until a new subscription has its retained messages.
    RetainedBeforeLive,
    /// A client's request waits until its earlier subscriptions have their retained messages.
    RetainedBeforeRequest,
    /// A SUBSCRIBE waits until the client's earlier messages are routed.
    PublishBeforeSubscribe,
    /// A new member of a shared subscription waits until the backlog of an ended one is dropped.
    SharedCleanup,
}

impl OrderWait {
    /// Counts one timeout of this wait.
    #[cold]
    pub fn record_timeout(self) {
        counter!(ORDER_TIMEOUTS, "wait" => self.label()).increment(1);
    }

    fn label(self) -> &'static str {
        match self {
            OrderWait::Takeover => "takeover",
            OrderWait::SessionRoutes => "session_routes",
            OrderWait::FeedCatchUp => "feed_catch_up",
            OrderWait::WillBeforeConnack => "will_before_connack",
            OrderWait::WillBeforePublish => "will_before_publish",
            OrderWait::WillBarrier => "will_barrier",
            OrderWait::MessagesBeforeClose => "messages_before_close",
            OrderWait::ReleaseBeforeClose => "release_before_close",
            OrderWait::RetainedCommit => "retained_commit",
            OrderWait::RetainedStallReport => "retained_stall_report",
            OrderWait::RetainedFlush => "retained_flush",
            OrderWait::RetainedPredecessors => "retained_predecessors",
            OrderWait::RetainedBeforeLive => "retained_before_live",
            OrderWait::RetainedBeforeRequest => "retained_before_request",
            OrderWait::PublishBeforeSubscribe => "publish_before_subscribe",
            OrderWait::SharedCleanup => "shared_cleanup",
        }
    }
}

pub(crate) fn describe_metric() {
    describe_counter!(
        ORDER_TIMEOUTS,
        Unit::Count,
        "waits for an order that timed out, after which the broker continued, by wait"
    );
}
