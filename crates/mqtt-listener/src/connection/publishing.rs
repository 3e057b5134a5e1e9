//! The way of a client's publish through the broker, as far as it concerns the connection: what comes first, what waits and
//! is tried again, and what the machine receives. What is tried again may also be an UNSUBSCRIBE.

use crate::connection::{Engine, pending_step::PendingStep};
use rollcall_broker::{OverRate, Published};
use rollcall_session::{Event, PublishVerdict, Receipt, UnsubscribeAnswer, UserProperties};
use rollcall_types::Message;
use std::{future::Future, num::NonZeroU16, pin::Pin, sync::Arc, time::Duration};
use tokio::time::sleep;

/// Delay before retrying an uncommitted message of an MQTT 3 client, which has no negative acknowledgement.
const UNAVAILABLE_RETRY: Duration = Duration::from_secs(1);
/// The same for a message that a full queue rejects.
const QUEUE_FULL_RETRY: Duration = Duration::from_millis(100);
/// After that the client is disconnected. It is not read meanwhile, so its acknowledgements and keep-alive cannot wait for ever.
const QUEUE_FULL_RETRIES_MAX: u8 = 50;

/// What an MQTT 3 client sent waits, since it is over a rate or a quorum is missing; nothing is read from it meanwhile.
pub(crate) struct Slowed {
    what: Waiting,
    pub(crate) until: Until,
}

type Until = Pin<Box<dyn Future<Output = ()>>>;

/// What waits.
enum Waiting {
    Publish(Arc<Message>, Receipt),
    Unsubscribe(NonZeroU16, Vec<String>, UserProperties),
}

impl Slowed {
    /// Of a message that waits.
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

    /// What follows from a publish, unless something has to come first, or it is to be tried again.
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

    /// What a publish waits for that may be handed on once more: it reached nobody, or it may reach somebody twice.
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

    /// An UNSUBSCRIBE is carried out, refused, or waits.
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
