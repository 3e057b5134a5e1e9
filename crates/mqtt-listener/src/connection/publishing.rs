//! The connection's side of a publish: passes it to the broker, throttles and retries it, and reports the outcome to
//! the state machine. A rate-limited UNSUBSCRIBE is retried in the same way.

use crate::connection::{Engine, pending_step::PendingStep};
use rollcall_broker::{OverRate, Published};
use rollcall_session::{Event, PublishVerdict, Receipt, UnsubscribeAnswer, UserProperties};
use rollcall_types::Message;
use std::{future::Future, num::NonZeroU16, pin::Pin, sync::Arc, time::Duration};
use tokio::time::sleep;

/// Delay before retrying an uncommitted message of an MQTT 3 client, which has no negative acknowledgement.
const UNAVAILABLE_RETRY: Duration = Duration::from_secs(1);
/// Delay before retrying a message of an MQTT 3 client that a full queue rejected.
const QUEUE_FULL_RETRY: Duration = Duration::from_millis(100);
/// The client is disconnected after this many retries. Reading pauses during retries, and the client's acknowledgements
/// and pings must not wait forever.
const QUEUE_FULL_RETRIES_MAX: u8 = 50;

/// A request of an MQTT 3 client that waits for a retry because of a rate limit, a full queue or a missing quorum.
/// Reading from the client pauses until then.
pub(crate) struct Slowed {
    what: Waiting,
    pub(crate) until: Until,
}

type Until = Pin<Box<dyn Future<Output = ()>>>;

enum Waiting {
    Publish(Arc<Message>, Receipt),
    Unsubscribe(NonZeroU16, Vec<String>, UserProperties),
}

impl Slowed {
    /// Returns the receipt if the throttled request is a publish.
    pub(crate) fn receipt(&self) -> Option<Receipt> {
        match &self.what {
            Waiting::Publish(_, receipt) => Some(*receipt),
            Waiting::Unsubscribe(..) => None,
        }
    }
}

impl Engine {
    pub(crate) fn publish(&mut self, message: &Arc<Message>, receipt: Option<Receipt>) -> Option<Event> {
        self.queue_full_retries = 0;
        let published = self.broker.publisher.publish(self.outbound.connection()?, message, receipt);
        self.published(message, receipt, published)
    }

    /// Returns the event for the broker's result of a publish, or `None` if the publish is still pending, will be
    /// retried or needs no acknowledgement.
    pub(crate) fn published(
        &mut self,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
        published: Published,
    ) -> Option<Event> {
        let published = match published {
            Published::First(steps) => {
                self.first = Some(Box::new(PendingStep::Publish { message: message.clone(), receipt, steps }));
                return None;
            }
            published => published,
        };
        if let Some(receipt) = receipt
            && self.session.is_slowed_by_not_reading()
            && let Some(until) = self.until_tried_again(&published, receipt)
        {
            self.slowed = Some(Box::new(Slowed { what: Waiting::Publish(message.clone(), receipt), until }));
            return None;
        }
        if matches!(published, Published::Now(PublishVerdict::OverQuota { .. })) {
            self.broker.publisher.dropped_over_quota();
        }
        let receipt = receipt?;
        let verdict = self.verdicts.now_or_later(receipt, published)?;
        Some(Event::Published { receipt, verdict })
    }

    /// Returns the delay before a failed publish is retried, or `None` if it is not retried. A retry is safe only if
    /// the message reached no subscriber or duplicates are allowed.
    fn until_tried_again(&mut self, published: &Published, receipt: Receipt) -> Option<Until> {
        match published {
            Published::Now(PublishVerdict::OverQuota { retry_after_ms }) => {
                let connection = self.outbound.connection()?.clone();
                Some(Box::pin(self.broker.publisher.clone().room_to_publish(connection, *retry_after_ms)))
            }
            Published::Now(PublishVerdict::QueueFull { may_have_happened: false })
                if self.queue_full_retries < QUEUE_FULL_RETRIES_MAX =>
            {
                self.queue_full_retries += 1;
                Some(Box::pin(sleep(QUEUE_FULL_RETRY)))
            }
            Published::Now(PublishVerdict::Unavailable { .. }) => Some(Box::pin(sleep(UNAVAILABLE_RETRY))),
            Published::Now(PublishVerdict::Failed) if !receipt.exactly_once => Some(Box::pin(sleep(UNAVAILABLE_RETRY))),
            _ => None,
        }
    }

    pub(crate) fn retry(&mut self) -> Option<Event> {
        let what = self.slowed.take()?.what;
        let connection = self.outbound.connection()?;
        match what {
            Waiting::Publish(message, receipt) => {
                let published = self.broker.publisher.publish_again(connection, &message, Some(receipt));
                self.published(&message, Some(receipt), published)
            }
            Waiting::Unsubscribe(packet_id, filters, user) => {
                let answers = self.broker.subscriber.unsubscribe_again(connection, &filters, &user);
                self.unsubscribed(packet_id, answers)
            }
        }
    }

    /// Executes an UNSUBSCRIBE. Over the rate limit, it is rejected (MQTT 5) or retried later (MQTT 3).
    pub(crate) fn unsubscribe(
        &mut self,
        packet_id: NonZeroU16,
        filters: Vec<String>,
        user: UserProperties,
    ) -> Option<Event> {
        let answers = match self.broker.subscriber.unsubscribe(self.outbound.connection()?, &filters, &user) {
            Ok(answers) => answers,
            Err(OverRate { retry_after_ms }) if self.session.is_slowed_by_not_reading() => {
                let until = Box::pin(self.broker.subscriber.clone().room_to_unsubscribe(retry_after_ms));
                self.slowed = Some(Box::new(Slowed { what: Waiting::Unsubscribe(packet_id, filters, user), until }));
                return None;
            }
            Err(OverRate { .. }) => vec![UnsubscribeAnswer::OverRate; filters.len()],
        };
        self.unsubscribed(packet_id, answers)
    }
}
